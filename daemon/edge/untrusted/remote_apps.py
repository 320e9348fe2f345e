"""Manages apps on untrusted nodes from a trusted one: polls their status, and serves assignments and app sources."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial

import trio

from consensus.ledger.features.sleep import NEVER_SLEPT, LastReport
from consensus.ledger.ledger import Ledger
from daemon.base.changes import ChangeSignal
from daemon.cluster.views import MemberViews
from daemon.edge.untrusted.following import Follower
from daemon.edge.untrusted.order_contents import permitted_replicas
from daemon.edge.untrusted.order_sender import OrderSender
from daemon.edge.untrusted.orders import FETCH_BUNDLE, FETCH_ORDERS, PIECE_BYTES, OrdersPiece, OrdersVersion
from daemon.edge.untrusted.reports import AWAIT_REPORT, REPORTS, AwaitReport, Report, record_of
from daemon.secrets.sealed_secrets import SealedSecrets
from gossip.members import MemberState
from gossip.record import ReplicaHealth
from gossip.view import MemberView
from mesh.errors import ExhaustedError, FreecloudError, RefusedError, UnavailableError
from mesh.faults import Isolation
from mesh.names import NodeId
from mesh.peers.peers import LinkOpened, LinksLagged, Peers
from mesh.rpc.server import Caller, RpcServer
from scheduler.bundles.transfer import BundleExchange, BundlePiece, FetchBundle

FORWARDERS_MAX = 3
"""Asked in each attempt to get the reports of a node without a link."""

FETCHES_MAX = 2
"""At once for one untrusted node. They do not take the places of trusted nodes' fetches."""

FETCH_S = 300.0


