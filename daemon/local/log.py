"""Writes this node's events to stderr, which is the terminal of `freecloud up` or daemon.log in the state directory.

Writes run in a worker thread, so a terminal that is paused with Ctrl-S does not block the node. The file is rotated,
because a daemon may run for years.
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
"""The size at which daemon.log is rotated to daemon.log.1, replacing the previous one."""


class Journal:
    """Writes each event to stderr as one line, and rotates the log file.

    Args:
        events: The event log. Events that it already holds are written too.
        path: The file that stderr goes to if the daemon is detached.
    """

    def __init__(self, events: EventLog, path: Path) -> None:
        self._events = events
        self._path = path

    async def run(self) -> None:
        """Write events until cancelled. If stderr is slow, only events that have left the ring buffer are lost."""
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
            return  # a full disk or a closed terminal; `freecloud events` still shows the events

    def _make_room(self) -> None:
        status = os.fstat(STDERR)
        if not stat.S_ISREG(status.st_mode) or status.st_size < FILE_BYTES_MAX:
            return
        if not self._path.exists() or not os.path.samestat(status, self._path.stat()):
            return  # the user redirected stderr to another file
        new = self._path.with_suffix(".log.new")
        # Create the new file before renaming the old one. That may fail on a full disk, and the next write retries.
        fresh = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        self._path.replace(self._path.with_suffix(".log.1"))
        new.replace(self._path)
        os.dup2(fresh, STDERR)
        os.close(fresh)


def line_of(event: Event) -> str:
    """Format an event as `freecloud events` does. Control characters are escaped, because the text may be untrusted."""
    return f"{when(event.at_ms)} {event.kind.ljust(18)} {escape_controls(event.text)}\n"
