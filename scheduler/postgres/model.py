"""The nodes' reports about their PostgreSQL members, and what the cluster state asks of each member."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import TYPE_CHECKING

from consensus.ledger.features.postgres_records import PAIR_LEVEL, STAR_LEVEL, Member, Server
from consensus.ledger.records import MemberStatus
from consensus.ledger.voters import is_stopping
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

TEXT_CHARACTERS_MAX = 600

MESSAGES = Codec(Limits(total_bytes_max=1 << 17, text_bytes_max=4 * TEXT_CHARACTERS_MAX, items_max=512))


class State(Enum):
    ABSENT = "absent"  # the node runs no member
    INSTALLING = "installing"
    COPYING = "copying"  # it creates its data directory
    STARTING = "starting"  # or it has stopped answering
    RUNNING = "running"
    BROKEN = "broken"  # only a new copy can help
    STOPPED = "stopped"  # a primary that does not start again in this epoch
    DIVERGED = "diverged"  # a former primary that may not be rewound yet
    REWINDING = "rewinding"


class IndexPhase(Enum):
    CHECKING = "checking"  # the database's clients wait
    REBUILDING = "rebuilding"  # likewise
    DUPLICATES = "duplicates"  # a rebuild has failed, because rows violate the index's constraint
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class IndexState:
    """A database whose indexes may have been built with another version of their collations."""

    database: str
    phase: IndexPhase = IndexPhase.CHECKING
    index: str = ""  # the first of them, if they are known
    count: int = 0
    why: str = ""


WalEnd = tuple[int, int]
"""A timeline and a position. Of two copies, the one with the higher value has every commit that both were sent."""

UNKNOWN_END = (0, 0)


@MESSAGES.message("postgres.report")
@dataclass(frozen=True, slots=True)
class Report:
    """The state of one node's member."""

    member: str = ""
    state: State = State.ABSENT
    epoch: int = 0  # that it has been configured for
    is_primary: bool = False  # it has left recovery
    is_serving: bool = False  # it admits clients
    is_streaming: bool = False  # it receives WAL
    position: int = 0  # the end of the WAL on its disk
    replayed: int = 0
    connections: int = 0
    version: str = ""
    is_current: bool = False  # it runs with the packages and settings in the cluster state
    applied: int = 0  # the index of that state
    memory_bytes: int = 0  # that PostgreSQL may use on this node
    is_disk_full: bool = False
    problem: str = ""  # its last failure, until it has recovered
    unfit: str = ""  # why this node cannot run a member at all
    archive_problem: str = ""  # why WAL or a base backup cannot be archived, or archived WAL cannot be released
    archive_backlog: int = 0  # the complete WAL segments that it keeps because they are not known to be archived
    archive_lag_s: int = 0  # the age of the oldest of them
    base_backup_ms: int = 0  # on the primary, when the latest base backup ended; 0 if there is none or it is unknown
    indexes: tuple[IndexState, ...] = added(30, ())  # on a primary that admits clients
    wal_end: WalEnd = added(STAR_LEVEL, UNKNOWN_END)  # of a replica that is cut off, or a cleanly stopped primary
    has_failed: bool = added(STAR_LEVEL, False)  # its process has crashed and is not back yet, or its disk hangs
    departure: str = added(STAR_LEVEL, "")  # why it is about to stop, as in "n2 is stopping"
    damaged: tuple[str, ...] = added(STAR_LEVEL, ())  # the members in whose files it found wrong checksums
    is_newer: bool = added(PAIR_LEVEL, False)  # it has WAL that the primary once sent, but no longer has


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


def may_be_outdated(server: Server, member: Member, host: Host) -> bool:
    """Check whether a member's disk may have gone back in time, so that other copies must be preferred."""
    return member.index < host.memory_index and not (server.is_alone and member == server.primary)


NOBODY = "nobody"
"""A standby name that no member has. Commits that wait for it are never acknowledged."""


def wire_name(member: Member) -> str:
    """Return a member's `application_name`, which is also the name of its replication slot."""
    return f"member_{member.id}"


@dataclass(frozen=True, slots=True)
class Duty:
    """The place of one member in an epoch."""

    epoch: int
    is_primary: bool
    upstream: Member | None  # that it streams from; None for the primary, and for a replica that is cut off
    followers: tuple[Member, ...]  # that may stream or copy from it
    standbys: tuple[str, ...]  # the names of which one must acknowledge a commit; none if it runs alone

    @property
    def standby_name(self) -> str:
        """The value of `synchronous_standby_names`."""
        return f"ANY 1 ({', '.join(self.standbys)})" if len(self.standbys) > 1 else "".join(self.standbys)


def duty_of(server: Server, member_id: str) -> Duty | None:
    """Return a member's place, or None if it has left.

    Only a primary that runs alone has no standby name, so a promoted standby never acknowledges a commit by itself.
    """
    members = server.members
    place = next((at for at, each in enumerate(members) if each.id == member_id), None)
    if place is None:
        return None
    if server.is_cut_off:
        upstream, followers = None, members[:0]
    elif server.is_star:
        upstream, followers = members[0], members[max(place + 1, len(server.chain)) if place else 1 :]
    else:  # a stored chain, until the leader has converted it
        upstream, followers = members[place - 1], members[place + 1 : place + 2]
    if place:
        return Duty(server.epoch, False, upstream, followers, (NOBODY,))
    standbys = () if server.is_alone else tuple(map(wire_name, server.synchronous)) or (NOBODY,)
    return Duty(server.epoch, True, None, followers, standbys)
