"""What happens on this node, line by line on stderr: the terminal of `freecloud up`, or daemon.log in the home.

It is written in a worker thread: a terminal that was stopped with Ctrl-S holds up nobody but its reader. The file is
kept within bounds, for a daemon may run for years.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path

import trio

from daemon.base.clock import when
from daemon.local.events import Event, EventLog
from daemon.local.ready import STDERR
from scheduler.runtimes.logs import escape_controls

FILE_BYTES_MAX = 5 * 1024 * 1024
"""Then it becomes daemon.log.1, and the one before that goes."""


class Journal:
    """Writes every event of one start.

    Args:
        events: Told from the first one on.
        path: Where stderr goes if the daemon was detached.
    """

    def __init__(self, events: EventLog, path: Path) -> None:
        self._events = events
        self._path = path

    async def run(self) -> None:
        """For ever. Whoever reads too slowly misses what the ring of events has dropped since, and nothing else."""
        written = 0
        while True:
            with self._events.listen() as news:
                lines = [line_of(event) for event in self._events.kept() if event.sequence > written]
                written = self._events.last
                await self._write(lines)
                async for event in news:
                    written = event.sequence
                    await self._write([line_of(event)])

    async def _write(self, lines: list[str]) -> None:
        if lines:
            await trio.to_thread.run_sync(self._write_now, "".join(lines), abandon_on_cancel=True)

    def _write_now(self, text: str) -> None:
        try:
            self._make_room()
            rest = text.encode()
            while rest:
                rest = rest[os.write(STDERR, rest) :]
        except OSError:
            return  # a full disk, a terminal that was closed: the node goes on, and `freecloud events` tells the same

    def _make_room(self) -> None:
        status = os.fstat(STDERR)
        if not stat.S_ISREG(status.st_mode) or status.st_size < FILE_BYTES_MAX:
            return
        if not self._path.exists() or not os.path.samestat(status, self._path.stat()):
            return  # a file of somebody's own choice
        new = self._path.with_suffix(".log.new")
        # Before the old one goes: on a full disk there may be none, and this is looked at again with the next line.
        fresh = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        self._path.replace(self._path.with_suffix(".log.1"))
        new.replace(self._path)
        os.dup2(fresh, STDERR)
        os.close(fresh)


def line_of(event: Event) -> str:
    """As `freecloud events` shows it; names in it are others' (attack 47)."""
    return f"{when(event.at_ms)} {event.kind.ljust(18)} {escape_controls(event.text)}\n"
