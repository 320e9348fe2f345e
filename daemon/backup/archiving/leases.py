"""Lets one process at a time write to a restic repository, and lets the next one take over from a dead one.

restic's own lock outlives a killed process for 30 minutes. A writer therefore first takes a lease, and then knows that
any lock is stale. The lease is a small file MACHINE-PID-START-TOKEN, with a heartbeat: a file of that name and a
number, which is replaced by the next. No two clocks are compared.
"""

from __future__ import annotations

import hashlib
import os
import random
import re
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from daemon.backup.archiving.locations import Directory
from mesh.errors import ConflictError, FreecloudError
from scheduler.runtimes.procfs import boot_id, boottime, start_time_of

BEAT_S = 10.0
FENCE_S, TAKEOVER_S = 40.0, 60.0
"""A holder without a heartbeat stops deleting data after the first, and another takes over after the second."""
POLL_S = 2.0
WAIT_S = 2 * 3600.0

_NAME = re.compile(r"([0-9a-f]{16})-(\d{1,9})-(\d+)-[0-9a-f]{8}(\.\d+)?", re.ASCII)


class Lease:
    def __init__(self, place: Directory) -> None:
        self._place = place
        self._name = f"{_machine()}-{os.getpid()}-{start_time_of(os.getpid())}-{secrets.token_hex(4)}"
        self._renewed_at = boottime()
        self._trouble = "the destination does not respond"
        self._is_lost = False

    @contextmanager
    def held(self, progress: Callable[[str], None]) -> Iterator[None]:
        released = threading.Event()
        beating = threading.Thread(target=self._beat, args=(released,), daemon=True)
        try:
            self._acquire(progress)
            beating.start()
            yield
        finally:
            released.set()
            with suppress(FreecloudError, OSError):  # the next writer removes a lease that is left
                self._place.delete(self._name)
                self._delete(self._files(own=True))

    def check(self, *, asking: bool = False) -> None:
        """Raise if another writer has taken over. `asking` looks at the destination instead of the last heartbeat."""
        if self._is_lost or (asking and self._name not in self._place.files()):
            why = f"this one could not reach the destination for {TAKEOVER_S:.0f} s, or the disk was removed"
            raise ConflictError("another backup has taken over the repository", why=why, code="backup.lease-lost")

    def check_recent(self) -> None:
        """Raise if another writer may take over soon."""
        self.check()
        if boottime() - self._renewed_at > FENCE_S:
            raise ConflictError("cannot renew the lease on the repository", why=self._trouble, code="backup.lease-lost")

    def _acquire(self, progress: Callable[[str], None]) -> None:
        began = changed_at = boottime()
        seen: set[str] = set()
        while True:
            if not (others := self._files(own=False)):
                self._renewed_at = boottime()
                self._create(self._name)
                if not self._files(own=False):
                    return
                self._place.delete(self._name)  # both step back, for different times
            if others != seen:
                seen, changed_at = others, boottime()
            if dead := (others if boottime() - changed_at > TAKEOVER_S else set(filter(_has_ended, others))):
                self._delete(dead)
                continue
            if boottime() - began > WAIT_S:
                why = f"it has not ended within {WAIT_S / 3600:.0f} hours"
                raise ConflictError("another backup is writing to the repository", why=why, code="backup.running")
            progress(f"waiting for another backup to this repository, or {TAKEOVER_S:.0f} s if that one was killed")
            time.sleep(POLL_S * random.uniform(0.5, 1.0))

    def _beat(self, released: threading.Event) -> None:
        number = 0
        while not released.wait(BEAT_S):
            number, began = number + 1, boottime()
            try:
                self._create(beat := f"{self._name}.{number}")
                own = self._files(own=True)
                if self._name not in own:
                    self._is_lost = True
                    self._delete(own)
                    return
                self._renewed_at = began
                self._delete(own - {self._name, beat})
            except (FreecloudError, OSError) as error:
                self._trouble = str(error)

    def _files(self, *, own: bool) -> set[str]:
        return {name for name in self._place.files() if _NAME.fullmatch(name) and name.startswith(self._name) == own}

    def _create(self, name: str) -> None:
        with self._place.at(name).create() as write:
            write(b"A backup is writing to this repository.\n")  # Garage refuses an empty upload

    def _delete(self, names: set[str]) -> None:
        for name in sorted(names):
            self._place.delete(name)


def _has_ended(name: str) -> bool:
    """Return whether a lease is that of a process of this machine that no longer runs."""
    machine, pid, start_time, _ = name.split("-")
    return machine == _machine() and start_time_of(int(pid)) != int(start_time)


def _machine() -> str:
    """Identify the processes that this one can see: those of this boot, PID namespace and user."""
    view = f"{boot_id()} {Path('/proc/self/ns/pid').stat().st_ino} {os.getuid()}"
    return hashlib.blake2b(view.encode(), digest_size=8).hexdigest()
