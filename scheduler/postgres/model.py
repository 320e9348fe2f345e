"""The nodes' reports about their PostgreSQL members, and what the cluster state asks of each member."""

from __future__ import annotations

from enum import Enum

from consensus.ledger.features.postgres_records import PAIR_LEVEL, STAR_LEVEL, Server
from consensus.ledger.features.replica_sets import LogEnd, Member
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits
from scheduler.replication.model import UNKNOWN_END, State

TEXT_CHARACTERS_MAX = 600

MESSAGES = Codec(Limits(total_bytes_max=1 << 17, text_bytes_max=4 * TEXT_CHARACTERS_MAX, items_max=512))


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
    wal_end: LogEnd = added(STAR_LEVEL, UNKNOWN_END)  # of a replica that is cut off, or a cleanly stopped primary
    has_failed: bool = added(STAR_LEVEL, False)  # its process has crashed and is not back yet, or its disk hangs
    departure: str = added(STAR_LEVEL, "")  # why it is about to stop, as in "n2 is stopping"
    damaged: tuple[str, ...] = added(STAR_LEVEL, ())  # the members in whose files it found wrong checksums
    is_newer: bool = added(PAIR_LEVEL, False)  # it has WAL that the primary once sent, but no longer has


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
