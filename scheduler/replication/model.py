"""The states of a replica set's members, and the nodes as places for them."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import TYPE_CHECKING

from consensus.ledger.features.replica_sets import Member, ReplicaSet
from consensus.ledger.records import MemberStatus
from consensus.ledger.voters import is_stopping
from consensus.raft.messages import Configuration
from mesh.dataclass import dataclass
from mesh.names import NodeId

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

UNKNOWN_END = (0, 0)


class State(Enum):
    ABSENT = "absent"  # the node runs no member
    INSTALLING = "installing"
    COPYING = "copying"  # it creates its files
    STARTING = "starting"  # or it has stopped answering
    RUNNING = "running"
    BROKEN = "broken"  # only a new copy can help
    STOPPED = "stopped"  # a primary that does not start again in this epoch
    DIVERGED = "diverged"  # a former primary that may not be rewound yet
    REWINDING = "rewinding"


class Standing(Enum):
    STAYING = "staying"
    STOPPING = "stopping"  # `freecloud down`; it is expected back
    LEAVING = "leaving"  # `freecloud nodes drain`, or the node is part-time
    GONE = "gone"  # removed from the mesh


@dataclass(frozen=True, slots=True)
class Host:
    """A trusted node as a place for a member."""

    name: str
    standing: Standing = Standing.STAYING
    is_durable: bool = True  # it keeps its disk, and is neither metered nor sleeping
    zone: str = ""
    memory_index: int = 0  # at which it last returned without its Raft log, perhaps from an old copy of its disk
    is_part_time: bool = False
    is_restarting: bool = False  # its daemon has announced a restart, which a volume's primary outlives

    @property
    def condition(self) -> str:
        """The word for its standing in a message, as in "n2 is leaving"."""
        return "part-time" if self.is_part_time else self.standing.value


def hosts_of(state: LedgerState) -> Mapping[NodeId, Host]:
    """Describe the trusted members of the mesh, including removed ones."""
    hosts = {}
    for node, member in state.members.items():
        if member.is_part_time and member.status is not MemberStatus.REMOVED:
            standing = Standing.LEAVING
        elif member.status is MemberStatus.DRAINING:
            standing = Standing.STOPPING if is_stopping(member) else Standing.LEAVING
        else:
            standing = Standing.STAYING if member.status is MemberStatus.ACTIVE else Standing.GONE
        if member.trusted:
            memory_index = state.log_resets[node].index if node in state.log_resets else 0
            is_durable = member.is_always_on and member.seen_alive
            hosts[node] = Host(member.name, standing, is_durable, member.zone, memory_index, member.is_part_time)
    return hosts


def may_be_outdated(group: ReplicaSet, member: Member, host: Host) -> bool:
    """Check whether a member's disk may have gone back in time, so that other copies must be preferred."""
    return member.index < host.memory_index and not (group.is_alone and member == group.primary)


def can_be_replaced(group: ReplicaSet, raft: Configuration) -> bool:
    """Check whether the other nodes could promote a replica without the primary's node.

    Args:
        group: As this node has applied it.
        raft: The newest configuration in this node's log, committed or not. Another node becomes the main node only
            after this one has stored that, whereas it may never learn that the change was committed.
    """
    node = group.primary.node

    def decide_without_primary(voters: frozenset[str], main: str | None) -> bool:
        return main not in (None, node) or 2 * len(voters - {node}) > len(voters)

    # A joint configuration may end as either of its halves.
    halves = (raft.voters, raft.main), (raft.voters_outgoing, raft.main_outgoing)
    return bool(group.replicas) and any(decide_without_primary(*half) for half in halves)
