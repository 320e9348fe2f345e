"""Members of the mesh, and what is done to them."""

from __future__ import annotations

from typing import Literal, TypedDict

NodeState = Literal["alive", "suspect", "down", "left", "away", "unknown", "draining", "removed"]


class KnownAddresses(TypedDict):
    """Where a member can be reached, each as HOST:PORT; null as long as it hasn't said so."""

    mesh: str | None  # by other nodes, TCP and UDP
    http: str | None  # the API
    ingress: str | None  # requests for apps


class Node(TypedDict):
    """One member: what the ledger says of it, and what it says of itself."""

    id: str  # a hash of its public key; a removed one never comes back
    name: str  # unique in its mesh
    state: NodeState  # how it is, as the node sees it that was asked
    self: bool  # whether it is the node that was asked
    role: Literal["leader", "voter", "observer", "guest"]  # in the ledger; a guest, which is not trusted, has none
    zone: str  # what fails together with it; empty for none
    provider: str  # who runs the machine; empty for nobody in particular
    labels: dict[str, str]  # for constraints in app.yaml
    trusted: bool  # whether it may read the ledger
    addresses: KnownAddresses  # where it can be reached
    version: str | None  # of its program
    sandbox: str | None  # what its apps are confined by: bubblewrap, uid, landlock or none; perhaps ", open network"
    takes_apps: bool | None  # whether it runs any
    cpus: float | None  # that its machine has
    memory_bytes: int | None  # that its machine has
    disk_free_bytes: int | None  # on the disk that its home is on
    load_percent: int | None  # of its processors, over five minutes, in steps
    out: bool  # whether it was down for so long that its replicas were given to others
    replicas: int  # how many are assigned to it
    age_s: float | None  # of what it says of itself; null: it has said nothing yet
    heard_s: float | None  # since anything of its own arrived here; null: never
    direct: bool  # false: only others reach it
    source: Literal["itself", "gossip", "link"]  # of how it is


class Nodes(TypedDict):
    """Every member."""

    nodes: list[Node]  # by name
    index: int  # of the ledger's last entry that this answer knows


class Observation(TypedDict):
    """One thing that was observed of a member."""

    at: str  # when: ISO 8601, UTC
    kind: str  # what: suspected, confirmed, down, alive, left, away and others
    by: str | None  # name of the member that said so; null: nobody had to
    text: str  # by which probes
    confirmed_by: list[str]  # names of those who say the same


class NodeStory(TypedDict):
    """Why a member is thought to be as it is."""

    name: str  # of the member
    state: NodeState  # how it is
    summary: str  # the same in a sentence
    story: list[Observation]  # oldest first


class Invite(TypedDict):
    """A new invite."""

    token: str  # the line to paste; it is shown once
    id: str  # by which the ledger knows it
    expires_at: str  # from when on it admits nobody: ISO 8601, UTC
    notices: list[str]  # why a machine elsewhere might not be able to use it, a sentence each


class NodeLabels(TypedDict):
    """What labels a member has now."""

    name: str  # of the member
    labels: dict[str, str]  # all of them


class NodeDraining(TypedDict):
    """Whether a member is drained now."""

    name: str  # of the member
    draining: bool  # false: it is in service


class NodeLeaving(TypedDict):
    """What is left on a member that is drained."""

    name: str  # of the member
    replicas: int  # of apps
    partitions: int  # of all files, whose copies others do not have yet
    groups: int  # in which it still votes, while others are to
    pieces: int  # of files, that too few others have or take; counted when nothing else is left
    empty: bool  # nothing is: it can go


class NodeReached(TypedDict):
    """Where a member was found."""

    name: str  # of the member
    address: str | None  # where it answers; null if it did so already
    changed: bool  # false: it was reached as it is


class NodeRemoved(TypedDict):
    """A member that was removed for good."""

    name: str  # that it had
    id: str  # whose key is refused from now on
