"""Decides when a trusted node dials a sleeping hosted node, closes the link, and updates its sleep record. No I/O.

It dials while its cluster state is current and records the hosted node as awake or waking. It also dials for a limited
time when it needs that node itself. This takes no Raft write, because the quorum may depend on the sleeping node.
"""

from __future__ import annotations

from collections.abc import Collection
from math import inf
from typing import Literal

from consensus.ledger.features.sleep import (
    NEVER_SLEPT,
    FailWake,
    FallAsleep,
    LastReport,
    MarkAwake,
    Phase,
    SleepChange,
    SleepRecord,
    StartWaking,
)
from daemon.edge.sleep.activity import Activity
from daemon.edge.untrusted.reports import TokenBucket
from mesh.backoff import delay_s
from mesh.dataclass import dataclass
from mesh.names import NodeId

SleepStatus = Literal["awake", "asleep", "waking", "failed"]

SETTLE_S = 1.0
"""The time for news to reach every trusted node. Others wait this long for the leader to propose it."""

COUNT_EVERY_S = 600.0
"""An awake node's hours are counted this often, which is less than the provider's idle time."""

SLEEPS_BURST, SLEEP_EVERY_S = 10, 60.0
"""A node can claim to be idle and busy in turns, and each turn takes a ledger entry."""

DEMAND_RETRY_S, DEMAND_RETRY_S_MAX = 300.0, 6 * 3600.0
"""After a failed wake, demand is ignored for a time that doubles from the first to the second."""

RETRY_S, RETRY_S_MAX = 900.0, 24 * 3600.0
"""Without demand, the leader tries again after a time that quadruples from the first to the second."""

RELAY_AFTER_S = 10.0
"""A trusted peer must be missing for this long before a gateway is woken for it."""


@dataclass(frozen=True, slots=True)
class Facts:
    """The inputs for deciding whether to wake a node at a hosting provider or let it sleep, such as its activity."""

    record: SleepRecord = NEVER_SLEPT
    wall_ms: int = 0
    is_current: bool = False  # the mesh has a leader, and this node's ledger has caught up with it
    is_leader: bool = False
    is_new: bool = False  # it has never connected; its provider may still be building it
    is_linked: bool = False
    is_alive: bool = False  # its reports arrive, perhaps through another node
    activity: Activity | None = None  # its last answer on the current link
    last: LastReport | None = None  # its present report, if it is idle and holds its current orders
    has_new_orders: bool = False  # they differ from those that it fell asleep with


@dataclass(frozen=True, slots=True)
class Steps:
    status: SleepStatus
    dial: bool
    hang_up: bool
    change: SleepChange | None
    again_at: float


