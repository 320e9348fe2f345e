"""Finds the export process of a test's own daemon."""

from __future__ import annotations

from pathlib import Path

from tests.e2e.secret_search import descendants


def command_line(pid: int) -> bytes:
    """Return a process's arguments, or nothing if it has exited."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except FileNotFoundError, ProcessLookupError:
        return b""


def export_process(daemon_pid: int) -> int:
    """Return the process id, or 0 if none is running."""
    return next(
        (pid for pid in descendants(daemon_pid)[1:] if b"daemon.monitoring.export.child" in command_line(pid)), 0
    )
