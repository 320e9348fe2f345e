"""restic for the tests of volumes. `make restic` installs it once, with the code that a node uses.

tests/conftest.py puts `FOLDER` on PATH, so test nodes take this restic for the machine's own and download nothing.
A test that takes snapshots calls `require_restic`.
"""

from __future__ import annotations

import os
import sys
from functools import cache
from pathlib import Path

import pytest
import trio

from mesh.errors import FreecloudError

PACKAGES = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests" / "packages"
FOLDER = PACKAGES / "program-restic" / "bin"


def search_path():
    """Return a PATH with which a node finds this restic."""
    return f"{FOLDER}:{os.environ['PATH']}"


def programs(mirror="none"):
    """Return a node's `Programs`. By default it downloads nothing."""
    from daemon.apps.packages.channel import Channel
    from daemon.apps.packages.programs import Programs

    return Programs(Channel(PACKAGES, mirror), lambda kind, text: print(text))


@cache
def _lack():
    from concurrent.futures import ThreadPoolExecutor

    with ThreadPoolExecutor() as pool:  # the caller may be inside trio
        return pool.submit(trio.run, programs(), "restic").exception()


def require_restic():
    """Skip the test unless a recent restic is installed."""
    __tracebackhide__ = True
    if isinstance(error := _lack(), FreecloudError):
        pytest.skip("needs restic: run `make restic`")
    if error is not None:
        raise error


if __name__ == "__main__":
    PACKAGES.parent.mkdir(parents=True, exist_ok=True)
    try:
        trio.run(programs(mirror=""), "restic")
    except FreecloudError as failure:
        print(f"the tests of volumes will skip: {failure}", file=sys.stderr)
