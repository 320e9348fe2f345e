"""Running as a container's main process: making sure of an init process, and stopping apps with the container."""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from scheduler.runtimes import procfs
from scheduler.runtimes.shim_wire import UNATTENDED_STOP_S

INITS = (b"tini", b"tini-static", b"docker-init", b"podman-init", b"catatonit", b"dumb-init")
"""Programs that exit, and so end the container, when the one command that they started exits."""


@cache
def is_main_process() -> bool:
    """Check whether the container ends when this process does."""
    pid = os.getpid()
    while pid > 1:
        words = procfs.read_file(f"/proc/{pid}/status").partition(b"\nPPid:")[2].split()
        parent = int(words[0]) if words else 0
        if procfs.read_file(f"/proc/{parent}/comm").strip() not in INITS:
            return False
        if procfs.numbers_in(f"/proc/{parent}/task/{parent}/children")[:1] != [pid]:
            return False  # an orphan, and not the init's own command
        pid = parent
    return pid == 1


@contextmanager
def container_lifetime() -> Iterator[None]:
    """Wrap the daemon's whole run, before it starts a thread. Does nothing outside a container."""
    is_main = is_main_process()
    if os.getpid() == 1:
        _fork_from_init()
    try:
        yield
    finally:
        if is_main:
            _stop_apps()


def _fork_from_init() -> None:
    """Continue in a child. PID 1 becomes `container_init.py`, because it must reap the shims of apps that end."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # none is lost during the exec
    if daemon := os.fork():
        script = str(Path(__file__).with_name("container_init.py"))
        os.execve(sys.executable, [sys.executable, "-I", "-S", script, str(daemon)], {})
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _stop_apps() -> None:
    """Let apps shut down cleanly. The kernel kills whatever still runs when the container's first process exits."""
    shim = os.fsencode(Path(procfs.__file__).with_name("shim.py"))
    pids = [int(path.name) for path in Path("/proc").glob("[0-9]*")]
    shims = {pid: procfs.start_time_of(pid) for pid in pids if _arguments(pid)[3:4] == [shim]}
    for pid in shims:
        procfs.kill(pid, signal.SIGTERM)
    deadline = time.monotonic() + UNATTENDED_STOP_S
    while time.monotonic() < deadline and any(procfs.is_running(pid, start) for pid, start in shims.items()):
        time.sleep(0.05)


def _arguments(pid: int) -> list[bytes]:
    return procfs.read_file(f"/proc/{pid}/cmdline").split(b"\0")
