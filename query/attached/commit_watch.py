"""Tells a relay when the answers of the managed PostgreSQL primary may reveal a commit that its standby lacks.

PostgreSQL stops waiting for the standby if a session is cancelled, terminated or timed out during a commit. It then
reports success, and other sessions see the rows. Before either happens, it writes a warning to its log, which is a file
in memory. A relay therefore reads that file after it has received an answer and before it forwards it. After such a
warning, it holds the answers of that database until the standby has caught up.

PostgreSQL also stops waiting, without a warning, when the postmaster has died. Nothing is forwarded after that. The
kernel wakes the sessions before it makes the postmaster's pidfd readable, but it frees the postmaster's memory first.

Source: `SyncRepWaitForLSN` in PostgreSQL 18's syncrep.c.
"""

from __future__ import annotations

import os
import re
import select
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack, suppress
from pathlib import Path

from query.errors import SqlUnavailable

WARNING = re.compile(rb" WARNING:  canceling (?:the )?wait for synchronous replication")
READ_BYTES = 64 * 1024
OVERLAP_BYTES = 256

EVERY_DATABASE = ""


class CommitWatch:
    """Follows the log and the life of one PostgreSQL process. It owns both descriptors.

    Args:
        log: The server's log. Its node frees the older parts, which then read as zeros.
        process: A pidfd of the postmaster.
        offset, held: The state of another watch to go on from.
    """

    def __init__(self, log: int, process: int, offset: int = 0, held: Iterable[str] = ()) -> None:
        self.log, self.process = log, process
        self.offset = offset
        self.held = dict.fromkeys(held, offset)
        """The databases whose answers must wait, each with the position of its latest warning."""
        self._exit = select.poll()
        self._exit.register(process, select.POLLIN)
        self._memory = _open_statm(process)
        self._is_closed = False

    def is_clear(self, database: str) -> bool:
        """Check whether the answers that were received before this call may be forwarded."""
        if self._is_closed:
            return False
        if os.pread(self.log, 1, self.offset):
            self.scan()
        held = self.held
        return not (held and (database in held or EVERY_DATABASE in held)) and not self._has_died()

    def scan(self) -> None:
        """Read what the server has logged since the last call."""
        end = os.fstat(self.log).st_size
        while self.offset < end:
            start = max(0, self.offset - OVERLAP_BYTES)
            text, known = os.pread(self.log, READ_BYTES, start), self.offset - start
            self.offset = start + len(text)
            if b"\0" in text:  # a warning may have been freed, so the rest cannot add anything
                self.held[EVERY_DATABASE] = self.offset = max(end, self.offset)
                return
            for match in WARNING.finditer(text):
                if match.end() > known:
                    name = text[max(0, match.start() - 64) : match.start()].rpartition(b" ")[2]
                    is_name = re.fullmatch(rb"[a-z0-9_-]+", name) and len(self.held) < 256
                    self.held[name.decode() if is_name else EVERY_DATABASE] = self.offset

    async def catch_up(self, barrier: Callable[[], Awaitable[None]]) -> None:
        """Wait until all answers that were received before this call may be forwarded.

        Args:
            barrier: Returns when the standby has everything that the primary had committed at the call.

        Raises:
            SqlError: The server has stopped, so those answers must be dropped.
        """
        self._check_alive()
        covered = dict(self.held)
        await barrier()
        self._check_alive()
        self.held = {name: at for name, at in self.held.items() if covered.get(name) != at}

    def copy_descriptors(self, stack: ExitStack) -> tuple[int, int]:
        """Duplicate the log and the pidfd until `stack` closes, for a watch in another process."""
        self._check_alive()
        stack.callback(os.close, log := os.dup(self.log))
        stack.callback(os.close, process := os.dup(self.process))
        return log, process

    def _has_died(self) -> bool:
        try:
            return bool(self._exit.poll(0)) or (self._memory is not None and os.pread(self._memory, 1, 0) == b"0")
        except ProcessLookupError:
            return True

    def _check_alive(self) -> None:
        if self._is_closed or self._has_died():
            raise SqlUnavailable("08006", "the PostgreSQL primary has stopped")

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            os.close(self.log)
            os.close(self.process)
            if self._memory is not None:
                os.close(self._memory)


def _open_statm(process: int) -> int | None:
    """Open the file that gives the size of a pidfd's process. Return None if the process is gone."""
    if found := re.search(r"(?m)^Pid:\s+(\d+)$", Path(f"/proc/self/fdinfo/{process}").read_text()):
        with suppress(FileNotFoundError, ProcessLookupError):
            return os.open(f"/proc/{found[1]}/statm", os.O_RDONLY)
    return None
