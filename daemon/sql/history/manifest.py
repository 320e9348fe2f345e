"""The manifest of a point: the records of its databases, one line of JSON each, with the roots of their bodies.

The records are those of `daemon.sql.dump.records`. Two kinds have further fields in their headers:

    database  version: a hash that changes with the catalog and with the rows of the database's tables
              catalog: the Raft entry of the catalog's last change, or "" if no database has a table
    rows      version: the same for one table
              rows, size_bytes: of the body
              definitions: the name, type and generating expression of each column
              key: the primary key's definition, or ""
              sharding: the WITH clause of a sharded table, or ""
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import field
from typing import Any

from daemon.sql.history.chunks import ChunkReader, ChunkWriter
from daemon.sql.sql_access import OWNER
from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class StoredRecord:
    kind: str
    header: dict[str, Any] = field(default_factory=dict)
    root: str = ""


@dataclass(frozen=True, slots=True)
class OpenRecord:
    kind: str
    header: dict[str, Any]
    body: Iterable[bytes]


Manifest = dict[str, list[StoredRecord]]
"""The records of each database, from its `database` record to its `end`."""

_EMPTY_DATABASE = [
    StoredRecord("database", {"name": OWNER, "attached": False, "version": ""}),
    *[StoredRecord("statements")] * 3,
    StoredRecord("end"),
]


def write_manifest(writer: ChunkWriter, manifest: Manifest) -> str:
    listed = ([each.kind, each.header, each.root] for records in manifest.values() for each in records)
    return writer.write(json.dumps(each, sort_keys=True).encode() + b"\n" for each in listed)


def read_manifest(reader: ChunkReader, root: str) -> Manifest:
    """Read a manifest. The root "" stands for a mesh without tables."""
    if not root:
        return {OWNER: list(_EMPTY_DATABASE)}
    manifest: Manifest = {}
    records: list[StoredRecord] = []
    for line in reader.lines(root):
        record = StoredRecord(*json.loads(line))
        if record.kind == "database":
            records = manifest[record.header["name"]] = []
        records.append(record)
    return manifest


def tables_of(manifest: Manifest) -> dict[tuple[str, str], StoredRecord]:
    """Return the `rows` records by database and table."""
    return {
        (database, record.header["table"]): record
        for database, records in manifest.items()
        for record in records
        if record.kind == "rows"
    }


def opened(reader: ChunkReader, records: Iterable[StoredRecord]) -> Iterator[OpenRecord]:
    """Give records their bodies, which are fetched only if they are read."""
    return (OpenRecord(each.kind, each.header, reader.lines(each.root)) for each in records)


def chunk_names(reader: ChunkReader, roots: Iterable[str]) -> set[str]:
    """Return the names of all chunks that these manifests need."""
    names: set[str] = set()
    for root in set(roots):
        reader.add_names(root, names)
        for records in read_manifest(reader, root).values():
            for record in records:
                reader.add_names(record.root, names)
    return names
