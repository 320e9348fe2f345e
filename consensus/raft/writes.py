"""Tracks a replica's one outstanding disk write, and the messages that must wait until it is durable."""

from __future__ import annotations

from consensus.raft.core import Core
from consensus.raft.messages import HardState
from consensus.raft.outputs import Outgoing, Persist, PersistTicket


class Writes:
    """Issues one disk write at a time. Changes made in the meantime are batched into the next write."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self.durable = core.hard_state
        self._outstanding: tuple[PersistTicket, HardState] | None = None
        self.since: float | None = None  # when the write under way was handed out
        self._tickets = 0
        self.failed = False

    @property
    def is_stalled(self) -> bool:
        """Whether the outstanding disk write has taken so long that this replica must not lead."""
        limit = self._core.config.disk_stall_s * self._core.timeout_factor
        return self.since is not None and self._core.now - self.since > limit

    def take(self) -> tuple[Persist | None, tuple[Outgoing, ...]]:
        """Return the next disk write, and the Raft messages to send once it is durable.

        If nothing needs writing, queue those messages for sending now.
        """
        core = self._core
        if self._outstanding is not None or self.failed:
            return None, ()
        durable = self.durable
        hard_state = durable if (durable.term, durable.vote) == (core.term, core.vote) else core.hard_state
        after = tuple(core.after_persist)
        core.after_persist.clear()
        if hard_state is durable and not core.log.is_dirty:
            core.to_send.extend(after)
            return None, ()
        reset, truncate_from, entries = core.log.take_unstable()
        self._tickets += 1
        ticket = PersistTicket(self._tickets, core.term, core.log.last_index)
        self._outstanding = (ticket, hard_state)
        self.since = core.now
        changed = None if hard_state is durable else hard_state
        return Persist(ticket, changed, reset, truncate_from, entries), after

    def finish(self, ticket: PersistTicket) -> None:
        """Mark the outstanding write as durable. `ticket` must be that write's ticket."""
        assert self._outstanding is not None and self._outstanding[0] == ticket, "this is not the write under way"
        self.durable = self._outstanding[1]
        self._outstanding = None
        self.since = None
        self._core.log.stabilized()

    def fail(self) -> None:
        """Record a failed disk write, and permanently stop the messages that depend on durability."""
        self.failed = True
        self._core.after_persist.clear()
