"""Finds and stops the processes that outlive a daemon: its apps' supervisors and its volumes' primaries. It blocks."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from daemon.config.home import Home

APPS_STOP_S = 75.0
"""Whatever the grace period, a shim kills its app at most 70 seconds after its daemon has stopped."""

MEMBERS_STOP_S = 10.0

MEMBER = "scheduler.volumes.member.main"
SHIM = "/scheduler/runtimes/shim.py"
POLL_S = 0.05


def shims_of(home: Home) -> list[int]:
    """Return the pids of the shims whose run directory is in this state directory."""
    return _processes_of(home, lambda words: len(words) == 5 and words[3].endswith(SHIM))


def members_of(home: Home) -> list[int]:
    """Return the pids of the processes whose store of replicated volumes is in this state directory."""
    return _processes_of(home, lambda words: words[-2:-1] == [MEMBER])


def _processes_of(home: Home, is_wanted: Callable[[list[str]], bool]) -> list[int]:
    """Return this user's processes with such a command line, whose last word is a path in the state directory."""
    found = []
    for entry in Path("/proc").glob("[0-9]*"):
        words = process_words(int(entry.name), "cmdline")
        with suppress(OSError):  # it has ended
            if is_wanted(words) and entry.stat().st_uid == os.getuid() and _is_in(Path(words[-1]), home):
                found.append(int(entry.name))
    return found


def _is_in(folder: Path, home: Home) -> bool:
    """Check whether a path leads through the state directory, which the daemon may have known by another name."""
    return folder.is_relative_to(home.root) or home.root.resolve() in map(Path.resolve, folder.parents)


def stop_shims(home: Home, meanwhile: Callable[[], None] = lambda: None) -> bool:
    """Send SIGTERM to the apps of a stopped node, then end the servers of their volumes. Return whether all ended."""
    _signal_all(shims_of(home), signal.SIGTERM)
    meanwhile()
    have_ended = wait_until(lambda: not shims_of(home), APPS_STOP_S)
    for number in (signal.SIGTERM, signal.SIGKILL):
        _signal_all(members_of(home), number)
        if wait_until(lambda: not members_of(home), MEMBERS_STOP_S):
            return have_ended
    return False


def _signal_all(pids: list[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def wait_until(is_done: Callable[[], bool], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True


def process_words(pid: int, name: str) -> list[str]:
    try:
        return os.fsdecode(Path(f"/proc/{pid}/{name}").read_bytes()).split("\0")[:-1]
    except OSError:  # it has ended, or belongs to another user
        return []
