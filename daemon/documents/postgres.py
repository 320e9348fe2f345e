"""The managed PostgreSQL server."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

MemberRole = Literal["primary", "standby", "spare", "joining"]
MemberState = Literal[
    "serving",
    "waiting",
    "streaming",
    "installing",
    "copying",
    "rewinding",
    "starting",
    "stopped",
    "broken",
    "unreachable",
]


class PostgresMember(TypedDict):
    """One copy of the server."""

    node: str  # Name of its node
    role: MemberRole  # `standby` and `spare` are replicas; `joining` is a new or outdated copy, or a former primary
    state: MemberState  # `waiting`: a primary that admits no clients yet, or a copy that receives no WAL
    position: str | None  # End of the WAL on its disk, as PostgreSQL writes an LSN; null unless it runs
    lag_bytes: int | None  # WAL of the primary that it has yet to replay; null for the primary, or if unknown
    version: str | None  # Version of its running process
    problem: str | None  # Its last failure, until it has recovered


class PostgresKeptCopy(TypedDict):
    """A former copy that may hold commits that the server lacks, or that is the only other copy."""

    id: str  # Its id, for `freecloud db postgres discard`
    node: str  # Name of its node
    since: str  # When it left the server (ISO 8601)
    path: str | None  # Its data directory on that node; null if the node does not answer


class PostgresPeriod(TypedDict):
    """A period of which any moment can be restored."""

    start: str  # First moment (ISO 8601)
    end: str  # Last moment (ISO 8601)


class PostgresArchive(TypedDict):
    """The archive for point-in-time recovery."""

    restorable: list[PostgresPeriod] | None  # Oldest first; empty before the first base backup; null if unreadable
    base_backup_at: str | None  # When the latest base backup ended (ISO 8601), if the primary knows
    archived_until: NotRequired[str | None]  # The archive alone has the commits up to this time (ISO 8601)
    backlog: int  # Complete WAL segments on the primary that are not archived yet
    problem: str | None  # Why archiving fails, or why the archive cannot be read


class PostgresStatus(TypedDict):
    """The state of the managed server."""

    version: str  # Version of its packages
    epoch: int  # Raised whenever the primary or its replicas change
    in_sync: bool  # Whether the primary has confirmed this epoch, which a failover requires
    members: list[PostgresMember]  # The primary first
    guarantee: str  # One sentence on what clients can rely on now
    writable: bool  # Whether commits succeed now
    can_fail_over: bool  # Whether writes would resume automatically after the loss of any one node
    connections: int  # Client sessions on the primary
    max_connections: int  # Limit for these
    max_connections_per_database: int  # The part of that limit that one database may use
    databases: list[str]  # Names of its databases
    changed_at: str  # When the primary or its replicas last changed (ISO 8601)
    reason: str  # Why
    archive: PostgresArchive  # State of the archive
    kept_copies: list[PostgresKeptCopy]  # Former copies that are not deleted yet, and that a user may discard
    warnings: list[str]  # What is wrong, the most serious first


class PostgresProgress(TypedDict):
    """One progress line of an operation on the server."""

    text: str  # What it waits for; in the last line, the result
    done: bool  # True in the last line
    notices: list[str]  # What the user should know or do, one sentence each


class PostgresSetting(TypedDict):
    """A setting that users may change."""

    name: str  # PostgreSQL's name for it
    value: str  # Its value, with a unit
    default: str  # Its value after a reset
    needs_restart: bool  # Whether a change restarts the members
    lowered: dict[str, str]  # By node, the lower value that a member uses for lack of memory


class PostgresSettings(TypedDict):
    """The settings of the server."""

    settings: list[PostgresSetting]  # By name


class PostgresLog(TypedDict):
    """The end of the log of one node's members."""

    node: str  # Node name
    lines: list[str]  # Oldest first; they may contain control characters


class PostgresDiscarded(TypedDict):
    """Kept copies that were given up."""

    copies: list[PostgresKeptCopy]  # Each is deleted as soon as its node is running


class PostgresDestroyed(TypedDict):
    """A server that was deleted."""

    version: str  # Version of its packages
    nodes: list[str]  # The nodes that had a member