class RemoteApps:
    """Polls each untrusted member that can run apps, sends it its assignments, and records its reported status.

    Args:
        note: Records an event, as (kind, text).
    """

    def __init__(
        self,
        ledger: Ledger,
        peers: Peers,
        server: RpcServer,
        views: MemberViews,
        bundles: BundleExchange,
        secrets: SealedSecrets,
        change_signal: ChangeSignal,
        note: Callable[[str, str], None],
    ) -> None:
        self._ledger = ledger
        self._peers = peers
        self._views = views
        self._bundles = bundles
        self._decrypt = secrets.plain
        self._change_signal = change_signal
        self._note = note
        self._followers: dict[NodeId, Follower] = {}
        self._senders: dict[NodeId, OrderSender] = {}
        self._resting: set[NodeId] = set()
        self._fetches: Counter[NodeId] = Counter()
        server.register(AWAIT_REPORT, self._forward_report)
        server.register(FETCH_ORDERS, self._serve_orders)
        server.register(FETCH_BUNDLE, self._serve_bundle)

    async def run(self) -> None:
        """Follow the ledger until cancelled."""
        async with trio.open_nursery() as nursery, self._ledger.watch() as changes:
            nursery.start_soon(self._views.run)
            nursery.start_soon(self._watch_links)
            while True:
                self._follow_members(nursery)
                for node_id, follower in self._followers.items():
                    follower.ledger_changed()
                    self._publish(node_id)
                await changes.receive()

    def set_resting(self, node_id: NodeId, is_resting: bool) -> None:
        """Say whether a node is asleep or waking. Such a node is away, and not down, while it sends no reports."""
        if is_resting != (node_id in self._resting):
            self._resting ^= {node_id}
            self._publish(node_id)

    def has_other_orders(self, node_id: NodeId, digest: bytes) -> bool:
        """Return whether the node's current orders are known to have another digest."""
        try:
            return node_id in self._senders and self._senders[node_id].digest() != digest
        except FreecloudError:
            return False  # they could not be sent either, which `Follower` reports

    def last_report(self, node_id: NodeId) -> LastReport | None:
        """Return what the ledger keeps of a node that falls asleep now, or None if it lacks its current orders."""
        follower, state = self._followers.get(node_id), self._ledger.state
        report = follower.report if follower is not None and follower.source == node_id else None
        if report is None or self.has_other_orders(node_id, report.orders.digest):
            return None
        replicas = record_of(report, state.members[node_id], state.assignments).replicas
        healthy = tuple(each.assignment_index for each in replicas if each.health is ReplicaHealth.HEALTHY)
        return LastReport(report.orders.digest, REPORTS.encode(replace(report, replicas=())), healthy)

    def _capacity(self, node_id: NodeId) -> Report | None:
        """Return the report that a node fell asleep with."""
        encoded = self._ledger.state.sleep.records.get(node_id, NEVER_SLEPT).last.capacity
        with suppress(FreecloudError):  # a newer version wrote it; the node reports again when it wakes
            return REPORTS.decode(encoded, Report) if encoded else None
        return None

    def _follow_members(self, nursery: trio.Nursery) -> None:
        state = self._ledger.state
        wanted = {node_id for node_id, member in state.active_members().items() if not member.trusted}
        for node_id in self._followers.keys() - wanted:
            self._followers.pop(node_id).stop()
            del self._senders[node_id]
            self._views.forget(node_id)
        for node_id in wanted - self._followers.keys():
            self._senders[node_id] = OrderSender(node_id, self._ledger, self._peers, self._decrypt)
            self._followers[node_id] = Follower(
                node_id,
                self._peers,
                self._senders[node_id],
                forwarders=self._forwarders,
                level=self._mesh_level,
                on_change=partial(self._publish, node_id),
                warn=partial(self._warn, node_id),
            )
            nursery.start_soon(self._followers[node_id].run)

    def _mesh_level(self) -> int:
        """Return the feature level that reports must keep to, so that every trusted node can read them."""
        mesh = self._ledger.state.mesh
        return 0 if mesh is None else mesh.feature_level

    async def _watch_links(self) -> None:
        with self._peers.watch_links() as events:
            async for event in events:
                if isinstance(event, LinksLagged):
                    for follower in self._followers.values():
                        follower.link_opened()
                elif isinstance(event, LinkOpened) and event.node_id in self._followers:
                    self._followers[event.node_id].link_opened()

    def _forwarders(self) -> list[NodeId]:
        members = self._ledger.state.members
        trusted = [node_id for node_id in self._peers.linked() if node_id in members and members[node_id].trusted]
        trusted = self._peers.prefer_always_on(trusted)
        return random.sample(trusted, min(FORWARDERS_MAX, len(trusted)))

    def _publish(self, node_id: NodeId) -> None:
        with Isolation(f"reading the reports of untrusted node {node_id}"):
            self._set_view(node_id)

    def _set_view(self, node_id: NodeId) -> None:
        state = self._ledger.state
        follower, member = self._followers.get(node_id), state.members.get(node_id)
        if follower is None or member is None:
            return
        liveness, report = follower.liveness, follower.report
        shown = liveness.state
        if node_id in self._resting and shown is not MemberState.ALIVE:
            shown, report = MemberState.AWAY, replace(report, replicas=()) if report else self._capacity(node_id)
        view = MemberView(
            node_id,
            shown,
            incarnation=0,
            since=liveness.since,
            record=None if report is None else record_of(report, member, state.assignments),
            record_heard_at=follower.heard_at,
            address="",
            heard_at=follower.heard_at,
            is_indirect=liveness.state is MemberState.ALIVE and follower.source != node_id,
        )
        if self._views.set_untrusted(view):
            self._change_signal.notify()

    def _warn(self, node_id: NodeId, text: str) -> None:
        member = self._ledger.state.members.get(node_id)
        self._note("node.untrusted", f"{member.name if member else node_id}: {text}")

    # --- requests ---------------------------------------------------------------------------------------------

    async def _forward_report(self, caller: Caller, request: AwaitReport) -> Report:
        follower = self._followers.get(request.node_id)
        if follower is None:
            raise UnavailableError("this node does not follow that node's reports")
        return await follower.next_report(request.after)

    async def _serve_orders(self, caller: Caller, version: OrdersVersion) -> AsyncIterator[OrdersPiece]:
        sender = self._senders.get(caller.node_id)
        if sender is None:
            raise RefusedError("this node has no orders for the caller", code="orders.stale")
        encoded = sender.take(version)
        for at in range(0, len(encoded), PIECE_BYTES):
            yield OrdersPiece(encoded[at : at + PIECE_BYTES])

    async def _serve_bundle(self, caller: Caller, request: FetchBundle) -> AsyncIterator[BundlePiece]:
        """Send a source, which is first fetched from its holders: the caller may have a link to this node only."""
        state, node_id = self._ledger.state, caller.node_id
        own = {state.releases[each.app, each.release].bundle for each, _ in permitted_replicas(state, node_id)}
        if request.bundle not in own:
            raise RefusedError("no replica of this source is assigned to the node", code="member.untrusted")
        if self._fetches[node_id] >= FETCHES_MAX:
            raise ExhaustedError(f"an untrusted node may fetch {FETCHES_MAX} sources at once")
        self._fetches[node_id] += 1
        try:
            deadline = min(caller.deadline, trio.current_time() + FETCH_S)
            async with aclosing(self._bundles.read(request.bundle, deadline=deadline)) as pieces:
                async for piece in pieces:
                    yield BundlePiece(piece)
        finally:
            self._fetches -= Counter([node_id])
