"""The entry point to the managed PostgreSQL server. It loads the rest when the mesh first has a server."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

import trio

from daemon.apps.packages.channel import Channel
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.postgres.messages import (
    AWAIT_STALL,
    CREATE,
    DUMP_TUNNEL,
    GET_REPORT,
    INSPECT,
    REPLICATION_TUNNEL,
    SESSION_TUNNEL,
    SIDE_LINK_TUNNEL,
    Create,
    GetReport,
    Inspect,
    Inspection,
    Stall,
    no_server,
)
from daemon.sql.app_databases import AppDatabases
from daemon.sql.instances import Instances
from mesh.names import Role
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from scheduler.agent.runner import Runner
from scheduler.postgres.model import Report
from storage.objects.service import Files

if TYPE_CHECKING:
    from daemon.postgres.node import PostgresNode
    from scheduler.postgres.health import Health


class PostgresService:
    """Registers the RPC handlers, and creates the `PostgresNode` at first use."""

    def __init__(self, core: NodeCore, runner: Runner, files: Files, channel: Channel, server: RpcServer) -> None:
        self._core, self._runner, self._files, self._channel = core, runner, files, channel
        self._loaded: PostgresNode | None = None
        server.register(GET_REPORT, self._serve_report)
        server.register(AWAIT_STALL, self._serve_stall)
        server.register(CREATE, self._serve_create)
        server.register(INSPECT, self._serve_inspection)
        server.register_tunnel(SESSION_TUNNEL, Role.TRUSTED, self._serve_session)
        server.register_tunnel(SIDE_LINK_TUNNEL, Role.TRUSTED, self._serve_side_link)
        server.register_tunnel(REPLICATION_TUNNEL, Role.TRUSTED, self._serve_replication)
        server.register_tunnel(DUMP_TUNNEL, Role.TRUSTED, self._serve_dump)

    @property
    def node(self) -> PostgresNode:
        if self._loaded is None:
            from daemon.postgres.node import PostgresNode

            self._loaded = PostgresNode(self._core, self._runner, self._files, self._channel)
        return self._loaded

    def existing(self) -> PostgresNode:
        """Return the node, or raise MissingError without loading it if the mesh has no server."""
        if self._core.ledger.state.postgres.server is None:
            raise no_server()
        return self.node

    async def current(self) -> PostgresNode:
        """Like `existing`, after catching up with the leader. It needs a quorum."""
        await self._core.ledger.read_barrier(deadline=change_deadline(self._core))
        return self.existing()

    def health(self) -> Health | None:
        """Return the server's state as of a few seconds ago, or None if there is no server or nothing is known yet."""
        return None if self._loaded is None else self._loaded.watch.latest()

    def unfit(self) -> str:
        """Say why this node cannot create a server, without loading the rest. Return "" if it can."""
        from daemon.postgres.programs import Programs

        if self._core.ledger.state.members[self._core.identity.node_id].is_part_time:
            return ""  # it asks an always-on node
        return Programs(self._core.home.postgres, self._runner, self._channel, self._core.events.add).unfit()

    async def run(self) -> None:
        """Wait until the mesh has a server or its remains, and then do this node's share until cancelled."""
        wait, state = self._core.change_signal.reader(), self._core.ledger.state.postgres
        moves = self._core.ledger.state.moves
        while not (self._loaded or state.server or state.retired or state.dead_archives or moves.by_app):
            await wait(inf)
        await self.node.run()

    async def repair(self, instances: Instances, app_databases: AppDatabases) -> None:
        """Wait until the mesh has a server, and then tidy up after restores, recoveries and moves until cancelled."""
        wait = self._core.change_signal.reader()
        while self._core.ledger.state.postgres.server is None:
            await wait(inf)
        from daemon.postgres.old_schemas import keep_renaming
        from daemon.postgres.restore_repair import keep_repairing

        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_renaming, self._core, instances, app_databases)
            await keep_repairing(self.node, instances)

    async def hand_over(self) -> None:
        """Move the primary off this node, which is about to stop, if other nodes can take over."""
        if self._loaded is not None:
            await self._loaded.hand_over()

    async def stop(self) -> None:
        """Shut this node's member down, because the node stops."""
        if self._loaded is not None:
            await self._loaded.stop()

    async def _serve_report(self, caller: Caller, request: GetReport) -> Report:
        return self.node.report()

    async def _serve_stall(self, caller: Caller, known: Stall) -> Stall:
        return await self.existing().router.await_own_stall(known)

    async def _serve_create(self, caller: Caller, request: Create) -> Report:
        await self.node.ensure_server(request.major, may_forward=False)
        return self.node.report()

    async def _serve_inspection(self, caller: Caller, request: Inspect) -> Inspection:
        from daemon.postgres.inspection import inspect_here

        return await inspect_here(self.node.context, request)

    async def _serve_session(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        await self.node.router.serve_tunnel(header, tunnel)

    async def _serve_side_link(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        await self.node.router.serve_side_link(caller.node_id, header, tunnel)

    async def _serve_dump(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        from daemon.postgres.dumps import serve

        await serve(self.node, header, tunnel)

    async def _serve_replication(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        await self.node.serve_replication(caller.node_id, header, tunnel)
