"""The real machines of sleep, with doubles for the container, its provider and the links. Time is the caller's."""

from __future__ import annotations

from dataclasses import replace
from math import inf

from consensus.ledger.features.hosted import AdmitHosted, for_hosted
from consensus.ledger.features.sleep import NEVER_SLEPT, LastReport
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import HostedNode
from daemon.edge.sleep.idleness import Idleness, Usage
from daemon.edge.sleep.waker import Facts, Steps, Waker
from tests.unit.consensus.test_ledger_state import member as keyed_member

BOX = keyed_member(9, "box")
ADMIT_BOX = for_hosted(AdmitHosted(BOX, HostedNode("render", "srv", "https://box.invalid", sleeps=True, diskless=True)))

IDLE_S, WAKE_S, START_S, PROVIDER_IDLE_S = 300.0, 180.0, 60.0, 900.0


class Container:
    """It starts a minute after a byte arrives, and stops 15 minutes after the last one."""

    def __init__(self, idle_s: float = IDLE_S, start_s: float = START_S) -> None:
        self.idle_s, self._start_s = idle_s, start_s
        self.node: Idleness | None = None
        self.usage = Usage()
        self.links: set[str] = set()
        self.can_start = True
        self.last_byte_at = self.called_at = -inf
        self.starts = self.calls = 0
        self._start_at = inf

    def receive(self, now: float) -> None:
        self.last_byte_at = now
        if self.node is None and self.can_start:
            self._start_at = min(self._start_at, now + self._start_s)

    def visit(self, now: float) -> None:
        self.receive(now)
        self.usage = replace(self.usage, visits=self.usage.visits + 1)

    def stop(self) -> None:
        self.node, self.usage, self._start_at = None, Usage(), inf
        self.links.clear()

    def tick(self, now: float) -> None:
        if now >= self._start_at:
            self.node, self._start_at = Idleness(now), inf
            self.starts += 1
        if self.links:
            self.last_byte_at = now
        if self.node is not None and now >= self.last_byte_at + PROVIDER_IDLE_S:
            self.stop()
        if self.node is not None:
            self.node.observe(now, replace(self.usage, is_linked=bool(self.links)))
            if self.node.take_call(now):
                self.calls, self.called_at = self.calls + 1, now


class Home:
    """One start of a trusted node, doing what `SleepService` does."""

    def __init__(self, name: str, box: Container, wake_s: float = WAKE_S) -> None:
        self.name, self.box = name, box
        self.waker = Waker(BOX.node_id, wake_s)
        box.links.discard(name)

    def tick(
        self, now: float, wall_ms: int, state: LedgerState, orders: bytes, *, is_current: bool, is_leader: bool
    ) -> Steps:
        box, record = self.box, state.sleep.nodes.get(BOX.node_id, NEVER_SLEPT)
        is_linked = self.name in box.links
        if is_linked and is_current:
            box.usage = replace(box.usage, orders=orders)
            box.tick(now)
        activity = box.node.activity if box.node and is_linked else None
        last = LastReport(orders) if activity and activity.is_idle else None
        has_new_orders = orders != record.last.orders
        facts = Facts(
            record, wall_ms, is_current, is_leader, False, is_linked, is_linked, activity, last, has_new_orders
        )
        steps = self.waker.step(now, facts)
        if steps.hang_up:
            box.links.discard(self.name)
        elif steps.dial and not is_linked:
            box.receive(now)
            if box.node is not None:
                box.links.add(self.name)
                box.node.asked(now, box.idle_s, is_new_link=True)
                box.tick(now)
        return steps
