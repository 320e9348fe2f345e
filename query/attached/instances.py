"""Reads and writes the catalog records of instances: external PostgreSQL servers attached to the cluster.

An `Instance` is a database in the catalog, so it shares their namespace and their privileges. Its URL is not in the
record: it is a secret of the mesh, which the daemon decrypts for the SQL process (`query.attached.urls`).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from query.catalog.definitions import BACKEND, CATALOG, HOLDER, MANAGED, Instance
from query.store.entries import SQL, Commit, ObjectChange
from query.types import Value

__all__ = ["BACKEND", "HOLDER", "MANAGED", "Instance", "change_entry", "read_instances", "read_versions"]

_DATABASES = "SELECT entry, definition FROM names JOIN objects USING (oid) WHERE space = 'databases' ORDER BY name"


class Reader(Protocol):
    """A connection that reads the node's replicated SQL tables."""

    def execute(self, statement: str, /) -> Iterable[Sequence[Value]]: ...


def read_versions(connection: Reader) -> list[tuple[int, Instance]]:
    """List the instances by name, each with the log index of its definition."""
    found = []
    for entry, definition in connection.execute(_DATABASES):
        assert isinstance(entry, int) and isinstance(definition, bytes), "the table is STRICT"
        database: object = CATALOG.decode(definition)
        if isinstance(database, Instance):
            found.append((entry, database))
    return found


def read_instances(connection: Reader) -> list[Instance]:
    """List the instances by name. This decodes one small record per database."""
    return [instance for _, instance in read_versions(connection)]


def change_entry(oid: int, before: int, instance: Instance | None) -> bytes:
    """Encode the log entry that creates (`before` is 0), changes or removes an instance."""
    return SQL.encode(Commit((ObjectChange(oid, before, b"" if instance is None else CATALOG.encode(instance)),), ()))
