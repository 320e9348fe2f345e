"""Recovery after the permanent loss of a quorum or of a node."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from daemon.documents.nodes import Invite


class Survivor(TypedDict):
    """A reachable node and the position of its Raft log."""

    name: str  # Node name
    id: str  # Node id
    epoch: int  # Epoch of its log
    term: int  # Raft term of its last entry, within that epoch
    index: int  # Index of its last entry
    text: str  # Notes about this node; may be empty


class RecoveryPlan(TypedDict):
    """A preview of a recovery."""

    mesh_id: str | None  # Mesh id, required to confirm the recovery; null until this node knows it
    epoch: int  # Current epoch
    next_epoch: int  # Epoch that the recovery would start
    leaderless: bool  # False if the cluster state and all index groups have a quorum, so there is nothing to recover
    groups: list[int]  # Index groups without a quorum; only those listed in the recovery request are recovered
    survivors: list[Survivor]  # Reachable nodes, most recent log first
    text: str  # Description of the plan
    takeover_from: NotRequired[str]  # In a mesh of two, the node whose work `GET /v1/takeover` plans to take over


class TakeoverData(TypedDict):
    """One kind of data in a takeover."""

    kind: Literal["state", "files", "postgres", "volume"]  # `state` is the cluster state with the SQL tables
    name: str  # For a volume, APP/NAME; otherwise empty
    in_sync_at: str | None  # Writes after this time may be lost (ISO 8601, UTC); null if no such time is known
    taken_over: bool  # False if it stays unavailable, because this node has no complete copy or cannot run it
    text: str  # What happens to it


class TakeoverPlan(TypedDict):
    """A preview of a takeover from the other of two always-on nodes."""

    mesh_id: str  # Mesh id, required to confirm the takeover
    id: str  # Id of this plan, which the takeover must repeat
    node: str  # Name of the node that does not answer
    resumed: bool  # True if an earlier takeover was interrupted; `data` then has only what is left
    data: list[TakeoverData]  # The kinds of data
    unfetched: list[str]  # State files that this node was still fetching; unless empty, `accept_loss` is required
    warnings: list[str]  # The apps that would stay down, and what else stops with that node


class Takeover(TypedDict):
    """One line of progress of a takeover. A line is repeated every 10 seconds until the next one."""

    node: str  # Name of the node whose work is taken over
    text: str  # The current step; in the last line, the result
    done: bool  # True in the last line
    completed: list[str]  # The steps that are complete
    problems: list[str]  # What does not work yet, and what to do about it


class ReplacementPlan(TypedDict):
    """The losses and steps of replacing a node that will not return."""

    name: str  # Node name
    id: str  # Node id
    summary: str  # The node's state, as a sentence
    may_return: bool  # It is part-time or was stopped cleanly, so the replacement needs `gone`
    losses: list[str]  # The data that would be lost, one sentence each; empty if none
    accept: list[str]  # Keys for what would be given up; the replacement must repeat them
    steps: list[str]  # What would be done, in order
    afterwards: list[str]  # What the user would have to do or know, such as about backups and shared folders


class Replacement(TypedDict):
    """One line of progress of a node's replacement. A line is repeated every 10 seconds until the next one."""

    name: str  # Node name
    id: str  # Id of the old node
    text: str  # The current step; in the last line, the result
    done: bool  # True in the last line
    completed: list[str]  # The steps that are complete
    afterwards: list[str]  # In the last line, what the user has to do or know
    invite: Invite | None  # In the last line, the invite for the new machine
    command: str | None  # In the last line, the command to run on the new machine; it contains the token


class Recovered(TypedDict):
    """The result of a recovery."""

    epoch: int  # Epoch after the recovery
    leader: str  # Name of the node whose Raft log the mesh continues from
    text: str  # Description of the result
    takeover: NotRequired[Takeover]  # Only from `recover` in a mesh of two: the last line of the takeover
    replaced: NotRequired[list[Replacement]]  # Only from `recover --replace`: the result for each lost node
