"""The entry point to the managed PostgreSQL server. It loads the rest when the mesh first has a server."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from scheduler.postgres.model import MESSAGES, Report

if TYPE_CHECKING:
    from daemon.apps.packages.channel import Channel
    from daemon.cluster.core import NodeCore
    from daemon.postgres.node import PostgresNode
    from mesh.rpc.server import Caller, RpcServer
    from mesh.rpc.tunnel import Tunnel
    from scheduler.agent.runner import Runner
    from storage.objects.service import Files

SESSION_TUNNEL, REPLICATION_TUNNEL = "postgres-session", "postgres-replication"


@MESSAGES.message("postgres.get-report")
@dataclass(frozen=True, slots=True)
class GetReport:
    """Asks a node for the state of its member."""


GET_REPORT = Method("postgres.get-report", GetReport, Report, MESSAGES, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


class PostgresService:
    """Registers the RPC handlers, and creates the `PostgresNode` at first use."""

    def __init__(self, core: NodeCore, runner: Runner, files: Files, channel: Channel, server: RpcServer) -> None:
        self._core, self._runner, self._files, self._channel = core, runner, files, channel
        self._loaded: PostgresNode | None = None
        server.register(GET_REPORT, self._serve_report)
        server.register_tunnel(SESSION_TUNNEL, Role.TRUSTED, self._serve_session)
        server.register_tunnel(REPLICATION_TUNNEL, Role.TRUSTED, self._serve_replication)

    @property
    def node(self) -> PostgresNode:
        if self._loaded is None:
            from daemon.postgres.node import PostgresNode

            self._loaded = PostgresNode(self._core, self._runner, self._files, self._channel)
        return self._loaded

    async def run(self) -> None:
        """Wait until the mesh has a server or its remains, and then do this node's share until cancelled."""
        wait, state = self._core.pulse.reader(), self._core.ledger.state.postgres
        while not (self._loaded or state.server or state.retired or state.dead_archives):
            await wait(inf)
        await self.node.run()

    async def stop(self) -> None:
        """Shut this node's member down, because the node stops."""
        if self._loaded is not None:
            await self._loaded.stop()

    async def _serve_report(self, caller: Caller, request: GetReport) -> Report:
        return self.node.report()

    async def _serve_session(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        await self.node.router.serve_tunnel(header, tunnel)

    async def _serve_replication(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        await self.node.serve_replication(caller.node_id, header, tunnel)
