"""Rebuilds the ingress route table whenever the cluster state or gossip changes."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import replace
from functools import partial
from typing import Any, Protocol

import trio

from consensus.ledger.features.runs import Runs
from consensus.ledger.records import App
from gossip.members import MemberState
from gossip.record import ReplicaReport
from gossip.view import MemberView
from mesh.faults import Isolation
from mesh.names import NodeId
from scheduler.ingress.guarded_apps import AppState, guards_in_force
from scheduler.ingress.guards import RouteGuard, password_digest
from scheduler.ingress.routes import Endpoint, ReportedReplicas, RouteTable, Scaling, build_routes
from scheduler.manifest.manifest import AppKind, Guard, Http, Manifest, decode_manifest

SERVING = frozenset((MemberState.ALIVE, MemberState.SUSPECT))
"""States in which a node's replicas may be asked; one that is down, left or away is not."""

RESTART_HOLD_S = 10.0
"""After a node announces a restart, requests that no other replica can serve wait for it for this long."""


class RoutingState(AppState, Protocol):
    """The part of the cluster state that routes are built from: apps, assignments, releases and stops."""

    @property
    def runs(self) -> Runs: ...


class WatchedLedger(Protocol):
    """The interface for reading and watching the Raft cluster state, to keep the proxy's routes current."""

    @property
    def state(self) -> RoutingState: ...
    def watch(self) -> AbstractAsyncContextManager[trio.MemoryReceiveChannel[Any]]: ...


class WatchedGossip(Protocol):
    """The interface for reading and watching the gossip membership, to keep the proxy's routes current."""

    def view(self) -> Mapping[NodeId, MemberView]: ...
    def watch(self) -> AbstractContextManager[trio.MemoryReceiveChannel[Any]]: ...


class RouteWatcher:
    """Watches the cluster state and gossip, and publishes a new route table after each change.

    Args:
        own_reports: Returns the status of the local replicas, which is fresher than their status in gossip.
        publish: Called with each new table.
        sleepers: Returns the nodes that sleep while they are idle.
        read_password: Returns the value of a secret, or b"" if it cannot be read.
    """

    def __init__(
        self,
        node_id: NodeId,
        ledger: WatchedLedger,
        gossip: WatchedGossip,
        own_reports: Callable[[], tuple[ReplicaReport, ...]],
        publish: Callable[[RouteTable], None],
        sleepers: Callable[[], Container[NodeId]] = tuple,
        read_password: Callable[[str], bytes] = lambda _: b"",
    ) -> None:
        self._read_password = read_password
        self._sleepers = sleepers
        self._node_id = node_id
        self._ledger = ledger
        self._gossip = gossip
        self._own_reports = own_reports
        self._publish = publish
        self._restarts: dict[NodeId, float] = {}
        self._woken = trio.Event()

    def wake(self) -> None:
        """Look again: the runner calls this when a replica of this node changed."""
        self._woken.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Follow until cancelled; started when the first table has been handed on."""
        async with trio.open_nursery() as nursery, self._ledger.watch() as entries:
            with self._gossip.watch() as events:
                nursery.start_soon(self._listen, entries)
                nursery.start_soon(self._listen, events)
                self._update()
                task_status.started()
                while True:
                    await self._woken.wait()
                    self._woken = trio.Event()
                    self._update()

    def _update(self) -> None:
        with Isolation("updating the routes"):  # the previous table stays until the next change
            self._publish(self.table())

    def table(self) -> RouteTable:
        """The table of this moment."""
        members = self._gossip.view()
        self._note_restarts(members)
        nodes = {
            node_id: ReportedReplicas(member.record.replicas, member.state is MemberState.SUSPECT)
            for node_id, member in members.items()
            if member.record is not None and member.state in SERVING
        }
        nodes[self._node_id] = ReportedReplicas(self._own_reports(), suspected=False)
        state = self._ledger.state
        used = {(app.name, app.current) for app in state.apps.values()}
        used.update((assignment.app, assignment.release) for assignment in state.assignments.values())
        releases = state.releases
        manifests = {key: decode_manifest(releases[key].manifest) for key in used if key in releases}
        workers = {key for key, manifest in manifests.items() if manifest.kind is AppKind.WORKER}
        services = {key for key, manifest in manifests.items() if manifest.kind is AppKind.SERVICE}
        public = {key for key, manifest in manifests.items() if manifest.public} - workers - services
        scaling = {
            name: Scaling(app.replicas, manifest.autoscale.max)
            for name, app in state.apps.items()
            if (manifest := manifests.get((name, app.current))) and manifest.autoscale
            if manifest.kind is not AppKind.WORKER
            if not state.runs.is_stopped(name)  # a request neither waits for it nor wakes it
        }
        http = {
            name: manifest.ingress_http
            for name, app in state.apps.items()
            if (manifest := manifests.get((name, app.current))) and manifest.ingress_http != Http()
        }
        guards = {name: self._route_guard(guard) for name, guard in guards_in_force(state).items()}
        build = partial(build_routes, assignments=state.assignments, nodes=nodes, sleepers=self._sleepers())
        build = partial(build, restarts=self._restarts)
        with_url = {name: app for name, app in state.apps.items() if (name, app.current) not in services}
        table = build(with_url, workers=workers | services, public=public, scaling=scaling, http=http, guards=guards)
        with_port = build(state.apps, workers=workers, scaling=scaling) if services else table
        return replace(table, endpoints=_endpoints(with_port, state.apps, manifests))

    def _note_restarts(self, members: Mapping[NodeId, MemberView]) -> None:
        """Keep a restart's time after the node is alive again, because a daemon gossips before it serves its apps."""
        self._restarts = {node_id: until for node_id, until in self._restarts.items() if node_id in members}
        for node_id, member in members.items():
            if member.state is MemberState.AWAY and node_id != self._node_id:
                self._restarts[node_id] = member.since + RESTART_HOLD_S

    def _route_guard(self, guard: Guard) -> RouteGuard:
        digest = password_digest(self._read_password(guard.password)) if guard.password else b""
        return RouteGuard(guard.allow, bool(guard.password), digest)

    async def _listen(self, channel: trio.MemoryReceiveChannel[Any]) -> None:
        """Every message means the same, look again; many at once are looked at once."""
        async for _ in channel:
            self._woken.set()


def _endpoints(
    table: RouteTable, apps: Mapping[str, App], manifests: Mapping[tuple[str, int], Manifest]
) -> dict[str, Endpoint]:
    ports: dict[str, set[int]] = {}
    for (name, _), manifest in manifests.items():
        if manifest.kind is not AppKind.WORKER:
            ports.setdefault(name, set()).add(manifest.network.port)
    found = {}
    for name, route in table.apps.items():
        if (current := manifests.get((name, apps[name].current))) and not route.is_worker:
            port = current.network.port
            is_metered = route.scaling is not None and bool(current.autoscale and current.autoscale.requests)
            is_service = current.kind is AppKind.SERVICE
            known = (port, *sorted(ports[name] - {port}))
            found[name] = Endpoint(route, known, is_service, is_metered, current.container is not None)
    return found
