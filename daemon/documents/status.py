"""The mesh as one node sees it."""

from __future__ import annotations

from typing import Literal, TypedDict

from daemon.documents.nodes import NodeState

RefusalKind = Literal[
    "host",
    "origin",
    "token",
    "password",
    "scope",
    "size",
    "http",
    "stranger",
    "joiner",
    "method",
    "removed",
    "replay",
    "datagram",
    "statement",
    "accusation",
    "frame",
    "share",
    "streams",
]


class Addresses(TypedDict):
    """Where a node listens, each as HOST:PORT."""

    mesh: str  # for other nodes, TCP and UDP
    http: str  # the API; empty on a node that is not trusted
    ingress: str  # requests for apps; empty there, too
    sql: str  # the SQL database; empty there, too


class ThisNode(TypedDict):
    """The node that was asked."""

    id: str  # a hash of its public key
    name: str  # unique in its mesh
    zone: str  # what fails together with it; empty for none
    version: str  # of its program
    uptime_s: float  # since its daemon was started
    addresses: Addresses  # where it listens
    sandbox: str  # what its apps are confined by: bubblewrap, uid, landlock or none; perhaps ", open network"
    trusted: bool  # false: it holds sealed pieces of files for the others, and knows nothing of the mesh
    memory_used_bytes: int  # by its daemon
    disk_used_percent: float  # of the disk that its home is on
    ledger_bytes: int  # what its copy of the ledger takes of that disk


class Mesh(TypedDict):
    """The mesh that it is in."""

    id: str | None  # the same for ever; null until this node has learnt it
    epoch: int | None  # counts recoveries from a lost majority; null until this node has learnt it
    feature_level: int | None  # what every member's program can do; null until this node has learnt it


class Quorum(TypedDict):
    """Whether anything can be decided now, and by whom."""

    has_quorum: bool  # whether this node knows a leader that a majority follows
    leader: str | None  # its name
    voters: list[str]  # names of the members who decide
    reached: list[str]  # names of those of them that this node reaches, its own included
    needed: int  # how many of the voters it takes
    by_hearsay: bool  # whether this node hears of the leader through others alone
    term: int  # Raft's; each leader has another one
    index: int  # of the ledger's last entry that this node knows
    proposals: int  # changes that were asked for through this node since it started
    retries: int  # how often it had to send one of them again
    age_s: float | None  # since it heard the leader; null: never


class NodeCounts(TypedDict):
    """How many members there are, and how many in each state."""

    total: int  # all of them
    alive: int  # they answer
    draining: int  # they answer, and their apps move away
    suspect: int  # they missed a probe, and have not answered since
    down: int  # they do not answer
    left: int  # they were stopped
    away: int  # they said that they would be
    unknown: int  # nothing was heard of them yet


class SeenNode(TypedDict):
    """Another member, as this node sees it."""

    name: str  # of that member
    state: NodeState  # how it is
    direct: bool  # false: only others reach it
    heard_s: float | None  # since anything of its own arrived here; null: never


class AppCounts(TypedDict):
    """What runs in the mesh, in figures."""

    total: int  # how many apps there are
    replicas: int  # how many they should have together
    healthy: int  # how many of those are


class DatabaseUse(TypedDict):
    """The SQL database on this node. Its process runs while somebody uses it."""

    running: bool  # whether it does
    connections: int  # of clients, to this node
    failures: int  # how often the process has died since the daemon's start; events tell why


class Status(TypedDict):
    """The mesh as the node that was asked sees it."""

    node: ThisNode  # the node that was asked
    mesh: Mesh  # the mesh that it is in
    quorum: Quorum  # whether anything can be decided now
    nodes: NodeCounts  # how many members there are
    sees: list[SeenNode]  # the other members
    apps: AppCounts  # what runs in the mesh
    database: DatabaseUse  # the SQL database on this node
    links: int  # how many members it has a connection to
    refused: dict[RefusalKind, int]  # how often it has refused what since its start; events tell of it
    limits_hit: dict[str, int]  # how often since its start, by the code of each limit that was (limits.md)
    limits_reached: dict[str, int]  # the same of limits that refuse nobody but make something wait or end, by name
    warnings: list[str]  # what somebody should look at, a sentence each
