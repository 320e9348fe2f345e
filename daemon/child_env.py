"""The environment for Python processes that freecloud starts.

Start them with `-P`, which keeps the current directory off the module path. Unlike `PYTHONSAFEPATH`, the flag is not
inherited by apps, which need their own directory there.
"""

from __future__ import annotations

import os
from collections.abc import Mapping


def child_env(environment: Mapping[str, str]) -> dict[str, str]:
    """Copy an environment without the empty and relative entries of PYTHONPATH, which refer to the current directory.

    `export PYTHONPATH=$PYTHONPATH:/somewhere` leaves such an empty entry when the variable was unset.
    """
    copied = dict(environment)
    entries = copied.pop("PYTHONPATH", "").split(os.pathsep)
    if absolute := [entry for entry in entries if os.path.isabs(entry)]:  # noqa: PTH117
        copied["PYTHONPATH"] = os.pathsep.join(absolute)
    return copied
