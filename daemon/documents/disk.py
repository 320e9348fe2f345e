"""The use of the nodes' disks."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

UnansweredReason = Literal["unreachable", "older", "untrusted", "failed"]


class DiskKind(TypedDict):
    """One kind of data in a state directory."""

    kind: str  # Such as `volumes` or `postgres-archive`; the disk guide lists them
    size_bytes: int  # Space that it takes on the disk


class DataDisk(TypedDict):
    """The disk that holds a node's volumes, files, replicas and PostgreSQL."""

    directory: str  # The node's data directory
    size_bytes: int  # Size of its file system
    free_bytes: int  # Free space on that file system
    used_bytes: int  # Space that the data directory takes


class NodeDisk(TypedDict):
    """The use of one node's disk."""

    node: str  # Name of the node
    size_bytes: int  # Size of the file system that holds the state directory
    free_bytes: int  # Free space on that file system
    used_bytes: int  # Space that the state directory and the data directory take, which is the sum of `kinds`
    data_disk: NotRequired[DataDisk]  # Only if the node has one
    kinds: list[DiskKind]  # Largest first; empty kinds are left out
    prunable_bytes: int  # What a prune would free, apart from the images in the mesh's store
    prunable_all_bytes: int  # The same for a prune with `all`
    complete: bool  # False if a part could not be measured, so that the sizes are too low
    warnings: list[str]  # What could not be measured


class UnansweredNode(TypedDict):
    """A node that was not measured or pruned."""

    node: str  # Name of the node
    reason: UnansweredReason  # `older`: its version lacks the feature; `untrusted`: such nodes are not asked
    text: str  # The reason, for people


class DiskUsage(TypedDict):
    """The use of each node's disk."""

    nodes: list[NodeDisk]  # By name
    unanswered: list[UnansweredNode]  # By name
    prunable_image_bytes: int  # Images that a prune would delete from the mesh's store, counted once
    prunable_all_image_bytes: int  # The same for a prune with `all`
    warnings: list[str]  # What could not be measured, apart from single nodes


class DiskMoveLine(TypedDict):
    """One line of the progress of a move of a node's data."""

    text: str  # What the node is doing
    restarts: bool  # True in the last line if the node now restarts to finish the move


class DiskMoveCancelled(TypedDict):
    """The result of giving up a move."""

    warnings: list[str]  # What was not deleted


class NodePruned(TypedDict):
    """The result of a prune on one node."""

    node: str  # Name of the node
    freed_bytes: int  # Space that the deleted files took
    warnings: list[str]  # What was left, and why


class DiskPruned(TypedDict):
    """The result of a prune."""

    nodes: list[NodePruned]  # By name
    unanswered: list[UnansweredNode]  # By name
    image_bytes: int  # Images deleted from the mesh's store; the nodes free their copies later
    warnings: list[str]  # What was left, apart from single nodes
