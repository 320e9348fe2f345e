"""Reads the built-in databases into a point. A table that has not changed since the base point is not read."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

from daemon.sql.dump.dumped_objects import Ask
from daemon.sql.dump.dumping import CONSTRAINTS
from daemon.sql.dump.record_dump import DatabaseDump
from daemon.sql.dump.records import POSITION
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
from daemon.sql.history.statements import subject_of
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
        self.catalog = ""
        for database, oid, rows, definition, catalog in ask(CHANGES):
            self.by_database.setdefault(str(database), {})[str(oid)] = f"{oid}.{definition}.{rows}"
            self.catalog = str(catalog)

    def of_database(self, name: str) -> str:
        parts = (self.catalog, *sorted(self.by_database.get(name, {}).values()))
        return hashlib.sha256(" ".join(parts).encode()).hexdigest()[:32]

    def of_table(self, database: str, oid: str, types: Iterable[str]) -> str:
        """Return a text that changes whenever the table's rows would be written differently."""
        version = self.by_database[database][oid]
        # An enum's label or a `regclass` value can be renamed without a change to the table.
        has_names = any("." in name or name.startswith("reg") for name in types)
        return f"{version}.{self.catalog}" if has_names else version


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
    def __init__(self, ask: Ask, name: str, writer: ChunkWriter, base: list[StoredRecord]) -> None:
        self._recorder = _Recorder(writer)
        super().__init__(ask, name, self._recorder, _Silent())
        self._versions = Versions(ask)
        self._base = base
        self._base_tables = {each.header["version"]: each for each in base if each.kind == "rows"}

    def records(self, reader: ChunkReader) -> list[StoredRecord]:
        catalog = self._versions.catalog
        if catalog and self._base and self._base[0].header.get("catalog") == catalog:
            self._update(reader)
        else:
            self.save()
        self._recorder.records[0].header.update(version=self._versions.of_database(self._name), catalog=catalog)
        return self._recorder.records

    def _update(self, reader: ChunkReader) -> None:
        """Take the definitions from the base, and read only rows and the positions of sequences."""
        after_rows = [each for each in self._base if each.kind == "statements"][-1]
        for record in self._base:
            header = record.header
            if record.kind == "rows":
                oid = header["version"].partition(".")[0]
                self._names[oid] = header["table"]
                self._columns[oid] = [(name, kind, "", "", text, text) for name, kind, text in header["definitions"]]
                if header["sharding"]:
                    self._sharded[oid] = header["sharding"]
                self._add_table(oid, header["owner"])
            elif record is after_rows:
                saved = map(json.loads, reader.lines(record.root))
                self._add_statements(
                    self._position(subject_of(text)) if POSITION.fullmatch(text) else text for text in saved
                )
            else:
                self._recorder.records.append(StoredRecord(record.kind, dict(header), record.root))

    def _add_rows(self, oid: str, header: dict[str, Any], blocks: Iterator[bytes]) -> None:
        columns = self._columns[oid]
        version = self._versions.of_table(self._name, oid, (str(column[1]) for column in columns))
        header |= {"version": version, "sharding": self._sharded.get(oid, "")}
        header["definitions"] = [[name, kind, text if made else ""] for name, kind, _, _, made, text in columns]
        if (same := self._base_tables.get(version)) is not None:
            self._recorder.records.append(StoredRecord("rows", same.header | header, same.root))
            return
        header |= {"key": self._primary_key(oid), "rows": 0, "size_bytes": 0}
        root = self._recorder.writer.write(_counted_lines(blocks, header), ROWS_BYTES)
        self._recorder.records.append(StoredRecord("rows", header, root))

    def _primary_key(self, oid: str) -> str:
        keys = [str(definition) for _, kind, definition, *_ in self._ask_about(CONSTRAINTS, oid) if kind == "p"]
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
            dump = _PointDump(self._session.rows, self._database, writer, base.get(self._database, []))
            manifest[self._database] = dump.records(reader)
        for name in sorted({OWNER, *versions.by_database} - {self._database}):
            is_same = name in base and base[name][0].header["version"] == versions.of_database(name)
            if records := base[name] if is_same else self._read_other(name, reader, writer, base):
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

    def _read_other(self, name: str, reader: ChunkReader, writer: ChunkWriter, base: Manifest) -> list[StoredRecord]:
        """Return a database's records, or none if it has just been dropped."""
        try:
            session = Session(self._home, name)
        except FreecloudError as error:
            if sqlstate(error) != NO_DATABASE:
                raise
            return []
        with closing(session):
            session.run(BEGIN)
            return _PointDump(session.rows, name, writer, base.get(name, [])).records(reader)
