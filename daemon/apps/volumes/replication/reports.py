"""Asks nodes for the state of their members, and keeps the latest answers so that `status` waits for no node."""

from __future__ import annotations

from contextlib import suppress
from math import inf

import trio

from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.messages import GET_STORES, GetStores
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import live_members
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.replication.volume_model import NodeReport

REPORT_S = 2.0
STEADY_EVERY_S, CHANGING_EVERY_S = 5.0, 1.0


async def report_of(context: VolumeContext, node: NodeId) -> NodeReport | None:
    """Return a node's report, or None if it does not answer."""
    with suppress(FreecloudError):  # callers treat silence as a state of the members
        deadline = deadline_in(REPORT_S * context.patience)
        return (await context.core.peers.call(node, GET_STORES, GetStores(), deadline=deadline)).report
    return None


class Watch:
    """This node's picture of the members of all apps."""

    def __init__(self, context: VolumeContext) -> None:
        self._context = context
        self._reports: dict[NodeId, NodeReport] = {}

    def latest(self) -> dict[NodeId, NodeReport]:
        """Return the reports of a few seconds ago, from the nodes that are not known to be absent."""
        live = live_members(self._context.core)
        return {node: report for node, report in self._reports.items() if node in live}

    async def read(self) -> dict[NodeId, NodeReport]:
        """Ask the members' nodes now. It needs no quorum."""
        context, reports = self._context, {}

        async def ask(node: NodeId) -> None:
            if (report := await report_of(context, node)) is not None:
                reports[node] = report

        nodes = {member.node for each in context.replications().values() for member in each.members}
        async with trio.open_nursery() as nursery:
            for node in nodes & live_members(context.core):
                nursery.start_soon(ask, node)
        self._reports = reports
        return reports

    async def run(self) -> None:
        context, wait = self._context, self._context.waiter()
        while True:
            while not (before := context.replications()):
                await wait(inf)
            await self.read()
            await trio.sleep(CHANGING_EVERY_S)
            stores = [store for report in self._reports.values() for store in report.stores]
            is_steady = all(each.is_primary or each.is_streaming for each in stores)
            deadline = deadline_in(STEADY_EVERY_S - CHANGING_EVERY_S if is_steady else 0)
            while context.replications() == before and trio.current_time() < deadline:
                await wait(deadline)
