"""The records and Raft entries for the managed PostgreSQL server; `postgres` applies the entries."""

from __future__ import annotations

from enum import Enum

from consensus.ledger.features.packages import LockedFile
from consensus.ledger.features.replica_sets import Keep, Member, MemberChange, ReplicaSet, Retired, Step
from consensus.ledger.ledger_entries import ForPart
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits

PART = "postgres"

LEVEL = 25
"""The first feature level with a managed server."""

STAR_LEVEL = 30
"""The first feature level at which both replicas stream from the primary, and former primaries rejoin."""

PAIR_LEVEL = 31
"""The first feature level at which the primary of a mesh of two goes on without its replica."""

SECRET = "postgres:"
"""With a server's id, the name of the secret that holds its superuser's password."""

POSTGRES = Codec(Limits(total_bytes_max=1 << 22, items_max=4096))

Settings = tuple[tuple[str, int], ...]


class Origin(Enum):
    """The source of the primary's data directory."""

    EXISTING = "existing"  # it has one; a missing directory is an error
    EMPTY = "empty"  # from initdb
    ARCHIVE = "archive"  # from the latest base backup and the archived WAL


@dataclass(frozen=True, slots=True)
class Server(ReplicaSet):
    """The mesh's managed PostgreSQL server."""

    id: str
    platform: str  # conda's name for the architecture of all members
    files: tuple[LockedFile, ...]  # its packages
    chain: tuple[Member, ...]  # the primary and its replicas, which are called the standby and the spare
    joiner: Member | None = None  # is being copied or rewound, and acknowledges no commit
    epoch: int = 1  # raised by every change of the primary or of who may acknowledge its commits
    revision: int = 1  # raised by every step, and by a change of `in_sync`
    in_sync: bool = False  # every acknowledged commit is on one of `synchronous`, as the primary has confirmed
    is_alone: bool = True  # commits wait for no standby; otherwise they wait even if the chain has none
    origin: Origin = Origin.EMPTY
    generation: int = 1  # raised by a forced recovery, after which timeline numbers may repeat
    settings: Settings = ()
    peaks: Settings = ()  # the highest value that each setting has had
    created_ms: int = 0
    changed_ms: int = 0  # when the epoch was last raised, or a hand-over began
    reason: str = ""  # why
    is_star: bool = added(STAR_LEVEL, False)  # all members stream from the primary, not each from the one before
    successor: str = added(STAR_LEVEL, "")  # the id of the replica that the primary is stopping for
    is_cut_off: bool = added(STAR_LEVEL, False)  # no member streams, so that the replicas can be compared
    is_rejoining: bool = added(STAR_LEVEL, False)  # the joiner is a former primary
    is_behind: bool = added(PAIR_LEVEL, False)  # the joiner is a former replica, without the commits since it left

    @property
    def synchronous(self) -> tuple[Member, ...]:
        return self.chain[1:] if self.is_star else self.chain[1:2]

    @property
    def version(self) -> str:
        return next(file.parts[1] for file in self.files if file.parts[0] == "postgresql")

    @property
    def secret(self) -> str:
        return SECRET + self.id

    @property
    def has_postgis(self) -> bool:
        return any(file.parts[0] == "postgis" for file in self.files)


@dataclass(frozen=True, slots=True)
class Database:
    """A database on the managed server. It has the same name there and in the mesh."""

    name: str
    app: str = ""  # the app whose DATABASE_URL names it, whatever its release says; it outlives the app
    extensions: tuple[str, ...] = ()
    created_ms: int = 0
    locale: str = added(30, "")  # see `scheduler.postgres.locales`; "" for the default


@POSTGRES.message("postgres.create")
@dataclass(frozen=True, slots=True)
class CreateServer:
    id: str
    platform: str
    files: tuple[LockedFile, ...]
    primary: Member


@POSTGRES.message("postgres.confirm")
@dataclass(frozen=True, slots=True)
class ConfirmEpoch:
    """Says that the primary commits only with this epoch's replicas, and that one of them has all earlier commits."""

    member: str
    epoch: int


