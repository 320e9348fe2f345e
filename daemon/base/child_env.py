"""The environment for Python processes that freecloud starts.

Start them with `-P`, which keeps the current directory off the module path. Unlike `PYTHONSAFEPATH`, the flag is not
inherited by apps, which need their own directory there.
"""

from __future__ import annotations

import os
from collections.abc import Mapping

CREDENTIALS = (
    "FREECLOUD_VAULT_PASSPHRASE",
    "FREECLOUD_VAULT_NEW_PASSPHRASE",
    "FREECLOUD_BACKUP_PASSPHRASE",
    "FREECLOUD_REMOTE_SECRET",
    "FREECLOUD_JOIN_SECRET",
    "RENDER_API_KEY",
    "RAILWAY_TOKEN",
    "RAILWAY_API_TOKEN",
    "FLY_API_TOKEN",
    "FLY_ACCESS_TOKEN",
    "VERCEL_TOKEN",
    "NETLIFY_AUTH_TOKEN",
)
"""The vault's passphrases, and the variables in which the providers' own tools expect tokens.

A daemon must not start with them: they would stay in its memory and in /proc/PID/environ even if it unset them.
"""


def child_env(environment: Mapping[str, str]) -> dict[str, str]:
    """Copy an environment without `CREDENTIALS`, and without the empty and relative entries of PYTHONPATH.

    Those entries refer to the current directory. `export PYTHONPATH=$PYTHONPATH:/somewhere` leaves an empty one when
    the variable was unset.
    """
    copied = {name: value for name, value in environment.items() if name not in CREDENTIALS}
    entries = copied.pop("PYTHONPATH", "").split(os.pathsep)
    if absolute := [entry for entry in entries if os.path.isabs(entry)]:  # noqa: PTH117
        copied["PYTHONPATH"] = os.pathsep.join(absolute)
    return copied
