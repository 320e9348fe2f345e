"""Responses about the folders that machines share with apps."""

from __future__ import annotations

from typing import NotRequired, TypedDict


class HostShare(TypedDict):
    """A folder of a machine that apps may mount."""

    node: str  # Name of the node
    path: str  # Absolute path on that node, without symbolic links
    writable: bool  # Whether apps may write to it
    present: bool  # False while it is missing, or a disk of it is not mounted
    apps: list[str]  # The apps whose current release mounts it, or something in it
    warnings: NotRequired[list[str]]  # Only when it is added


class HostShares(TypedDict):
    """The shared folders of all nodes that have been heard from."""

    node: str  # Name of the responding node
    shares: list[HostShare]  # By node and path
