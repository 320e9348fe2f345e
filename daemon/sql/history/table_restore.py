"""Brings a table back from the history: under its own name if it was dropped, and otherwise as a copy beside it."""

# ruff: noqa: S608 - the queries are assembled from constants and quoted names

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from daemon.sql.dump import default_privileges, dumped_objects
from daemon.sql.dump.dumped_objects import identifier, literal
from daemon.sql.dump.grants import Access
from daemon.sql.dump.records import Observer, Record
from daemon.sql.dump.row_batches import Batches
from daemon.sql.dump.session import NO_DATABASE, OWNER, Session, explained, sqlstate
from daemon.sql.dump.syntax import LOCKED, RESTORE_LOCK, restore_is_running
from daemon.sql.history.chunks import ChunkReader
from daemon.sql.history.manifest import StoredRecord, opened, read_manifest
from daemon.sql.history.partial_load import PartialLoad
from daemon.sql.history.saving import Versions
from daemon.sql.history.statements import foreign_key_in, schema_key, split_name, subject_of, unquoted, used_by
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FailedError, FreecloudError, MissingError, UsageError

TABLES = """\
SELECT c.oid::regclass::text, c.oid FROM pg_catalog.pg_class c
WHERE c.relkind IN ('r', 'v', 'm', 'S') AND c.relnamespace IN ({})"""

HAS_CONSTRAINT = "SELECT 1 FROM pg_catalog.pg_constraint WHERE conrelid = {}::regclass AND quote_ident(conname) = {}"

UNFINISHED = "freecloud_restoring"
"""The name of a copy until it has all rows."""

NAME_BYTES_MAX = 63
AS_COPY = "restore a copy with `--as NAME`"


@dataclass(frozen=True, slots=True)
class Wanted:
    """A table to restore.

    Args:
        table: Its name, with or without the schema. `SCHEMA.*` means all dropped objects of a schema.
        name: The name of the copy, or "" for the default.
    """

    database: str
    table: str
    name: str = ""


@dataclass(frozen=True, slots=True)
class _Found:
    point: str
    records: list[StoredRecord]
    tables: list[StoredRecord]


class _Present:
    """The relations that a database has now."""

    def __init__(self, home: Path, database: str) -> None:
        self.exists = True
        self.oids: dict[str, str] = {}
        try:
            session = Session(home, database)
        except FreecloudError as error:
            if sqlstate(error) != NO_DATABASE:
                raise
            self.exists = False
            return
        with closing(session):
            self.oids = {str(name): str(oid) for name, oid in session.rows(TABLES.format(dumped_objects.OWN_SCHEMAS))}
            self._versions = Versions(session.rows).by_database.get(database, {})

    def is_unchanged(self, table: StoredRecord) -> bool:
        """Return whether the table has not been written since it was saved."""
        if (oid := self.oids.get(table.header["table"])) is None or oid not in self._versions:
            return False
        return str(table.header["version"]).split(".")[:3] == self._versions[oid].split(".")


def restore_table(
    home: Path, reader: ChunkReader, points: Sequence[tuple[str, str]], wanted: Wanted, observer: Observer
) -> dict[str, Any]:
    """Restore from the newest of these points, given by id and root, in which the table is not as it is now."""
    with explained(f"cannot restore {wanted.table}"):
        present = _Present(home, wanted.database)
        found = _find(reader, points, wanted, present)
        if not present.exists:
            with closing(Session(home)) as session:
                session.alone("", f"CREATE DATABASE {identifier(wanted.database)}")
        table = found.tables[0].header["table"]
        if not wanted.name and table not in present.oids:
            names, rows = _restore_dropped(home, reader, found, wanted, observer)
            return {"point": found.point, "tables": names, "rows": rows, "copy_of": None}
        with closing(Session(home, wanted.database)) as session:
            copy = _Copy(session, reader, found, wanted, observer).restore()
        return {"point": found.point, "tables": [copy], "rows": found.tables[0].header["rows"], "copy_of": table}