@POSTGRES.message("postgres.change")
@dataclass(frozen=True, slots=True)
class ChangeChain:
    server: str
    revision: int  # that the proposer saw
    step: Step
    member: Member  # the one that gets a new place or leaves; otherwise the primary
    reason: str
    wal_ends: tuple[tuple[str, int, int], ...] = added(STAR_LEVEL, ())  # for a promotion: id, timeline and position
    keep: Keep = added(PAIR_LEVEL, Keep.NO)  # a copy that leaves stays for good, or until the server has a replica

    @property
    def member_change(self) -> MemberChange:
        return MemberChange(self.step, self.member, self.reason, self.wal_ends, self.keep)


@POSTGRES.message("postgres.recover")
@dataclass(frozen=True, slots=True)
class ForceRecovery:
    """Makes one copy the only member, although it may lack acknowledged commits. The other copies are kept."""

    server: str
    revision: int
    member: Member  # one of `Server.copies` or a kept copy; a new one if `origin` creates the data
    origin: Origin = Origin.EXISTING


@POSTGRES.message("postgres.begin-generation")
@dataclass(frozen=True, slots=True)
class BeginGeneration:
    """Gives the primary a new archive, because its WAL contradicts the current one."""

    server: str
    revision: int


@POSTGRES.message("postgres.configure")
@dataclass(frozen=True, slots=True)
class Configure:
    """Changes some settings, or the packages."""

    server: str
    settings: Settings = ()
    reset: tuple[str, ...] = ()  # the settings that return to their defaults
    files: tuple[LockedFile, ...] = ()


@POSTGRES.message("postgres.remove")
@dataclass(frozen=True, slots=True)
class RemoveServer:
    """Deletes a server that has no databases, with its copies and its archive."""

    server: str


@POSTGRES.message("postgres.discard")
@dataclass(frozen=True, slots=True)
class DiscardCopies:
    """Lets their nodes delete kept copies."""

    ids: tuple[str, ...]


@POSTGRES.message("postgres.deleted")
@dataclass(frozen=True, slots=True)
class Deleted:
    """Reports the copies, and the archives of removed servers, that the proposer has deleted."""

    copies: tuple[str, ...] = ()
    archives: tuple[str, ...] = ()


@POSTGRES.message("postgres.begin-database")
@dataclass(frozen=True, slots=True)
class BeginDatabase:
    """Lists a database as unfinished, until `PutDatabase` or `DropDatabase`."""

    server: str
    name: str
    is_drop: bool


@POSTGRES.message("postgres.change-database")
@dataclass(frozen=True, slots=True)
class ChangeDatabase:
    """Binds an app to a database that has none, or adds to its extensions."""

    name: str
    app: str = ""
    extensions: tuple[str, ...] = ()


@POSTGRES.message("postgres.put-database")
@dataclass(frozen=True, slots=True)
class PutDatabase:
    server: str
    database: Database


@POSTGRES.message("postgres.drop-database")
@dataclass(frozen=True, slots=True)
class DropDatabase:
    name: str


@POSTGRES.message("postgres.state")
@dataclass(frozen=True, slots=True)
class PostgresSnapshot:
    server: Server | None = None
    databases: tuple[Database, ...] = ()
    retired: tuple[Retired, ...] = ()
    dead_archives: tuple[str, ...] = ()
    unfinished: tuple[tuple[str, bool], ...] = ()
    unbound_apps: tuple[str, ...] = ()


PostgresChange = (
    CreateServer
    | ConfirmEpoch
    | ChangeChain
    | ForceRecovery
    | BeginGeneration
    | Configure
    | RemoveServer
    | DiscardCopies
    | Deleted
    | BeginDatabase
    | ChangeDatabase
    | PutDatabase
    | DropDatabase
)


def for_postgres(change: PostgresChange) -> ForPart:
    """Wrap a change of the managed server in an entry for the cluster state's Raft log."""
    return ForPart(PART, POSTGRES.encode(change))
