"""Lets idle nodes at hosting providers sleep, and wakes them on demand, with one state machine for each.

It runs on trusted nodes, and sets no timer in a mesh without nodes that sleep.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from math import inf

import trio

from consensus.ledger.features.sleep import NEVER_SLEPT, Phase, SleepRecord, for_sleep
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import Entry, MarkOut
from daemon.base.changes import ChangeSignal
from daemon.base.clock import wall_ms
from daemon.cluster.views import MemberViews
from daemon.config.limits import NodeLimits
from daemon.edge.sleep.activity import AWAIT_ACTIVITY, HOLD_S, Activity, AwaitActivity
from daemon.edge.sleep.waker import Facts, RelayNeed, SleepStatus, Waker
from daemon.edge.untrusted.remote_apps import RemoteApps
from daemon.edge.untrusted.reports import TokenBucket
from gossip.members import MemberState
from mesh.errors import FreecloudError
from mesh.names import NodeId
from mesh.peers.peers import Peers

ANSWER_S = PROPOSE_S = 10.0
RETRY_S = 1.0
ANSWERS_BURST, ANSWER_EVERY_S = 30, 1.0

LIMIT_OF_STATUS = {"asleep": "sleep_idle_s", "failed": "sleep_wake_s"}

NOT_MISSING = (MemberState.ALIVE, MemberState.LEFT, MemberState.AWAY)


class Sleeper:
    """A trusted node's record of a peer whose container stops while idle: its status, and the logic that wakes it."""

    def __init__(self, node_id: NodeId, wake_s: float) -> None:
        self.waker = Waker(node_id, wake_s)
        self.status: SleepStatus = "asleep"
        self.activity: Activity | None = None
        self.link_at: float | None = None  # when the link opened that `activity` is about
        self.asking = trio.CancelScope()
        self.pace = TokenBucket(ANSWERS_BURST, ANSWER_EVERY_S)
        self.is_proposing = False


