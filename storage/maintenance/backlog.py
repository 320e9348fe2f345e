"""Reports the repair backlog: the missing chunk copies, and the time to restore them. Each node knows its share."""

from __future__ import annotations

from collections.abc import Iterable

import trio

from mesh.errors import FreecloudError, OutcomeUnknown, UnavailableError
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, RpcServer
from storage.maintenance.rebalance import PartitionMover
from storage.maintenance.repair import RepairWorker
from storage.replication.chunk_calls import DEBTS, AskDebts, Debt, NodeDebts

ASK_S = 2.0
"""The timeout for each node. It is short, because a user is waiting."""


class RepairBacklog:
    """Serves this node's repair backlog, and collects the backlogs of other nodes.

    Args:
        peers: Sends requests to other nodes.
        server: Receives their requests.
        upkeep: The repair task, which sends the copies that other nodes lack.
        moves: The rebalancer, which fetches the partitions assigned to this node.
    """

    def __init__(self, peers: Peers, server: RpcServer, upkeep: RepairWorker, moves: PartitionMover) -> None:
        self._peers = peers
        self._upkeep = upkeep
        self._moves = moves
        server.register(DEBTS, self._serve)

    def missing_copies(self) -> int:
        """Count the copies that this node has found missing on other nodes and has not sent yet."""
        return self._upkeep.owed().total()

    async def of(self, nodes: Iterable[NodeId]) -> dict[NodeId, NodeDebts]:
        """Return the backlogs of those nodes that answer in time."""
        told: dict[NodeId, NodeDebts] = {}
        deadline = trio.current_time() + ASK_S

        async def ask(node_id: NodeId) -> None:
            try:
                told[node_id] = await self._peers.call(node_id, DEBTS, AskDebts(), deadline=deadline)
            except (UnavailableError, OutcomeUnknown):
                return  # the caller reports the silent nodes
            except FreecloudError:
                told[node_id] = NodeDebts((), None)  # it is alive, but runs an older version

        async with trio.open_nursery() as nursery:
            for node_id in nodes:
                nursery.start_soon(ask, node_id)
        return told

    async def _serve(self, caller: Caller, asked: AskDebts) -> NodeDebts:
        owed = tuple(Debt(node_id, copies) for node_id, copies in self._upkeep.owed().items())
        times = self._upkeep.left_s(), self._moves.left_s()
        return NodeDebts(owed, None if None in times else max(each or 0.0 for each in times))
