"""A node's ability to run containers."""

from __future__ import annotations

from typing import TypedDict


class SetupStep(TypedDict):
    """One thing that a machine lacks for containers or for replicated volumes."""

    text: str  # What is missing or wrong
    command: str | None  # Shell command that fixes it on the node's machine; null if there is none


class ContainerSupport(TypedDict):
    """The result of checking and trying a node's container tools."""

    available: bool  # Whether a trial run succeeded
    steps: list[SetupStep]  # Why it did not; if it did, what only some containers need
    needed_by: list[str]  # Container apps that have a replica or a volume here, or that no other node can run
