# Generated from daemon/documents/status.py by `make docs`. Do not edit.
"""The status of the mesh as seen from one node."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from freecloud.documents.alerts import Alert
from freecloud.documents.apps import SharedNetwork
from freecloud.documents.nodes import LevelHold, NodeState, Upgrade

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
    """A node's listening addresses as HOST:PORT."""

    mesh: str  # Address for other nodes (TCP and UDP)
    http: str  # API address; empty on an untrusted node
    ingress: str  # Address for requests to apps; empty on an untrusted node
    sql: str  # SQL address; empty on an untrusted node
    s3: NotRequired[str]  # S3 address; absent on an untrusted node
    https: NotRequired[str]  # Address for HTTPS requests to apps; only on a node that serves them


class SandboxProblem(TypedDict):
    """Why a sandbox level or the network filter is unavailable on a node."""

    part: str  # bubblewrap, uid, landlock, network, files, cgroups, services (`uses`) or automatic (choice of level)
    reason: str  # The cause
    cure: str  # What the node's owner can do about it; may be empty


class ThisNode(TypedDict):
    """The responding node."""

    id: str  # Hash of its public key
    name: str  # Node name, unique in the mesh
    zone: str  # Failure domain; may be empty
    version: str  # Version of freecloud that it runs
    feature_level: int  # Highest feature level that it supports
    uptime_s: float  # Seconds since the daemon started
    addresses: Addresses  # Its listening addresses
    sandbox: str  # App sandbox: bubblewrap, uid, landlock or none; may end in ", open network"
    sandbox_problems: list[SandboxProblem]  # Why it has no stronger sandbox
    timing: NotRequired[str]  # Its timing profile: default or patient; absent on an untrusted node
    trusted: bool  # False if it stores only encrypted chunks and has no access to the cluster state
    memory_used_bytes: int  # Memory used by the daemon
    disk_used_percent: float  # Usage of the disk that holds its state directory
    ledger_bytes: int  # Size of its copy of the cluster state on disk
    failed_tasks: NotRequired[list[str]]  # Background tasks that crashed recently; absent on an untrusted node


class Mesh(TypedDict):
    """The mesh that the node belongs to."""

    id: str | None  # Permanent mesh id; null until this node knows it
    epoch: int | None  # Increases with each recovery from a lost quorum; null until this node knows it
    feature_level: int | None  # Feature level that all nodes support; null until this node knows it


class Quorum(TypedDict):
    """The state of the quorum, which writes require."""

    has_quorum: bool  # Whether this node knows a leader that a majority follows
    leader: str | None  # Name of the leader
    voters: list[str]  # Names of the voters
    reached: list[str]  # Names of the voters that this node reaches, including itself
    needed: int  # Number of voters needed for a quorum
    by_hearsay: bool  # Same as `leader_known_indirectly`
    leader_known_indirectly: bool  # Whether this node reaches the leader only through other nodes
    term: int  # Current Raft term
    index: int  # Last Raft log index that this node knows
    proposals: int  # Changes proposed through this node since the daemon started
    retries: int  # Number of times a proposal was resent
    age_s: float | None  # Seconds since the last contact with the leader; null for never


class NodeCounts(TypedDict):
    """The number of nodes in each state."""

    total: int  # All nodes
    alive: int  # Responding
    draining: int  # Responding, with their apps moving to other nodes
    suspect: int  # Missed a probe and have not responded since
    down: int  # Not responding
    left: int  # Stopped deliberately
    away: int  # Announced a short absence, such as a restart
    unknown: int  # Not heard from yet


class SeenNode(TypedDict):
    """Another node, as seen from this node."""

    name: str  # Node name
    state: NodeState  # Its state
    version: str | None  # Version of freecloud that it runs; null until this node has its report
    feature_level: int | None  # Highest feature level that it supports; null until it has connected
    asleep: bool  # Whether it is a hosted node that is asleep or waking; its state is then away
    part_time: bool  # Whether it may be off at any time
    direct: bool  # False if only other nodes can reach it
    heard_s: float | None  # Seconds since the last direct message from it; null for never


class VolumeLoss(TypedDict):
    """The effect of losing one node on the apps whose volumes it serves."""

    node: str  # Name of the node
    fail_over: list[str]  # Apps that would continue by themselves, with every synced write
    need_recovery: list[str]  # Apps that would wait for the owner, and then have every synced write
    lose_writes: list[str]  # Apps that may lose synced writes, as a plain folder does since its last snapshot


class Tolerance(TypedDict):
    """The running nodes that the mesh can and cannot lose now without losing its quorum, PostgreSQL or files."""

    can_lose: list[str]  # Names of the trusted nodes of which any one may fail
    can_stop: bool  # Whether the responding node knows no obstacle to stopping
    needs: list[str]  # Names of the voters, relays and PostgreSQL members whose failure would stop writes
    failures: int  # Number of voters that may fail at the same time
    files_need: list[str]  # Names of the nodes that may have the only reachable copy of a file, for lack of room
    volumes_need: NotRequired[list[str]]  # Names of the nodes without which an app with volumes would stop
    volumes: NotRequired[list[VolumeLoss]]  # For each running node that serves volumes; absent if there is none


