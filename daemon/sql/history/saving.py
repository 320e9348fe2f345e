"""Reads the built-in databases into a point. A table that has not changed since the base point is not read."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

from daemon.sql.dump.dumped_objects import Ask
from daemon.sql.dump.dumping import CONSTRAINTS
from daemon.sql.dump.record_dump import DatabaseDump
from daemon.sql.dump.session import NO_DATABASE, OWNER, Session, sqlstate
from daemon.sql.history.chunks import ROWS_BYTES, ChunkReader, ChunkWriter
from daemon.sql.history.manifest import (
    Manifest,
    StoredRecord,
    chunk_names,
    read_manifest,
    tables_of,
    write_manifest,
)
from mesh.errors import FreecloudError

CHANGES = "SELECT datname, relid, rows_entry, definition_entry, catalog_entry FROM pg_catalog.freecloud_changes"

BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT 1 FROM pg_catalog.pg_database LIMIT 1"
"""The first query takes the snapshot."""

SORTED_BYTES_MAX = 256 * 1024 * 1024
"""A larger sharded table is read in its holders' order, because sorting it could exceed the room for spill files."""


class Versions:
    """The Raft entries that last changed the catalog and each table, in a session's snapshot."""

    def __init__(self, ask: Ask) -> None:
        self.by_database: dict[str, dict[str, str]] = {}
        self._catalog = ""
        for database, oid, rows, definition, catalog in ask(CHANGES):
            self.by_database.setdefault(str(database), {})[str(oid)] = f"{oid}.{definition}.{rows}"
            self._catalog = str(catalog)

    def of_database(self, name: str) -> str:
        parts = (self._catalog, *sorted(self.by_database.get(name, {}).values()))
        return hashlib.sha256(" ".join(parts).encode()).hexdigest()[:32]

    def of_table(self, database: str, oid: str, types: Iterable[str]) -> str:
        """Return a text that changes whenever the table's rows would be written differently."""
        version = self.by_database[database][oid]
        # An enum's label or a `regclass` value can be renamed without a change to the table.
        has_names = any("." in name or name.startswith("reg") for name in types)
        return f"{version}.{self._catalog}" if has_names else version


class _Silent:
    """The built-in engine has no objects that a dump omits, and nobody follows the progress of a point."""

    def progress(self, text: str) -> None: ...

    def warn(self, text: str) -> None: ...

    def warn_of_omission(self, text: str) -> None: ...

    def warn_of_partial(self, database: str, text: str) -> None: ...


class _Recorder:
    def __init__(self, writer: ChunkWriter) -> None:
        self.writer = writer
        self.records: list[StoredRecord] = []

    def add(self, kind: str, header: Mapping[str, Any], body: Iterable[bytes] = ()) -> None:
        self.records.append(StoredRecord(kind, dict(header), self.writer.write(body)))


class _PointDump(DatabaseDump):
    def __init__(self, ask: Ask, name: str, writer: ChunkWriter, base: Iterable[StoredRecord]) -> None:
        self._recorder = _Recorder(writer)
        super().__init__(ask, name, self._recorder, _Silent())
        self._versions = Versions(ask)
        self._base = {each.header["version"]: each for each in base if each.kind == "rows"}

    def records(self) -> list[StoredRecord]:
        self.save()
        self._recorder.records[0].header["version"] = self._versions.of_database(self._name)
        return self._recorder.records

    def _add_rows(self, oid: str, header: dict[str, Any], blocks: Iterator[bytes]) -> None:
        columns = self._columns[oid]
        version = self._versions.of_table(self._name, oid, (str(column[1]) for column in columns))
        header |= {"version": version, "sharding": self._sharded.get(oid, "")}
        header["definitions"] = [[name, kind, text if made else ""] for name, kind, _, _, made, text in columns]
        if (same := self._base.get(version)) is not None:
            self._recorder.records.append(StoredRecord("rows", same.header | header, same.root))
            return
        header |= {"key": self._primary_key(oid), "rows": 0, "size_bytes": 0}
        root = self._recorder.writer.write(_counted_lines(blocks, header), ROWS_BYTES)
        self._recorder.records.append(StoredRecord("rows", header, root))

    def _primary_key(self, oid: str) -> str:
        keys = [str(definition) for _, kind, definition, *_ in self._ask(CONSTRAINTS.format(oid)) if kind == "p"]
        return keys[0] if keys else ""

    def _row_order(self, oid: str) -> str:
        """Sort a sharded table, whose holders answer in any order. A whole table keeps its rows in place."""
        if oid not in self._sharded or not (key := self._primary_key(oid)):
            return ""
        ((size_bytes,),) = self._ask(f"SELECT pg_catalog.pg_relation_size({oid})")
        if int(str(size_bytes)) > SORTED_BYTES_MAX:
            return ""
        return f" ORDER BY {key[key.index('(') + 1 : key.rindex(')')]}"


def _counted_lines(blocks: Iterable[bytes], header: dict[str, Any]) -> Iterator[bytes]:
    for block in blocks:
        lines = block.splitlines(keepends=True)  # COPY's text format escapes the line ends within a row
        header["rows"] += len(lines)
        header["size_bytes"] += len(block)
        yield from lines


class Snapshot:
    """A session that waits to take the snapshot of one database. The others get theirs when they are read."""

    def __init__(self, home: Path, database: str = OWNER) -> None:
        self._home, self._database = home, database
        self._session = Session(home, database)
        self._session.run(f"{BEGIN}; ROLLBACK")  # the SQL process loads its code and its catalog

    def fix(self) -> None:
        self._session.run(BEGIN)

    def close(self) -> None:
        self._session.close()

    def save(
        self, reader: ChunkReader, put: Callable[[str, bytes], None], key: bytes, epoch: int, base_root: str
    ) -> dict[str, Any]:
        """Store the point's chunks, end the session, and describe the point."""
        base = read_manifest(reader, base_root)
        writer = ChunkWriter(put, key, epoch, chunk_names(reader, [base_root]))
        manifest: Manifest = {}
        with closing(self._session):
            versions = Versions(self._session.rows)
            manifest[self._database] = _read(self._session, self._database, writer, base)
        for name in sorted({OWNER, *versions.by_database} - {self._database}):
            is_same = name in base and base[name][0].header["version"] == versions.of_database(name)
            if records := base[name] if is_same else self._read_other(name, writer, base):
                manifest[name] = records
        root = write_manifest(writer, dict(sorted(manifest.items())))
        tables = tables_of(manifest)
        return {
            "root": root,
            "tables": len(tables),
            "size_bytes": sum(each.header["size_bytes"] for each in tables.values()),
            "added_bytes": writer.added_bytes,
            "lacks_tables": bool(tables_of(base).keys() - tables.keys()),
        }

    def _read_other(self, name: str, writer: ChunkWriter, base: Manifest) -> list[StoredRecord]:
        """Return a database's records, or none if it has just been dropped."""
        try:
            session = Session(self._home, name)
        except FreecloudError as error:
            if sqlstate(error) != NO_DATABASE:
                raise
            return []
        with closing(session):
            session.run(BEGIN)
            return _read(session, name, writer, base)


def _read(session: Session, name: str, writer: ChunkWriter, base: Manifest) -> list[StoredRecord]:
    return _PointDump(session.rows, name, writer, base.get(name, ())).records()
