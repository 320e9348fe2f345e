# Generated from daemon/documents/checkpoints.py by `make docs`. Do not edit.
"""The history of an app, and the preview of its clone."""

from __future__ import annotations

from typing import TypedDict

from freecloud.documents.projects import ProjectCheckpoint


class UnconfirmedSecret(TypedDict):
    """A secret with which an app of a clone may reach the original's data or services."""

    app: str  # App that gets it
    name: str  # Secret name
    shared: bool  # Whether it is a secret of the whole mesh, so that changing it affects the original too


class AppHistory(TypedDict):
    """The checkpoints of an app, or of the project that it belongs to."""

    name: str  # Name of the app or the project
    apps: list[str]  # The apps that share these checkpoints; empty if all were removed
    checkpoints: list[ProjectCheckpoint]  # Newest first
    default: int | None  # The checkpoint that a restore without `to` returns to
    unconfirmed_secrets: list[str]  # Of a clone, the secrets that keep it stopped
    unconfirmed: list[UnconfirmedSecret]  # The same for each of its apps, sorted by name and app


class ClonePlan(TypedDict):
    """A preview of a clone or a rename."""

    name: str  # Name of the original app or project
    apps: dict[str, str]  # The name of each app's copy
    secrets: list[str]  # Secrets that were not generated; the clone stays stopped until each is confirmed
    notes: list[str]  # What the copy lacks or does not run, one sentence each
