"""The routes follow the ledger, gossip and this node's own runner."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from math import inf
from types import SimpleNamespace
from typing import Any

import trio
import trio.testing

from consensus.ledger.records import Assignment
from gossip.members import MemberState
from gossip.record import ReplicaHealth, ReplicaReport
from gossip.view import MemberView
from mesh.names import NodeId
from scheduler.ingress.route_watcher import RESTART_HOLD_S, RouteWatcher
from scheduler.ingress.routes import RouteTable
from scheduler.manifest.manifest import AppKind, Manifest, Network, encode_manifest
from tests.unit.ingress.test_routes import APPS

ME, OTHER = NodeId("me"), NodeId("other")


class World:
    """A ledger and a gossip that a test can change."""

    def __init__(self) -> None:
        self.state = SimpleNamespace(apps=dict(APPS), assignments={}, releases={})
        self.members: dict[NodeId, MemberView] = {}
        self.own: tuple[ReplicaReport, ...] = ()
        self._send, self._receive = trio.open_memory_channel[Any](8)

    def assign(self, replica: str, node: NodeId) -> None:
        self.state.assignments[replica] = Assignment(replica, "web", 1, node, 5, 0, "")

    def see(self, node: NodeId, state: MemberState, *replicas: str) -> None:
        record: Any = SimpleNamespace(replicas=tuple(map(healthy, replicas)))
        self.members[node] = MemberView(node, state, 1, 0.0, record, -inf, "")

    def view(self) -> dict[NodeId, MemberView]:
        return self.members

    def tell(self) -> None:
        self._send.send_nowait("something changed")

    @asynccontextmanager
    async def watch_ledger(self) -> AsyncIterator[Any]:
        yield self._receive

    @contextmanager
    def watch(self) -> Iterator[Any]:
        yield self._receive.clone()


def healthy(replica: str) -> ReplicaReport:
    return ReplicaReport(replica, "web", 1, 5, ReplicaHealth.HEALTHY, 80, 0, "")


async def test_the_table_is_derived_again_whenever_something_is_told() -> None:
    world = World()
    tables: list[RouteTable] = []
    ledger: Any = SimpleNamespace(state=world.state, watch=world.watch_ledger)
    follower = RouteWatcher(ME, ledger, world, lambda: world.own, tables.append)

    def ready() -> list[str]:
        return [target.replica_id for target in tables[-1].apps["web"].ready]

    async with trio.open_nursery() as nursery:
        await nursery.start(follower.run)
        assert ready() == []

        world.assign("web-1", OTHER)
        world.see(OTHER, MemberState.ALIVE, "web-1")
        world.tell()
        await trio.testing.wait_all_tasks_blocked()
        assert ready() == ["web-1"]

        world.assign("web-2", ME)
        world.own = (healthy("web-2"),)
        follower.wake()
        await trio.testing.wait_all_tasks_blocked()
        assert ready() == ["web-1", "web-2"]

        world.see(OTHER, MemberState.DOWN, "web-1")
        world.tell()
        await trio.testing.wait_all_tasks_blocked()
        assert ready() == ["web-2"]
        nursery.cancel_scope.cancel()


def test_the_route_remembers_a_restart_after_the_node_is_alive_again() -> None:
    world = World()
    world.assign("web-1", OTHER)
    ledger: Any = SimpleNamespace(state=world.state)
    watcher = RouteWatcher(ME, ledger, world, tuple, lambda table: None)
    seen = []
    for state in (MemberState.DOWN, MemberState.AWAY, MemberState.ALIVE):
        world.see(OTHER, state, "web-1")
        seen.append(watcher.table().apps["web"].restart_until)
    assert seen == [-inf, RESTART_HOLD_S, RESTART_HOLD_S]


def test_a_service_has_an_endpoint_and_no_http_route_even_if_it_is_public() -> None:
    world = World()
    manifest = Manifest("web", "serve", kind=AppKind.SERVICE, public=True, network=Network(6379))
    world.state.releases["web", 1] = SimpleNamespace(manifest=encode_manifest(manifest))
    world.assign("web-1", OTHER)
    world.see(OTHER, MemberState.ALIVE, "web-1")
    ledger: Any = SimpleNamespace(state=world.state)
    table = RouteWatcher(ME, ledger, world, tuple, lambda table: None).table()
    assert "web" not in {*table.apps, *table.public}
    assert (table.endpoints["web"].ports, len(table.endpoints["web"].route.ready)) == ((6379,), 1)
