"""The lease under which a node runs exclusive replicas, which must never run on two nodes at once. No I/O.

A node that is cut off from the leader keeps running ordinary apps, but the leader may place an exclusive replica
elsewhere 15 s after losing the node. The lease therefore starts at the last contact with the leader, and the shim (the
replica's supervisor process) stops the replica 8 s later.

The age of the cluster state is measured on the monotonic clock, while the shim uses CLOCK_BOOTTIME. Each tick records
both clocks, and a contact since the previous tick is dated back to that tick.
"""

from __future__ import annotations

from math import inf

from mesh.dataclass import dataclass

ASK_AFTER_S = 3.0
"""A node that has heard nothing for so long asks the leader, if something exclusive runs there. An observer of a
quiet ledger hears of it every 5 s, from others whose word may be as old again: too seldom for a lease of 8 s."""


@dataclass(frozen=True, slots=True)
class _Tick:
    monotonic: float
    boottime: float


class ExclusiveLease:
    """The lease that lets this node run exclusive replicas, which must never run on two nodes at once.

    Each contact with the Raft leader renews it.
    """

    def __init__(self) -> None:
        self._last: _Tick | None = None
        self._since = -inf

    def tick(self, *, monotonic: float, boottime: float, ledger_age_s: float) -> None:
        """Note the clocks and how long ago, by `monotonic`, a live leader was last heard; once a second."""
        if self._last is not None and ledger_age_s < monotonic - self._last.monotonic:
            self._since = max(self._since, self._last.boottime)
        self._last = _Tick(monotonic, boottime)

    def confirm(self, asked_at: float) -> None:
        """A linearizable read succeeded that was asked for at this boottime."""
        self._since = max(self._since, asked_at)

    def since(self) -> float:
        """The boottime at which the leader was last known to be heard; -inf when never."""
        return self._since

    def should_ask(self, boottime: float) -> bool:
        """Whether the leader's last word is so old that an exclusive replica needs a fresh one."""
        return boottime - self._since > ASK_AFTER_S
