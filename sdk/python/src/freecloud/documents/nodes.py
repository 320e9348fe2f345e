# Generated from daemon/documents/nodes.py by `make docs`. Do not edit.
"""Nodes and invites."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from freecloud.documents.hosted import NodeBucket

NodeState = Literal["alive", "suspect", "down", "left", "away", "unknown", "draining", "removed"]
TransportName = Literal["tcp", "websocket", "webrtc", "relay"]


class KnownAddresses(TypedDict):
    """A node's addresses as HOST:PORT. Each is null until the node reports it."""

    mesh: str | None  # Address for other nodes (TCP and UDP)
    http: str | None  # API address
    ingress: str | None  # Address for requests to apps


class NodeLink(TypedDict):
    """The responding node's connection to another node."""

    transport: TransportName  # What carries the connection; the values are in order of preference
    via: str | None  # Name of the relay node, if there is one
    address: str | None  # Address that the responding node dialled; null if the other node dialled
    rtt_ms: float | None  # Shortest recent round trip in milliseconds; null until it is measured


class NodeSleep(TypedDict):
    """The sleep state of a node whose provider stops idle containers, and its estimated hours awake this UTC month."""

    state: Literal["awake", "asleep", "waking", "failed"]  # As seen from the responding node; failed: it did not wake
    since: str | None  # Start of this state (ISO 8601, UTC); null if the mesh has not recorded it
    reason: str  # Why it was woken; may be empty
    paused: bool  # Whether the responding node neither has a link to it nor dials it
    kept_awake_by: Literal["relay", "worker"] | None  # What prevents its sleep even without visitors
    awake_hours: float  # Includes the 15 minutes for which the provider keeps an idle container
    shared_hours: float  # The same for all nodes of this mesh that sleep at its provider
    free_hours: int | None  # The provider's monthly allowance for `shared_hours`; null if it is not known
    forecast_hours: float | None  # `awake_hours` at the month's end at this month's rate; null in the first hour


class NodeTraffic(TypedDict):
    """A hosted node's outbound traffic in this UTC month, as the node itself reports it."""

    sent_bytes: int  # Sent by this node
    shared_bytes: int  # Counted against the allowance; a provider's allowance covers all nodes of this mesh there
    forecast_bytes: int | None  # `shared_bytes` at the month's end at this month's rate; null in the first hour
    allowance_bytes: int | None  # Monthly allowance; null if there is no limit
    allowance_from: Literal["provider", "user"]  # The provider's free plan, or `nodes set --traffic-allowance`
    counted_at: str | None  # Time of the last count (ISO 8601, UTC); null if there is none
    partial: bool  # Whether what its apps send themselves is left out, because it shares its host's interfaces
    repair_paused: bool  # Whether it relays no repair or rebalancing, because 90% of the allowance is used


class Node(TypedDict):
    """One node: its membership record and the details that it reports."""

    id: str  # Hash of its public key; a removed id cannot rejoin
    name: str  # Node name, unique in the mesh
    state: NodeState  # State as seen from the responding node
    self: bool  # Whether this is the responding node
    role: Literal["leader", "voter", "observer", "guest"]  # Raft role; guest means an untrusted node
    zone: str  # Failure domain; may be empty
    provider: str  # Who hosts the machine; may be empty
    labels: dict[str, str]  # Labels for constraints in app.yaml
    trusted: bool  # Whether it may read the cluster state
    part_time: bool  # Whether it may be off at any time
    hosted: bool  # Whether it is a container that was added with `nodes add`
    asleep: bool  # Whether it is asleep or waking; its state is then away
    sleep: NodeSleep | None  # Null unless its provider stops idle containers
    standalone: NotRequired[NodeBucket]  # Only for a hosted node that starts from a bucket
    traffic: NodeTraffic | None  # Its traffic this month; null unless it is hosted
    url: str | None  # Public URL of a hosted node or another gateway
    addresses: KnownAddresses  # Its addresses
    api_url: str | None  # Where browsers reach its API and dashboard; null if unknown
    link: NodeLink | None  # The responding node's connection to it; null if none is open
    version: str | None  # Version of freecloud that it runs
    feature_level: int | None  # Highest feature level that it supports; null until it has connected
    sandbox: str | None  # App sandbox: bubblewrap, uid, landlock or none; may end in ", open network"
    architecture: str | None  # As images name it, such as amd64; null unless it has reported one
    why_no_containers: str | None  # Why it cannot run containers; empty if it can, null if unknown
    takes_apps: bool | None  # Whether it accepts apps
    cpus: float | None  # Number of CPUs of its machine
    memory_bytes: int | None  # Memory of its machine
    disk_free_bytes: int | None  # Free space on its data disk, or else on the disk of its state directory
    load_percent: int | None  # Five-minute CPU load, in coarse steps
    draining: bool  # Whether it is being drained, even while its state is down or left
    out: bool  # Whether it was down long enough for its replicas to be moved
    replicas: int  # Number of replicas assigned to it
    age_s: float | None  # Age of its report in seconds; null if there is none yet
    heard_s: float | None  # Seconds since the last direct message from it; null for never
    direct: bool  # False if only other nodes can reach it
    source: Literal["itself", "gossip", "link"]  # Where the information about its state comes from


class Upgrade(TypedDict):
    """An unfinished upgrade of the mesh."""

    feature_level: int  # Current feature level of the mesh
    target_level: int  # Highest feature level that a trusted node supports
    waiting_for: list[str]  # Names of the nodes that hold the level back, including offline ones
    outdated: list[str]  # Names of untrusted and hosted nodes below the target that do not hold it back


class LevelHold(TypedDict):
    """The hold of an unfinished `freecloud upgrade` on a node, which can still return to its previous version."""

    feature_level: int  # The level that the node reports meanwhile
    previous_version: str  # The version to which it would return
    machine: str  # Host name of the machine on which the command ran
    repeat: str  # The command that finishes the upgrade there
    undo: str  # The command that undoes it
