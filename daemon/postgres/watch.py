"""Keeps this node's picture of the managed server's members, so that `status`, alerts and metrics wait for no node."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

import trio

from consensus.ledger.main_node import uses_main_node
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import observed
from daemon.postgres.context import PostgresContext
from mesh.errors import MissingError
from mesh.names import NodeId
from scheduler.postgres.health import Health
from scheduler.postgres.model import Report
from scheduler.replication.model import Standing, hosts_of

HEALTHY_EVERY_S, TROUBLED_EVERY_S = 5.0, 1.0
OTHERS_MAX = 8
"""The nodes without a member that are asked whether they could run one."""

SILENT = ("down", "left", "away")


class Watch:
    def __init__(self, context: PostgresContext) -> None:
        self._context = context
        self._reports: dict[NodeId, Report] = {}
        self._server_id = ""  # of the last complete round

    def latest(self) -> Health | None:
        """Return the state a few seconds ago, or None if there is no server or it has not been asked yet."""
        server = self._context.server
        return self._health() if server is not None and server.id == self._server_id else None

    async def read(self) -> Health:
        """Ask the members now. It needs no quorum. Raises MissingError if there is no server."""
        context, server = self._context, self._context.require_server()
        nodes = {member.node for member in server.members}
        if server.spare is None:
            hosts = hosts_of(context.core.ledger.state)
            able = (node for node, host in hosts.items() if host.standing is Standing.STAYING and host.is_durable)
            nodes.update(sorted(set(able) - nodes)[:OTHERS_MAX])
            nodes.add(context.me)  # a part-time node is asked by no other
        self._reports = await context.reports_of(self.reachable(nodes))
        self._server_id = server.id
        return self._health()

    def reachable(self, nodes: Iterable[NodeId]) -> set[NodeId]:
        """Leave out the nodes that are known to be absent, whose answer would only time out."""
        core = self._context.core
        members = core.ledger.state.active_members()
        return {node for node in nodes if node in members and observed(core, node).state not in SILENT}

    async def run(self) -> None:
        context, wait = self._context, self._context.core.change_signal.reader()
        while True:
            while (server := context.server) is None:
                await wait(inf)
            try:
                health = await self.read()
            except MissingError:  # it was removed meanwhile
                continue
            await trio.sleep(TROUBLED_EVERY_S)
            deadline = deadline_in(0 if health.problems() else HEALTHY_EVERY_S - TROUBLED_EVERY_S)
            while context.server is server and trio.current_time() < deadline:
                await wait(deadline)

    def _health(self) -> Health:
        ledger = self._context.core.ledger
        reports = {node: self._reports[node] for node in self.reachable(self._reports)}
        return Health(
            self._context.require_server(),
            hosts_of(ledger.state),
            reports,
            has_quorum=ledger.leader is not None,
            pair=ledger.pair,
            retired=ledger.state.postgres.retired,
            uses_main_node=uses_main_node(ledger.state),
        )
