"""A double of systemd during a shutdown. tests/acceptance/test_systemd.py shuts a real one down."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

AS_SERVICE = {"INVOCATION_ID": "0" * 32}
"""The variable by which a daemon knows that systemd has started it."""


@contextmanager
def shutting_down(programs: Path) -> Iterator[None]:
    """Put a `systemctl` that reports a shutdown into a folder of the daemon's PATH. It names no stop timeout."""
    script = programs / "systemctl"
    script.write_text('#!/bin/sh\ncase "$*" in *is-system-running) echo stopping;; esac\nexit 1\n')
    script.chmod(0o755)
    try:
        yield
    finally:
        script.unlink()