class MainNode(TypedDict):
    """The roles in a mesh of two always-on nodes, whose main node continues alone while the second is away."""

    main: str | None  # Name of the main node; null in another mesh, or if writes wait for both nodes
    second: str | None  # Name of the other node; null if `main` is
    is_alone: bool  # Whether the second node is away or catching up, so that writes have one copy
    preferred: str | None  # The node that gets the role when both run; null until this node has the cluster state
    wait_for_both: bool  # Whether the owner has chosen to refuse writes while either of two nodes is away
    is_changing: bool  # Whether the role is moving, or a change of `wait_for_both` has yet to take effect


class PartTimeCopy(TypedDict):
    """The state of a part-time node's copy of the data, as far as the responding node knows."""

    name: str  # Node name
    is_connected: bool  # Whether it is running and in contact with the mesh
    behind_s: float | None  # Seconds since it last received changes; 0 while it is connected, null if unknown
    entries_behind: int | None  # Raft log entries, such as SQL commits, that it lacks; null if unknown
    missing_chunks: int | None  # Chunks of files that it lacks; null if files have changed since its last report
    stale_shards: int  # SQL shards of which it has no current copy
    is_full: bool  # Whether it has no room for more files


class AppCounts(TypedDict):
    """Totals for the apps in the mesh."""

    total: int  # Number of apps
    replicas: int  # Desired number of replicas
    healthy: int  # Number of healthy replicas
    asleep: int  # Number of replicas on nodes that are asleep
    stopped: NotRequired[int]  # Number of apps that `apps stop` has stopped; absent if there is none


class DatabaseUse(TypedDict):
    """The SQL database process on this node. It starts on demand and exits when idle."""

    running: bool  # Whether the process is running
    connections: int  # Client connections to this node
    failures: int  # Crashes of the process since the daemon started; the events give the causes


class Front(TypedDict):
    """The state of Caddy on a node with `--front caddy`. Unless Caddy is serving, the built-in listener is."""

    state: Literal["starting", "serving", "failed"]  # Starting includes the installation; failed is retried
    protocols: list[str]  # The HTTP versions that the HTTPS port speaks now
    pid: int | None  # Caddy's process id; null unless it is serving
    problem: str  # Why Caddy or HTTP/3 is unavailable, which is also in `warnings`; empty if there is no problem


class Outage(TypedDict):
    """Absent nodes, the problems that follow from their absence, and the one thing to do about them."""

    code: str  # node-down for one node, or no-quorum for all nodes whose absence has ended the quorum
    nodes: list[str]  # Names of the nodes
    severity: str  # critical or warning
    summary: str  # The cause, in one sentence
    hint: str  # What to do, with the command to run
    effects: list[str]  # What follows from it, one sentence each
    alerts: list[str]  # Ids of the entries of the status's `alerts` that it stands for
    warnings: list[str]  # The entries of the status's `warnings` that it stands for


class MissingBackup(TypedDict):
    """Data that no backup holds. The mesh is healthy all the same, so this is not among the status's `warnings`."""

    summary: str  # The kinds of data, and what is missing
    hint: str  # What to do
    scheduled: bool  # Whether a schedule exists, which has not succeeded yet


class Status(TypedDict):
    """The status of the mesh as seen from the responding node."""

    node: ThisNode  # The responding node
    mesh: Mesh  # Its mesh
    quorum: Quorum  # State of the quorum
    tolerance: NotRequired[Tolerance]  # The nodes that may fail; absent without a quorum and on an untrusted node
    main_node: NotRequired[MainNode]  # Absent unless the mesh has two always-on nodes and a main node
    part_time: NotRequired[list[PartTimeCopy]]  # The copies on part-time nodes; absent if there is none
    nodes: NodeCounts  # Number of nodes in each state
    sees: list[SeenNode]  # The other nodes
    upgrade: NotRequired[Upgrade | None]  # Null unless an upgrade is unfinished; absent on an untrusted node
    hold: NotRequired[LevelHold]  # Absent unless `freecloud upgrade` has switched this node and has not finished
    apps: AppCounts  # Totals for the apps
    database: DatabaseUse  # The SQL database on this node
    postgres: NotRequired[str]  # The managed PostgreSQL server in a few words; absent if the mesh has none
    front: NotRequired[Front]  # The server of the HTTPS port; absent without `--front`
    networks: NotRequired[list[SharedNetwork]]  # The networks of containers; absent if there is none
    local_ports: NotRequired[list[int]]  # The ports of its machine that apps may reach; absent without `--local-ports`
    links: int  # Number of nodes that it is connected to
    refused: dict[RefusalKind, int]  # Rejected requests and messages since the daemon started, by kind
    limits_hit: dict[str, int]  # Rejections by a limit since the daemon started, by error code
    limits_reached: dict[str, int]  # Delays and closures by limits that reject nothing, by limit name
    warnings: list[str]  # Problems that need attention, one sentence each
    missing_backup: NotRequired[MissingBackup]  # Absent if the mesh has a backup, or no data
    suggestions: NotRequired[list[str]]  # Advice that needs no action, one sentence each; absent if there is none
    alerts: NotRequired[list[Alert]]  # The open alerts; absent on an untrusted node
    alerted_warnings: NotRequired[list[str]]  # The entries of `warnings` that an open alert repeats
    outages: NotRequired[list[Outage]]  # Alerts and warnings, grouped by absent node; absent if there is none