def _find(reader: ChunkReader, points: Sequence[tuple[str, str]], wanted: Wanted, present: _Present) -> _Found:
    is_schema = wanted.table.endswith(".*")
    if is_schema and wanted.name:
        raise UsageError("a name for the copy needs a single table")
    unchanged: _Found | None = None
    for point, root in reversed(points):
        records = read_manifest(reader, root).get(wanted.database, [])
        tables = _matching([each for each in records if each.kind == "rows"], wanted.table)
        if is_schema:
            tables = [each for each in tables if each.header["table"] not in present.oids]
        elif len(tables) > 1:
            choices = ", ".join(each.header["table"] for each in tables)
            raise UsageError(f"the table name {wanted.table!r} is ambiguous", hint=f"use one of {choices}")
        if not tables:
            continue
        if not present.is_unchanged(tables[0]):
            return _Found(point, records, tables)
        unchanged = unchanged or _Found(point, records, tables)
    if unchanged is not None:
        return unchanged
    where = f"the point {points[0][0]}" if len(points) == 1 else "the SQL history"
    what = f"dropped table in {wanted.table!r}" if is_schema else f"table {wanted.table!r}"
    hint = "`freecloud db history tables` lists the tables"
    raise MissingError(f"{where} has no {what} in the database {wanted.database}", hint=hint)


def _matching(tables: list[StoredRecord], wanted: str) -> list[StoredRecord]:
    """Take a name with or without its schema and its quotes."""

    def spellings(table: StoredRecord) -> tuple[str, ...]:
        schema, name = map(unquoted, split_name(table.header["table"]))
        return name, f"{schema}.{name}", f"{schema}.*"

    if exact := [each for each in tables if each.header["table"] == wanted]:
        return exact
    found = [each for each in tables if unquoted(wanted) in spellings(each)]
    if found or '"' in wanted:
        return found
    return [each for each in tables if wanted.lower() in spellings(each)]


def _restore_dropped(
    home: Path, reader: ChunkReader, found: _Found, wanted: Wanted, observer: Observer
) -> tuple[list[str], int]:
    """Return the names of the restored tables, and the number of their rows."""
    tables = [each.header["table"] for each in found.tables]
    schema = split_name(tables[0])[0] if wanted.table.endswith(".*") else ""
    later = _statements(reader, found.records)[2]
    for with_views in (True, False):
        load = _DroppedLoad(home, wanted.database, observer, tables, schema, later, with_views=with_views)
        with closing(load):
            try:
                for record in opened(reader, found.records[1:]):
                    load.add(record)
            except FailedError as error:
                if load.tables or not load.views:
                    error.hint = error.hint or f"nothing was changed; {AS_COPY}"
                    raise
                observer.warn(f"the views {', '.join(sorted(load.views))} are left out: {error.why}")
                continue
            return sorted(key for key in load.selected if load.saved.kinds.get(key) == "TABLE"), load.rows
    raise AssertionError("the second attempt has no views, and so raises")


