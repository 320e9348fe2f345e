"""Reports the repair backlog: the missing chunk copies, and the time to restore them. Each node knows its share."""

from __future__ import annotations

from collections.abc import Iterable

import trio

from mesh.errors import FreecloudError
from mesh.levels import GATE
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from storage.maintenance.rebalance import PartitionMover
from storage.maintenance.repair import RepairWorker
from storage.maintenance.shortfall import Shortfall, conditions_of
from storage.replication.chunk_calls import BACKLOG, BacklogRequest, MissingCopies, NodeBacklog
from storage.replication.room import Room

REQUEST_S = 2.0
"""The timeout for each node. It is short, because a user is waiting."""


class RepairBacklog:
    """Serves this node's repair backlog, and collects the backlogs of other nodes.

    Args:
        peers: Sends requests to other nodes.
        server: Receives their requests.
        repair_worker: The repair task, which sends the copies that other nodes lack.
        moves: The rebalancer, which fetches the partitions assigned to this node.
        room: This node's disk space for chunks.
    """

    def __init__(
        self, peers: Peers, server: RpcServer, repair_worker: RepairWorker, moves: PartitionMover, room: Room
    ) -> None:
        self._room = room
        self._peers = peers
        self._repair_worker = repair_worker
        self._moves = moves
        server.register(BACKLOG, self._serve)

    def missing_copies(self) -> int:
        """Count the copies that this node has found missing on other nodes and has not sent yet."""
        return self._repair_worker.missing_copies().total()

    def conditions(self) -> list[str]:
        """Return the conditions about room for this node's gossip record."""
        return conditions_of(self._repair_worker.shortfall(), self._room.refused())

    async def of(self, nodes: Iterable[NodeId]) -> dict[NodeId, NodeBacklog]:
        """Return the backlogs of those nodes that answer in time."""
        backlogs: dict[NodeId, NodeBacklog] = {}
        deadline = trio.current_time() + REQUEST_S

        async def ask(node_id: NodeId) -> None:
            try:
                backlogs[node_id] = await self._peers.call(node_id, BACKLOG, BacklogRequest(), deadline=deadline)
            except FreecloudError:
                return  # the caller reports the nodes without an answer

        async with trio.open_nursery() as nursery:
            for node_id in nodes:
                nursery.start_soon(ask, node_id)
        return backlogs

    async def _serve(self, caller: Caller, request: BacklogRequest) -> NodeBacklog:
        missing = tuple(
            MissingCopies(node_id, copies) for node_id, copies in self._repair_worker.missing_copies().items()
        )
        times = self._repair_worker.left_s(), self._moves.left_s()
        left_s = None if None in times else max(each or 0.0 for each in times)
        shortfall = self._repair_worker.shortfall() if GATE.allows(31) else Shortfall()
        return NodeBacklog(missing, left_s, shortfall.one_copy, shortfall.two_copies)