class Waker:
    """Decides when a trusted node wakes a peer at a hosting provider, and when it lets that peer's container stop.

    Args:
        wake_s: A wake fails after this long.
    """

    def __init__(self, node_id: NodeId, wake_s: float) -> None:
        self._node_id = node_id
        self._wake_s = wake_s
        self._facts = Facts()
        self._is_resting = True  # it has not reported since this node last left it alone
        self._dial_until = -inf
        self._reason = ""  # of a demand that the ledger has yet to hear of
        self._failures = 0
        self._retry_at = -inf
        self._phase_at = self._idle_at = self._silent_at = self._counted_at = self._sleep_at = -inf
        self._pace = TokenBucket(SLEEPS_BURST, SLEEP_EVERY_S)
        self._timers: list[float] = []

    def demand(self, now: float, reason: str, *, is_forced: bool = False) -> bool:
        """Ask for the node, and return whether it is there or is being dialled. Call `step` afterwards.

        Args:
            is_forced: Ignore the pause after a failed wake.
        """
        if self._facts.is_linked or now < self._dial_until or self._is_wanted_by_ledger():
            return True
        if now < self._retry_at and not is_forced:
            return False
        self._dial_until, self._reason = now + self._wake_s, reason
        return True

    def step(self, now: float, facts: Facts) -> Steps:
        """Take the present facts, and return what to do. A change is returned until the record shows it."""
        self._timers = []
        self._remember(now, facts)
        dial = self._dial_until != -inf or self._is_wanted_by_ledger()
        hang_up = self._may_hang_up(now)
        if hang_up or not (dial or facts.is_linked):
            self._is_resting = True
        elif facts.is_alive or (facts.is_new and facts.is_current):
            self._is_resting = False
        change = self._change(now) if facts.is_current and not facts.is_new else None
        return Steps(self._status(dial), dial, hang_up, change, min(self._timers, default=inf))

    def _remember(self, now: float, facts: Facts) -> None:
        before, self._facts, record = self._facts, facts, facts.record
        if record.index != before.record.index or facts.is_current != before.is_current:
            self._phase_at = now
        if record.index != before.record.index and record.phase is Phase.FAILED:
            self._retry_at = self._since(now) + delay_s(DEMAND_RETRY_S, record.failures - 1, DEMAND_RETRY_S_MAX)
            if before.is_current:
                self._dial_until = -inf
        if record.counted_ms != before.record.counted_ms:
            self._counted_at = now - max(0, facts.wall_ms - record.counted_ms) / 1000
        if _is_idle(facts) and not _is_idle(before):
            self._idle_at = now
        if before.is_alive or before.is_new or facts.is_leader != before.is_leader:
            self._silent_at = now
        if facts.is_linked:
            self._dial_until = self._retry_at = -inf
            self._failures = 0
        elif before.is_linked and not _is_idle(before):  # the link broke, and the quorum may go with it
            self._dial_until, self._reason = now + self._wake_s, ""
        elif self._dial_until != -inf and self._is_due(now, self._dial_until):
            self._dial_until = -inf
            self._failures += 1
            self._retry_at = now + delay_s(DEMAND_RETRY_S, self._failures - 1, DEMAND_RETRY_S_MAX)
        if self._dial_until == -inf or self._is_wanted_by_ledger():
            self._reason = ""
        if record.phase is Phase.ASLEEP and before.record.phase is not Phase.ASLEEP:
            self._sleep_at = self._pace.take(now)
            if before.is_current and not self._reason:  # other nodes had a link, and saw it fall asleep
                self._dial_until = -inf

    def _is_wanted_by_ledger(self) -> bool:
        return self._facts.is_current and self._facts.record.phase in (Phase.AWAKE, Phase.WAKING)

    def _may_hang_up(self, now: float) -> bool:
        """Check whether to close the link. Without a quorum nothing can be recorded, so the node's word is enough."""
        if not _is_idle(self._facts) or self._is_wanted_by_ledger():
            return False
        wait_s = SETTLE_S if self._facts.is_current else RELAY_AFTER_S
        return self._is_due(now, max(self._idle_at, self._phase_at) + wait_s)

    def _change(self, now: float) -> SleepChange | None:
        facts, record, node_id = self._facts, self._facts.record, self._node_id
        turn_s = 0.0 if facts.is_leader else SETTLE_S
        if facts.is_linked and facts.is_alive and record.phase is not Phase.AWAKE:
            if record.phase is not Phase.ASLEEP:
                return MarkAwake(node_id)
            if not _is_idle(facts) and self._is_due(now, self._phase_at + SETTLE_S):
                return MarkAwake(node_id)
        sleep_at = max(self._idle_at + turn_s, self._phase_at + SETTLE_S, self._sleep_at)
        if record.phase is Phase.AWAKE and _is_idle(facts) and facts.last is not None and self._is_due(now, sleep_at):
            return FallAsleep(node_id, record.index, facts.last)
        if self._reason:
            return StartWaking(node_id, self._reason)
        return self._leaders_change(now) if facts.is_leader else None

    def _leaders_change(self, now: float) -> SleepChange | None:
        facts, record, node_id = self._facts, self._facts.record, self._node_id
        if record.phase is Phase.ASLEEP:
            return StartWaking(node_id, "its apps have changed") if facts.has_new_orders else None
        if record.phase is Phase.FAILED:
            is_due = self._is_due(now, self._since(now) + delay_s(RETRY_S, record.failures - 1, RETRY_S_MAX, factor=4))
            return StartWaking(node_id, "the last attempt failed") if is_due else None
        if facts.is_alive:
            return MarkAwake(node_id) if self._is_due(now, self._counted_at + COUNT_EVERY_S) else None
        is_due = self._is_due(now, max(self._phase_at, self._silent_at) + self._wake_s)
        return FailWake(node_id, record.index) if is_due else None

    def _status(self, dial: bool) -> SleepStatus:
        facts = self._facts
        if facts.is_alive or not self._is_resting:
            return "awake"
        if dial or facts.is_linked:
            return "waking"
        return "failed" if facts.record.phase is Phase.FAILED or self._failures else "asleep"

    def _since(self, now: float) -> float:
        """Return when the record's phase began, on this machine's clock."""
        return now - max(0, self._facts.wall_ms - self._facts.record.since_ms) / 1000

    def _is_due(self, now: float, at: float) -> bool:
        if now < at:
            self._timers.append(at)
        return now >= at


class RelayNeed:
    """Decides when to wake a sleeping gateway node so that it relays traffic to unreachable trusted peers.

    It does so once after this node starts, and once each time a peer is lost.
    """

    def __init__(self) -> None:
        self._due_at: dict[NodeId, float] = {}  # inf once a gateway was linked while the peer was missing

    def step(self, now: float, missing: Collection[NodeId], *, has_gateway: bool) -> tuple[NodeId | None, float]:
        """Return a peer for which to wake a gateway, if any, and when to step again."""
        self._due_at = {peer: self._due_at.get(peer, now + RELAY_AFTER_S) for peer in missing}
        due = sorted(peer for peer, at in self._due_at.items() if at <= now)
        if has_gateway:
            self._due_at |= dict.fromkeys(due, inf)
        elif due:
            return due[0], now + RELAY_AFTER_S
        return None, min(self._due_at.values(), default=inf)


def _is_idle(facts: Facts) -> bool:
    return facts.is_linked and facts.activity is not None and facts.activity.is_idle
