"""Pure functions that choose the desired voters of each Raft group of the file store's object index.

A group has as many voters as the cluster-state group, so it tolerates as many failures. They are the three nodes that
store the partition at its position on the hash ring, then those of the following partitions, spread over zones. The
actual voters are in the group's own Raft configuration.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator

from consensus.groups import SLOTS
from consensus.groups.directory import FoundGroup
from consensus.layout.table import PARTITIONS
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.voters import VOTERS_KEPT, is_eligible, may_keep_vote, voter_count
from consensus.raft.messages import Configuration
from mesh.names import NodeId

ARC = PARTITIONS // len(SLOTS)
"""The number of partitions between the ring positions of consecutive groups."""


def desired_voters(slot: int, ledger: LedgerState, voters: Container[NodeId] = ()) -> frozenset[NodeId]:
    """Return the nodes that should be a Raft group's voters, according to the local cluster state.

    A voter that has been down too long stays if no node can replace it. A voter stopped with `freecloud down` stays if
    fewer than `VOTERS_KEPT` voters would remain.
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


def founding_entry(slot: int, ledger: LedgerState, configuration: Configuration) -> FoundGroup:
    """Return the entry that creates a group with the voters and the main node of the cluster state's configuration."""
    members = ledger.active_members()
    voters = sorted(configuration.voters & members.keys())
    stores = tuple((node_id, members[node_id].boot.store_id) for node_id in voters)
    return FoundGroup(slot, stores, configuration.main if len(voters) == 2 else None)


def _along_the_ring(slot: int, ledger: LedgerState) -> Iterator[NodeId]:
    """Yield voter candidates for a Raft group in order of preference, with repeats.

    The nodes that store the partitions on the group's arc of the hash ring come first, then all members.
    """
    if (table := ledger.layout.table) is not None:
        first = SLOTS.index(slot) * ARC
        for partition in range(first, first + ARC):
            yield from table.incoming(partition) or table.holders(partition)
    yield from sorted(ledger.members)
