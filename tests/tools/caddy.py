"""Caddy for the tests and the benchmark of the front. It is installed once, with the code that a node uses."""

from __future__ import annotations

import fcntl
import os
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path

import pytest
import trio

from mesh.errors import FreecloudError
from tests.tools.package_cache import package_cache
from tests.tools.restic import PACKAGES, programs


@cache
def install_caddy() -> Path:
    """Return the machine's own Caddy, or the one from conda-forge. Raises FreecloudError."""
    PACKAGES.parent.mkdir(parents=True, exist_ok=True)
    with (PACKAGES.parent / "caddy.lock").open("w") as lock, package_cache() as mirror, ThreadPoolExecutor() as pool:
        fcntl.flock(lock, fcntl.LOCK_EX)
        find = programs(mirror.environment["FREECLOUD_PACKAGE_MIRROR"] + "/")
        return Path(pool.submit(trio.run, find, "caddy").result().path)  # the caller may be inside an event loop


@cache
def relabelled_caddy(version: str) -> tempfile.TemporaryDirectory[str]:
    """Return a folder with a copy of this Caddy that reports another version, of the same length."""
    program, folder = install_caddy(), tempfile.TemporaryDirectory(prefix="caddy-")
    own = subprocess.run([program, "version"], capture_output=True, check=True).stdout.split()[0].removeprefix(b"v")
    assert len(own) == len(version), own
    copy = Path(folder.name, "caddy")
    copy.write_bytes(program.read_bytes().replace(own, version.encode()))
    for path in (copy, copy.parent):
        path.chmod(0o755)
    return folder


def with_caddy(version: str = "2.11.8") -> dict[str, str]:
    """Return the variables with which a node takes this Caddy for the machine's own. Skip the test without one.

    It reports the given version, so that the tests of HTTP/3 do not depend on what conda-forge has.
    """
    try:
        return {"PATH": f"{relabelled_caddy(version).name}:{os.environ['PATH']}", "FREECLOUD_PACKAGE_MIRROR": "none"}
    except FreecloudError as error:
        pytest.skip(f"needs Caddy: {error}")
