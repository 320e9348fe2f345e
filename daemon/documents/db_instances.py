"""External PostgreSQL servers that are attached to the mesh. No response contains a URL or a password."""

from __future__ import annotations

from typing import Literal, TypedDict


class DbInstance(TypedDict):
    """An attached PostgreSQL server."""

    name: str  # Name in the mesh
    role: Literal["database", "holder"]  # A whole database that sessions are relayed to, or a holder of shards
    state: Literal["attached", "detaching"]  # A holder is detaching until its shards have moved away
    host: str  # Host name or address of the server
    port: int  # Port of the server
    database: str  # Name of the database on the server
    size_bytes: int | None  # Space that a holder may use; null for a database
    apps: list[str]  # Apps that name it as their `database.engine`
    allow_direct: bool  # Whether apps with `direct: true` get its own URL on hosted nodes


class DbInstances(TypedDict):
    """The attached PostgreSQL servers."""

    instances: list[DbInstance]  # Sorted by name


class InstanceAttached(TypedDict):
    """The result of attaching a server."""

    instance: DbInstance  # The instance as it was stored
    version: str  # Product and version that the server reported
    warnings: list[str]  # Risks to know about
    restarted: list[str]  # Apps whose replicas are being replaced, because their DATABASE_URL has changed


class DirectAccess(TypedDict):
    """The result of allowing or withdrawing direct access to an attached database."""

    instance: DbInstance  # The instance after the change
    warnings: list[str]  # Risks to know about
    restarted: list[str]  # Apps whose replicas are being replaced, because their DATABASE_URL has changed


class InstanceDetached(TypedDict):
    """The result of a request to detach a server."""

    name: str  # Name in the mesh
    detached: bool  # False while a holder still has shards; repeat the request until it is true
    shards: int  # Shards that still have to move away
    warnings: list[str]  # Anything that is left to clean up on the server