class SleepService:
    """Lets idle nodes at hosting providers sleep (their containers stop), and wakes them when they are needed.

    Args:
        note: Records an event, as (kind, text).
    """

    def __init__(
        self,
        ledger: Ledger,
        peers: Peers,
        views: MemberViews,
        apps: RemoteApps,
        limits: NodeLimits,
        change_signal: ChangeSignal,
        note: Callable[[str, str], None],
    ) -> None:
        self._ledger = ledger
        self._peers = peers
        self._views = views
        self._apps = apps
        self._limits = limits
        self._change_signal = change_signal
        self._note = note
        self._sleepers: dict[NodeId, Sleeper] = {}
        self._relay_need: RelayNeed | None = None
        self._is_current = self._is_catching_up = self._is_watching = False
        self._reached: Counter[str] = Counter()

    def limits_reached(self) -> dict[str, int]:
        """Count how often this node saw a node fall asleep, or fail to wake."""
        return dict(self._reached)

    def status(self, node_id: NodeId) -> SleepStatus | None:
        """Return None for a node that does not sleep."""
        sleeper = self._sleepers.get(node_id)
        return sleeper.status if sleeper else None

    def is_resting(self, node_id: NodeId) -> bool:
        """Return whether a node is asleep or waking, so that its silence is no failure."""
        return self.status(node_id) in ("asleep", "waking")

    def is_away(self, node_id: NodeId) -> bool:
        """Return whether a node rests, or has just been hung up on while its last report still counts as alive."""
        return self.is_resting(node_id) or (self.status(node_id) == "awake" and self.is_paused(node_id))

    def is_paused(self, node_id: NodeId) -> bool:
        """Return whether this node neither has a link to a node nor dials it."""
        return node_id in self._peers.paused() and node_id not in self._peers.linked()

    def is_relaying(self, node_id: NodeId) -> bool:
        sleeper = self._sleepers.get(node_id)
        return sleeper is not None and sleeper.activity is not None and sleeper.activity.is_relaying

    def wake(self, node_id: NodeId, reason: str, *, is_forced: bool = False) -> bool:
        """Wake a node without waiting for it; see `Waker.demand`."""
        sleeper = self._sleepers.get(node_id)
        if sleeper is None or not sleeper.waker.demand(trio.current_time(), reason, is_forced=is_forced):
            return False
        if sleeper.activity is not None and sleeper.activity.is_idle:
            self._forget_link(sleeper)  # asking anew ends its idleness
            self._change_signal.notify()
        elif sleeper.status in ("asleep", "failed"):
            sleeper.status = "waking"
            self._change_signal.notify()
        return True

    def wake_for_request(self, node_id: NodeId, app: str) -> bool:
        return self.wake(node_id, f"a request for {app}")

    async def run(self) -> None:
        """Follow the ledger, gossip and the links until cancelled."""
        wait = self._change_signal.reader()
        self._is_watching = self._is_catching_up = False  # the subtasks of a previous run have ended
        for sleeper in self._sleepers.values():
            sleeper.is_proposing = False
            self._forget_link(sleeper)
        async with trio.open_nursery() as nursery:
            while True:
                await wait(self._step(nursery))

    def _step(self, nursery: trio.Nursery) -> float:
        self._is_current &= self._ledger.leader is not None
        records = self._ledger.state.sleep.nodes
        self._follow_members(records)
        if not self._sleepers:
            return inf
        if not self._is_watching:
            self._is_watching = True
            nursery.start_soon(self._watch_links)
        if self._ledger.leader is not None and not self._is_current and not self._is_catching_up:
            self._is_catching_up = True
            nursery.start_soon(self._catch_up)
        times = [self._wake_relay(records)]
        for node_id, sleeper in self._sleepers.items():
            times.append(self._step_node(nursery, node_id, sleeper, records.get(node_id, NEVER_SLEPT)))
        return min(times)

    def _follow_members(self, records: dict[NodeId, SleepRecord]) -> None:
        """Until the ledger is up to date, the members' labels say which of them may be asleep."""
        labelled = self._peers.paused() - records.keys()
        wanted = set(records) if self._is_current else {*records, *labelled, *self._sleepers}
        for node_id in (self._sleepers.keys() | labelled) - wanted:
            if (sleeper := self._sleepers.pop(node_id, None)) is not None:
                self._forget_link(sleeper)
            self._peers.set_paused(node_id, False)
            self._apps.set_resting(node_id, False)
        for node_id in wanted - self._sleepers.keys():
            self._sleepers[node_id] = Sleeper(node_id, self._limits.sleep_wake_s)

    def _wake_relay(self, records: dict[NodeId, SleepRecord]) -> float:
        """Wake one gateway if a trusted peer is missing. Every node prefers the same one."""
        self._relay_need = self._relay_need or RelayNeed()
        linked, view, members = self._peers.linked(), self._views.view(), self._ledger.state.members
        missing = [
            node_id
            for node_id in self._peers.trusted_members()
            if node_id not in linked and (node_id not in view or view[node_id].state not in NOT_MISSING)
        ]
        has_gateway = bool(linked & self._peers.relay.gateways)
        peer, again_at = self._relay_need.step(trio.current_time(), missing, has_gateway=has_gateway)
        if peer is not None:
            reason = f"a relay to {members[peer].name if peer in members else peer[:8]} is needed"
            order = sorted(self._sleepers, key=lambda each: (records.get(each, NEVER_SLEPT).failures, each))
            any(self.wake(node_id, reason) for node_id in order)
        return again_at

    def _step_node(self, nursery: trio.Nursery, node_id: NodeId, sleeper: Sleeper, record: SleepRecord) -> float:
        self._follow_link(nursery, node_id, sleeper)
        facts = self._facts(node_id, sleeper, record)
        steps = sleeper.waker.step(trio.current_time(), facts)
        was_paused, was_status, sleeper.status = node_id in self._peers.paused(), sleeper.status, steps.status
        if steps.status != was_status and steps.status in LIMIT_OF_STATUS:
            self._reached[LIMIT_OF_STATUS[steps.status]] += 1
        self._apps.set_resting(node_id, steps.hang_up or self.is_resting(node_id))
        self._peers.set_paused(node_id, not steps.dial)
        if steps.dial and was_paused:
            self._peers.connect_soon(node_id)
        if steps.hang_up:
            self._peers.disconnect(node_id, "the peer goes to sleep")
        # Pausing has no effect on a member that the trust store has yet to learn of.
        if steps.status != was_status or was_paused != (node_id in self._peers.paused()):
            self._change_signal.notify()
        entry: Entry | None = None if steps.change is None else for_sleep(steps.change)
        is_failed = record.phase is Phase.FAILED and not facts.is_alive
        if is_failed and facts.is_leader and facts.is_current and node_id not in self._ledger.state.outs:
            entry = MarkOut(node_id, f"it did not wake within {self._limits.sleep_wake_s} s")
        if entry is not None and not sleeper.is_proposing:
            sleeper.is_proposing = True
            nursery.start_soon(self._propose, sleeper, entry)
        return steps.again_at

    def _facts(self, node_id: NodeId, sleeper: Sleeper, record: SleepRecord) -> Facts:
        member, view = self._ledger.state.members.get(node_id), self._views.view().get(node_id)
        is_idle = sleeper.activity is not None and sleeper.activity.is_idle
        is_leader = self._ledger.is_leader
        is_watched = is_leader and record.phase is Phase.ASLEEP
        return Facts(
            record=record,
            wall_ms=wall_ms(),
            is_current=self._is_current,
            is_leader=is_leader,
            is_new=member is None or not member.seen_alive,
            is_linked=sleeper.link_at is not None,
            is_alive=view is not None and view.state is MemberState.ALIVE,
            activity=sleeper.activity,
            last=self._apps.last_report(node_id) if is_idle else None,
            has_new_orders=is_watched and self._apps.has_other_orders(node_id, record.last.orders),
        )

    def _follow_link(self, nursery: trio.Nursery, node_id: NodeId, sleeper: Sleeper) -> None:
        link_at = self._peers.linked_since(node_id)
        if link_at != sleeper.link_at:
            self._forget_link(sleeper)
            sleeper.link_at = link_at
            if link_at is not None:
                sleeper.asking = trio.CancelScope()
                nursery.start_soon(self._ask, node_id, sleeper, sleeper.asking)

    def _forget_link(self, sleeper: Sleeper) -> None:
        sleeper.asking.cancel()
        sleeper.activity = sleeper.link_at = None

    async def _ask(self, node_id: NodeId, sleeper: Sleeper, scope: trio.CancelScope) -> None:
        """Follow the node's activity on one link."""
        with scope:
            while True:
                await trio.sleep_until(sleeper.pace.take(trio.current_time()))
                request = AwaitActivity(self._limits.sleep_idle_s, sleeper.activity)
                deadline = trio.current_time() + HOLD_S + ANSWER_S
                try:
                    answer = await self._peers.call(node_id, AWAIT_ACTIVITY, request, deadline=deadline)
                except FreecloudError:
                    await trio.sleep(ANSWER_S)  # a node that does not answer stays awake
                    continue
                if answer != sleeper.activity and not scope.cancel_called:
                    sleeper.activity = answer
                    self._change_signal.notify()

    async def _watch_links(self) -> None:
        with self._peers.watch_links() as events:
            async for _ in events:
                self._change_signal.notify()

    async def _catch_up(self) -> None:
        with suppress(FreecloudError):  # `status` reports the missing quorum, and the next step tries again
            await self._ledger.read_barrier(deadline=trio.current_time() + PROPOSE_S)
            self._is_current = True
        await trio.sleep(0 if self._is_current else RETRY_S)
        self._is_catching_up = False
        self._change_signal.notify()

    async def _propose(self, sleeper: Sleeper, entry: Entry) -> None:
        try:
            await self._ledger.propose(entry, deadline=trio.current_time() + PROPOSE_S)
        except FreecloudError as error:
            self._note("duty.refused", f"cannot record the sleep of a hosted node: {error}")
            await trio.sleep(PROPOSE_S)
        await trio.sleep(RETRY_S / 4)
        sleeper.is_proposing = False
        self._change_signal.notify()
