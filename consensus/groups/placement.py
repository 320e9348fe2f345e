"""Who should vote in a group: those whom the layout names at its place on the ring. Pure.

This is the wish, and a group's own configuration the fact. A group has as many voters as the ledger, so that it
outlives as much: the three who hold its partition, then those of the following ones, in as many zones as there are.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator

from consensus.groups.directory import SLOTS
from consensus.layout.table import PARTITIONS
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.voters import VOTERS_KEPT, is_eligible, may_keep_vote, voter_count
from mesh.names import NodeId

ARC = PARTITIONS // len(SLOTS)
"""Partitions from one group's place to the next one's."""


def wished_voters(slot: int, ledger: LedgerState, voters: Container[NodeId] = ()) -> frozenset[NodeId]:
    """As this copy of the ledger has it. Who is out stays one of the present `voters` where nobody else could be.

    So does a node that is stopped with `freecloud down`, if fewer than `VOTERS_KEPT` would remain.
    """
    members = {node_id: member for node_id, member in ledger.active_members().items() if is_eligible(member)}
    left: dict[NodeId, None] = {}
    for node_id in _along_the_ring(slot, ledger):
        if len(left) == len(members):
            break
        if node_id in members:
            left[node_id] = None
    left = {node_id: None for node_id in left if node_id in voters or node_id not in ledger.outs}
    chosen: set[NodeId] = set()
    zones: Counter[str] = Counter()
    for _ in range(min(voter_count(len(members)), len(left))):
        best = min(left, key=lambda node_id: (node_id in ledger.outs, zones[members[node_id].zone]))
        del left[best]
        chosen.add(best)
        zones[members[best].zone] += 1
    stopped = [node_id for node_id, member in ledger.members.items() if node_id in voters and may_keep_vote(member)]
    stopped.sort(key=lambda node_id: (node_id in ledger.outs, node_id))
    return frozenset(chosen.union(stopped[: max(0, VOTERS_KEPT - len(chosen))]))


def _along_the_ring(slot: int, ledger: LedgerState) -> Iterator[NodeId]:
    """With repetitions; in the end those whom the table does not name there."""
    if (table := ledger.layout.table) is not None:
        first = SLOTS.index(slot) * ARC
        for partition in range(first, first + ARC):
            yield from table.heirs(partition) or table.holders(partition)
    yield from sorted(ledger.members)
