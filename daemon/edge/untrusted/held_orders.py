"""Holds the app assignments and secrets (orders) that an untrusted node was sent, for its app runner to read."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from math import inf

import trio
from blake3 import blake3

from consensus.ledger.records import Assignment
from daemon.edge.untrusted.orders import FETCH_ORDERS, ORDERS, ORDERS_BYTES_MAX, Orders, OrdersVersion
from mesh.errors import MissingError, ProtocolError, UnavailableError
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller
from scheduler.agent.restart_delay import RetryFacts
from scheduler.manifest.manifest import AppKind
from scheduler.runtimes.messages import ReplicaPlan

FIRST_ORDERS_S = 10.0
"""After a daemon restart, a replica that needs its secrets waits this long for orders before that start fails."""

STOP_MARGIN_S = 3.0
"""The time, beyond its grace period, in which a replica on another node learns of its end and stops."""


class HeldOrders:
    """An untrusted node's newest app assignments and secrets from any trusted node. Implements `AssignmentSource`.

    Args:
        running_apps: Returns the apps that have replicas here.
        on_change: Called when the orders have changed.
    """

    def __init__(self, me: NodeId, *, running_apps: Callable[[], set[str]], on_change: Callable[[], None]) -> None:
        self.orders: Orders | None = None
        self.version = OrdersVersion()
        self.plans: dict[str, ReplicaPlan] = {}
        """The replicas to run, by id."""
        self.declined: tuple[ReplicaPlan, ...] = ()
        """Replicas of further apps on a node without a sandbox."""
        self.one_app = False
        """Whether this node has no sandbox, and so runs only the app that was assigned first."""
        self.is_from_link = False
        """Whether a trusted node has sent orders since this start."""
        self._saved = OrdersVersion()  # of the orders from a bucket
        self._me = me
        self._running_apps = running_apps
        self._on_change = on_change
        self._applied = 0
        self._start_times: dict[str, float] = {}  # by replica, when its predecessor on another node will have ended
        self._arrived = trio.Event()
        self._taking = trio.Lock()
        self._wake, self._woken = trio.open_memory_channel[None](1)

    async def take_offer(self, peers: Peers, caller: Caller, offered: OrdersVersion) -> OrdersVersion:
        """Fetch the offered orders if they are newer and different. Return the version held afterwards."""
        async with self._taking:
            if offered.is_newer_than(self.version):
                is_same = self.orders is not None and offered.digest == self.version.digest
                self.accept(offered, self.orders if self.orders and is_same else await _fetch(peers, caller, offered))
        return self.version

    def accept(self, version: OrdersVersion, orders: Orders) -> None:
        """Follow these orders, unless newer ones are held."""
        if not version.is_newer_than(self.version):
            return
        self.is_from_link = True
        self._follow(version, version.index, orders)

    def accept_saved(self, version: OrdersVersion, orders: Orders) -> bool:
        """Follow orders from a bucket, unless a link has delivered any. Return whether they are followed.

        They are held without their position in the log, so that any offer on a link counts as newer.
        """
        if self.is_from_link or not version.is_newer_than(self._saved):
            return False
        self._saved = version
        self._follow(OrdersVersion(digest=version.digest), version.index, orders)
        return True

    def _follow(self, version: OrdersVersion, index: int, orders: Orders) -> None:
        self.orders, self.version = orders, version
        self._applied = max(self._applied, index)  # a recovery can set the index back
        first = min(orders.replicas, key=lambda plan: plan.assignment_index, default=None)
        self.declined = tuple(plan for plan in orders.replicas if self.one_app and first and plan.app != first.app)
        plans = {plan.replica_id: plan for plan in orders.replicas if plan not in self.declined}
        self._note_handovers(plans)
        self.plans = plans
        self._arrived.set()
        with suppress(trio.WouldBlock):  # the runner is about to look anyway
            self._wake.send_nowait(None)
        self._on_change()

    def _note_handovers(self, plans: Mapping[str, ReplicaPlan]) -> None:
        """Allow for the stop of each predecessor that was just unassigned elsewhere. This node cannot see its end."""
        self._start_times = {each: at for each, at in self._start_times.items() if each in plans}
        for replica_id, plan in plans.items():
            before = self.plans.get(replica_id)
            if before is not None and before.replaces and not plan.replaces and before.replaces not in self.plans:
                self._start_times[replica_id] = trio.current_time() + plan.stop.grace_s + STOP_MARGIN_S

    def forget_secrets(self) -> None:
        """Drop the orders of a node that has been removed from the mesh."""
        self.orders, self.plans, self.declined = None, {}, ()
        self.is_from_link = True  # so that a bucket cannot bring them back

    async def secrets(self, names: tuple[str, ...]) -> dict[str, str]:
        """Return the values of secrets that the orders carry."""
        with trio.move_on_after(FIRST_ORDERS_S):
            await self._arrived.wait()
        if self.orders is None:
            raise UnavailableError("waiting for a trusted node to send the app's secrets")
        values = dict(self.orders.secrets)
        for name in names:
            if name not in values:
                raise MissingError(f"the secret {name} is not set", hint=f"set it with `freecloud secrets set {name}`")
        return {name: values[name].decode() for name in names}

    # --- for the runner ---------------------------------------------------------------------------------------

    @asynccontextmanager
    async def watch(self) -> AsyncIterator[trio.MemoryReceiveChannel[None]]:
        yield self._woken

    def applied(self) -> int:
        return self._applied

    def assigned(self, running: Callable[[str], ReplicaPlan | None]) -> Mapping[str, Assignment]:
        return {
            replica_id: Assignment(replica_id, plan.app, plan.release, self._me, plan.assignment_index, 0, "")
            for replica_id, plan in self.plans.items()
        }

    def plan_for(self, assignment: Assignment) -> ReplicaPlan:
        return self.plans[assignment.replica_id]

    def retry_facts(self, plan: ReplicaPlan) -> RetryFacts:
        orders = self.orders or Orders()
        secrets = tuple(value for name, value in orders.secrets if name in plan.secrets)
        return RetryFacts(plan.app in orders.failed, hash(secrets))

    def has_predecessor(self, plan: ReplicaPlan) -> bool:
        if not plan.worker and plan.listening.found_kind != AppKind.WORKER.value:
            return False  # other apps are replaced in place, and the runner sees that replica
        ordered = self.plans.get(plan.replica_id)
        if ordered is None or ordered.replaces:
            return True
        return trio.current_time() < self._start_times.get(plan.replica_id, -inf)

    def apps(self) -> Collection[str]:
        return self._running_apps() | {plan.app for plan in self.plans.values()}


async def _fetch(peers: Peers, caller: Caller, version: OrdersVersion) -> Orders:
    encoded = bytearray()
    async with peers.stream(caller.node_id, FETCH_ORDERS, version, deadline=caller.deadline) as pieces:
        async for piece in pieces:
            encoded += piece.content
            if len(encoded) > ORDERS_BYTES_MAX:
                break
    if blake3(encoded).digest() != version.digest:
        raise ProtocolError("the orders do not match their digest")
    return ORDERS.decode(encoded, Orders)