class _DroppedLoad(PartialLoad):
    """Creates dropped tables, the missing objects that they need, and the views and foreign keys that needed them."""

    def __init__(
        self,
        home: Path,
        database: str,
        observer: Observer,
        tables: list[str],
        schema: str,
        later: list[str],
        *,
        with_views: bool,
    ) -> None:
        super().__init__(home, database, observer)
        self._wanted, self._schema, self._with_views = tables, schema, with_views
        self._later = later  # the statements that follow the rows; their triggers and defaults need functions too
        self._incoming: set[tuple[str, str]] = set()  # the table and name of each foreign key that was added to others
        self.views: set[str] = set()

    def select(self, access: Access) -> None:
        missing = {key: kind for key, kind in self.saved.kinds.items() if key not in self.present}
        in_schema = [key for key in missing if self._schema and split_name(key)[0] == self._schema]
        self._add_with_needs([*self._wanted, *in_schema], missing)
        views = [key for key, kind in missing.items() if kind.endswith("VIEW") and self._with_views]
        for view in views:  # each follows those that it reads
            used = {key for text in self.saved.statements[view] for key in used_by(text)} - {view}
            relations = {key for key in used if missing.get(key, "").endswith(("TABLE", "VIEW"))}
            if view not in self.selected and relations and relations <= self.selected:
                self._add_with_needs([view], missing)
                self.views.add(view)

    def _add_with_needs(self, keys: list[str], missing: dict[str, str]) -> None:
        while keys:
            if (key := keys.pop()) in self.selected or key not in missing:
                continue
            self.selected.add(key)
            keys.append(schema_key(split_name(key)[0]))
            for text in (*self.saved.statements[key], *self._later_of(key)):
                keys += used_by(text)
                if missing[key] == "FUNCTION":  # a body need not qualify its names
                    words = set(re.findall(r"\w+", text.lower()))
                    callees = [other for other, kind in missing.items() if kind in ("FUNCTION", "TYPE")]
                    keys += [other for other in callees if unquoted(split_name(other)[1]).lower() in words]

    def _later_of(self, key: str) -> list[str]:
        return [text for text in self._later if self.saved.object_of(text) == key and not foreign_key_in(text)]

    def grant(self, access: Access) -> None:
        for text in self.of_selection(self.saved.access):
            if text.startswith(("GRANT ", "REVOKE ")):
                self.attempt(text, text)

    def add(self, record: Record) -> None:
        header = record.header
        if record.kind == "grant" and self.saved.object_of(header["sql"]) in self.selected:
            self.attempt(f"SET LOCAL ROLE {identifier(header['grantor'])}; {header['sql']}", header["sql"])
        elif record.kind == "foreign_key" and (header["table"], header["name"]) in self._incoming:
            self.load.apply(record)
        else:
            super().add(record)

    def after_rows(self, statements: list[str]) -> Iterator[str]:
        yield from super().after_rows(statements)
        for text in statements:
            table, foreign_key = subject_of(text), foreign_key_in(text)
            if foreign_key is None or foreign_key[1] not in self.selected or table not in self.present:
                continue
            name = foreign_key[0]
            if list(self.session.rows(HAS_CONSTRAINT.format(literal(table), literal(name)))):
                continue
            if self.attempt(text, f"the foreign key {name} of {table}"):
                self._incoming.add((table, name))


