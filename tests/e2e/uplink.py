"""Tests whose apps install packages from the package index: they need the network that others are kept out of."""

from __future__ import annotations

import fcntl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.e2e.isolation import machine_network
from tests.e2e.namespaces import enter_network

FETCH_S_MAX = 180
PACKAGE = "psycopg[binary]==3.3.10"
"""Of the example that has a database."""


@pytest.fixture(scope="module")
def uplink() -> Iterator[None]:
    """What this process starts is in the machine's own network, one test file at a time.

    Skips if the package index does not give apps what they ask for.
    """
    with in_the_machines_network() as has_moved, ExitStack() as stack:
        if has_moved:
            turn = stack.enter_context((Path(tempfile.gettempdir()) / "freecloud-uplink").open("w"))
            fcntl.flock(turn, fcntl.LOCK_EX)
        if missing := _missing():
            pytest.skip(f"the package index does not give apps {PACKAGE}: {missing}")
        yield


@contextmanager
def in_the_machines_network() -> Iterator[bool]:
    """Enough for who only fetches something, and takes no port; gives whether this thread was in another one."""
    if (outside := machine_network()) is None:
        yield False
        return
    with Path("/proc/thread-self/ns/net").open() as inside:
        enter_network(outside)
        try:
            yield True
        finally:
            enter_network(inside.fileno())


def _missing() -> str:
    """Why the package cannot be had; "" if it can."""
    with tempfile.TemporaryDirectory() as folder:
        words = ["pip", "download", "--disable-pip-version-check", "--no-cache-dir", "--quiet", f"--dest={folder}"]
        done = subprocess.run(
            [sys.executable, "-m", *words, PACKAGE],
            capture_output=True,
            text=True,
            timeout=FETCH_S_MAX,
        )
    return done.stderr.strip()[-200:] if done.returncode else ""
