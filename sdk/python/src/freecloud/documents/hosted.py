# Generated from daemon/documents/hosted.py by `make docs`. Do not edit.
"""Hosted nodes."""

from __future__ import annotations

from typing import Literal, TypedDict


class NodeBucket(TypedDict):
    """The bucket from which a standalone node starts its apps."""

    remote: str  # Name of the remote
    folder: str  # Random name of the node's folder there
    public_url: str | None  # Where the container reads the bucket; null if it has a read-only credential
    state: Literal["current", "behind", "failing"]  # Current: after a wipe, the node would follow its present orders
    reason: str  # Why it is not current; otherwise empty
    saved_apps: list[str]  # Apps on the node that start without building
    unsaved_apps: list[str]  # Apps on the node whose build is not in the bucket
    size_bytes: int  # Size of its sources and builds