class _Copy:
    """Creates a table with the saved columns, primary key, rows and owner. It runs no user's code.

    The rows are committed in batches under the name `UNFINISHED`, so the copy can have any size.
    """

    def __init__(
        self, session: Session, reader: ChunkReader, found: _Found, wanted: Wanted, observer: Observer
    ) -> None:
        self._session, self._reader, self._found, self._wanted = session, reader, found, wanted
        self._observer = observer
        self._header = found.tables[0].header
        self._schema, self._saved_name = split_name(self._header["table"])
        self._unfinished = f"{self._schema}.{UNFINISHED}"

    def restore(self) -> str:
        """Return the copy's name."""
        session = self._session
        try:
            session.run(RESTORE_LOCK)
        except FreecloudError as error:
            raise restore_is_running(self._wanted.database) if sqlstate(error) == LOCKED else error from None
        name = self._free_name()
        self._create(name)
        try:
            self._fill()
            finish = [f"ALTER TABLE {self._unfinished} RENAME TO {name}"]
            if list(
                session.rows(f"SELECT 1 FROM pg_catalog.pg_roles WHERE rolname = {literal(self._header['owner'])}")
            ):
                finish.append(f"ALTER TABLE {self._schema}.{name} OWNER TO {identifier(self._header['owner'])}")
            session.commit(finish)
        except FreecloudError:
            with suppress(FreecloudError):  # the next restore drops it
                session.run(f"DROP TABLE IF EXISTS {self._unfinished}")
            raise
        return f"{self._schema}.{name}"

    def _free_name(self) -> str:
        suffix = f"_at_{self._found.point}"
        stem = unquoted(self._saved_name).encode()[: NAME_BYTES_MAX - len(suffix)].decode(errors="ignore")
        given = self._wanted.name
        plain = (unquoted(given) if '"' in given else given.lower()) or stem + suffix
        if len(plain.encode()) > NAME_BYTES_MAX or ("." in given and '"' not in given):
            why = f"it must have no schema, and at most {NAME_BYTES_MAX} bytes"
            raise UsageError(f"invalid name {given!r} for the copy", why=why)
        ((name,),) = self._session.rows(f"SELECT quote_ident({literal(plain)})")
        ((taken,),) = self._session.rows(f"SELECT to_regclass({literal(f'{self._schema}.{name}')})")
        if taken is not None:
            raise ConflictError(f"{taken} already exists", hint=f"drop it, or {AS_COPY}")
        return str(name)

    def _create(self, name: str) -> None:
        session, header = self._session, self._header
        parts = list(self._columns())
        key_columns = set(re.findall(r'"(?:[^"]|"")*"|\w+', header["key"].partition("(")[2].rpartition(")")[0]))
        if header["key"] and key_columns <= set(header["columns"]):
            parts.append(header["key"])
        table = f"{self._schema}.{name}"
        session.commit(
            [
                f"CREATE SCHEMA IF NOT EXISTS {self._schema}",
                f"DROP TABLE IF EXISTS {self._unfinished}",
                *default_privileges.exact(session.rows, undo=True, role=OWNER),
                f"CREATE TABLE {table} ({', '.join(parts)}){header['sharding']}",
                f"ALTER TABLE {table} RENAME TO {UNFINISHED}",
                *default_privileges.exact(session.rows, role=OWNER),
            ]
        )

    def _columns(self) -> Iterator[str]:
        """Yield the columns' definitions. One whose type has been dropped, or has lost a label, becomes text."""
        definitions = _statements(self._reader, self._found.records)[0]
        saved = {subject_of(text): text for text in definitions if text.startswith("CREATE TYPE ")}
        present = {subject_of(each.name): each.statements[0] for each in dumped_objects.enums(self._session.rows)}
        for name, kind, expression in self._header["definitions"]:
            if any(not each.startswith("pg_catalog.") and each[0] not in "0123456789" for each in used_by(expression)):
                self._observer.warn(f"the generated column {name} is left out, because it needs a function or a type")
                continue
            if user_type := subject_of(kind):
                ((exists,),) = self._session.rows(f"SELECT to_regtype({literal(user_type)})")
                if exists is None or not _labels(saved.get(user_type, "")) <= _labels(present.get(user_type, "")):
                    self._observer.warn(f"the column {name} is restored as text, because {user_type} has changed")
                    kind = "text[]" if kind.endswith("[]") else "text"
            if f"shard_key = {literal(unquoted(name))}" in self._header["sharding"]:
                kind += " NOT NULL"
            yield f"{name} {kind}" + (f" GENERATED ALWAYS AS ({expression}) STORED" if expression else "")

    def _fill(self) -> None:
        columns, done = self._header["columns"], 0
        text = f"COPY {self._unfinished} {f'({", ".join(columns)})' if columns else ''} FROM stdin"
        for batch, _ in Batches().cut(self._reader.lines(self._found.tables[0].root)):
            if batch:
                self._session.alone("", text, b"".join(batch))
                done += len(batch)
                self._observer.progress(f"{done} of {self._header['rows']} rows")


def _statements(reader: ChunkReader, records: list[StoredRecord]) -> list[list[str]]:
    groups = (each for each in records if each.kind == "statements")
    return [[json.loads(line) for line in reader.lines(each.root)] for each in groups]


def _labels(create_type: str) -> set[str]:
    return set(re.findall(r"'(?:[^']|'')*'", create_type.partition(" AS ENUM (")[2]))
