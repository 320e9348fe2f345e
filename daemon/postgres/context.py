"""The node's components that the managed PostgreSQL server needs, with shortcuts to the cluster state."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import trio

from consensus.ledger.features.postgres_records import PostgresChange, Server, for_postgres
from consensus.timing import TIMINGS
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.postgres.messages import GET_REPORT, GetReport, no_server
from daemon.postgres.programs import Programs
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.postgres.model import Report
from storage.objects.service import Files

LEDGER_S = 15.0
REPORT_S = 2.0

STATUS_HINT = "see `freecloud db postgres status`"


@dataclass(frozen=True, slots=True)
class PostgresContext:
    core: NodeCore
    programs: Programs
    files: Files
    secrets: SealedSecrets

    @property
    def me(self) -> NodeId:
        return self.core.identity.node_id

    @property
    def server(self) -> Server | None:
        return self.core.ledger.state.postgres.server

    @property
    def patience(self) -> float:
        """The factor by which this node's `timing` setting lengthens timeouts."""
        return TIMINGS[self.core.config.network.timing].raft_factor

    def require_server(self) -> Server:
        if (server := self.server) is None:
            raise no_server()
        return server

    async def read_barrier(self) -> None:
        await self.core.ledger.read_barrier(deadline=deadline_in(LEDGER_S))

    async def propose(self, change: PostgresChange) -> None:
        """Commit a change, and wait until this node has applied it."""
        deadline = deadline_in(LEDGER_S)
        committed = await self.core.ledger.propose(for_postgres(change), deadline=deadline)
        await self.core.ledger.wait_index(committed.index, deadline=deadline)

    def password(self) -> str:
        """Return the superuser's password."""
        return self.secrets.plain(self.require_server().secret).decode()

    def name_of(self, node: NodeId) -> str:
        return self.core.ledger.state.members[node].name

    async def report_of(self, node: NodeId) -> Report | None:
        """Ask a node for the state of its member. Return None if it does not answer."""
        with suppress(FreecloudError):  # callers treat silence as a state of the member
            deadline = deadline_in(REPORT_S * self.patience)
            return await self.core.peers.call(node, GET_REPORT, GetReport(), deadline=deadline)
        return None

    async def reports_of(self, nodes: Iterable[NodeId]) -> dict[NodeId, Report]:
        """Ask several nodes at once, and return the answers that arrived."""
        reports = {}

        async def ask(node: NodeId) -> None:
            if (report := await self.report_of(node)) is not None:
                reports[node] = report

        async with trio.open_nursery() as nursery:
            for node in set(nodes):
                nursery.start_soon(ask, node)
        return reports
