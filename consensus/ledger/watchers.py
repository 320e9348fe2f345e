"""Who is told that the ledger changed: each at its own pace, none of them ever in the way of applying.

Everyone who is told looks at the whole state anew, which takes a dozen tasks a millisecond together. Under a load of
writes that would be much of a node's work: a burst is told as it comes, what follows on it four times a second.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from mesh.dataclass import dataclass

TELL_EVERY_S = 0.25
BURST = 40
"""A deploy or a join is a few changes; they are to be acted on at once."""

CHARGED_MAX = 8
"""Of the changes that are told together: a node that has just caught up has most of its burst left."""

APART_S = 0.01
"""Changes that come quicker than this are told together: the tasks would do nothing but look."""


class Pace:
    """How often something is done: a burst at once, then one at a time (the generic cell rate algorithm, GCRA)."""

    def __init__(self) -> None:
        self._used_until = self._done_at = 0.0

    def next_at(self) -> float:
        """When it may be done next."""
        return max(self._used_until - BURST * TELL_EVERY_S, self._done_at + APART_S)

    def note(self, now: float, changes: int) -> None:
        """It is done now, for so many. They leave no debt beyond one turn: that would grow without a bound."""
        used_until = max(self._used_until, now) + min(max(1, changes), CHARGED_MAX) * TELL_EVERY_S
        self._used_until, self._done_at = min(used_until, now + (BURST + 1) * TELL_EVERY_S), now


@dataclass(frozen=True, slots=True)
class LedgerChanged:
    """Something was applied, up to this index at least, or the leader changed."""

    index: int


@dataclass(frozen=True, slots=True, eq=False)
class _Watcher:
    """A channel that holds the newest item: an unread one gives way to it."""

    sender: trio.MemorySendChannel[LedgerChanged]
    receiver: trio.MemoryReceiveChannel[LedgerChanged]

    def tell(self, change: LedgerChanged) -> None:
        if self.sender.statistics().current_buffer_used:
            self.receiver.receive_nowait()
        self.sender.send_nowait(change)


class Watchers:
    """All channels that are open now."""

    def __init__(self) -> None:
        self._open: list[_Watcher] = []

    @contextmanager
    def watch(self) -> Iterator[trio.MemoryReceiveChannel[LedgerChanged]]:
        """A channel with the newest change that was not read yet."""
        sender, receiver = trio.open_memory_channel[LedgerChanged](1)
        watcher = _Watcher(sender, receiver)
        self._open.append(watcher)
        try:
            yield receiver
        finally:
            self._open.remove(watcher)
            sender.close()
            receiver.close()

    def tell(self, change: LedgerChanged) -> None:
        for watcher in self._open:
            watcher.tell(change)
