"""Removed apps, and the data that they still hold."""

from __future__ import annotations

from typing import Literal, TypedDict

DataKind = Literal["volume", "set_aside", "postgres", "tables", "bucket", "server", "attached", "folder", "app"]


class KeptData(TypedDict):
    """One part of a removed app's data."""

    kind: DataKind  # `tables` are in the built-in engine; `server` is its Redis, MongoDB or MySQL; `app` is another's
    name: str  # Name of the volume as APP/NAME, or of the database, schema, bucket, folder or app
    text: str  # Description, such as "the volume blog/data"
    used_by: list[str]  # Other apps and access keys that use it
    purged: bool  # Whether a purge deletes it; shared data, attached databases and shared folders stay


class KeptApp(TypedDict):
    """A removed app with what stays of it."""

    name: str  # App name
    project: str | None  # Its compose project, installation or main app
    entry: str | None  # The catalog entry that it was installed from
    removed_at: str | None  # Time of the removal (ISO 8601, UTC); null if only its data is left
    data: list[KeptData]  # Its data
    secrets: list[str]  # Names of its own secrets
    settings: list[str]  # Keys of its stored settings
    answers: dict[str, str]  # Its answers to the entry's questions, except secret ones; needs the scope `deploy`


class RestorableApp(TypedDict):
    """A removed app or project that a restore can bring back."""

    name: str  # Name of the app or the project
    apps: list[str]  # Its removed apps
    checkpoint: int  # The checkpoint from before the removal
    removed_at: str  # Time of the removal (ISO 8601, UTC)


class RemovedApps(TypedDict):
    """The removed apps that still hold data, or that can be restored."""

    apps: list[KeptApp]  # Those with data, sorted by name
    restorable: list[RestorableApp]  # With or without data, sorted by name


class AppsPurged(TypedDict):
    """The result of deleting a removed app's data, secrets and settings, or its preview."""

    name: str  # Name of the app or project
    done: bool  # False in a preview
    apps: list[KeptApp]  # What each app held before
