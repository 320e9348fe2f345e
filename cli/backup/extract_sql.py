"""A database or table of a backup, written as a script like that of `freecloud db backup`.

`db restore` and psql load it, into a mesh or into PostgreSQL. The patterns here match what `record_dump` writes:
three `statements` entries per database, with its definitions, its owners and privileges, and what follows the rows.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from typing import BinaryIO

from cli.backup.extract_table import ABSENT, INDEX, QUALIFIED, TableSelection, function_names
from daemon.backup.archiving.archive import Entry, Json
from daemon.backup.archiving.sections import Counts, not_in_backup, unknown_entry
from daemon.sql.dump.definition_order import in_dependency_order
from daemon.sql.dump.dumped_objects import identifier, tolerating
from daemon.sql.dump.dumping import BEFORE_ROWS, END, NO_ROWS_MORE, SETTINGS
from daemon.sql.dump.other_engines import DEFINES_TABLE, sharding_as_comment
from daemon.sql.dump.records import EXTENSION, OWNED
from daemon.sql.dump.session import BLOCK_BYTES
from daemon.sql.dump.syntax import NAME
from mesh.errors import MissingError

APP_ROLE = re.compile(r"app_[a-z0-9_]+")
PUBLIC_EXECUTE = re.compile(r"(?:REVOKE ALL|GRANT EXECUTE) ON (FUNCTION .*) (?:FROM|TO) PUBLIC;", re.S)
DEFINER = re.compile(rf"CREATE FUNCTION ({QUALIFIED})\(.*^[A-Z ]* SECURITY DEFINER", re.S | re.M)
CONSTRAINT = re.compile(rf"ALTER TABLE ({QUALIFIED}) ADD CONSTRAINT ({NAME}) CHECK ")
PUBLIC_SCHEMA = ("CREATE SCHEMA IF NOT EXISTS public;", "DROP SCHEMA IF EXISTS public;")
WITH_TRIGGERS = tolerating("RESET session_replication_role;", {"insufficient_privilege": ""})
NOT_VALIDATED = "integrity_constraint_violation OR data_exception"


def write_script(
    entries: Iterator[Entry],
    file: BinaryIO,
    database: str,
    table: str | None,
    warn: Callable[[str], None],
    *,
    data_only: bool = False,
) -> Counts:
    names: list[str] = []
    roles: dict[str, Json] = {}
    script: _Script | None = None
    for entry in entries:
        if entry.kind == "roles":
            roles |= {identifier(role["name"]): role for role in entry.header["roles"]}
        elif entry.kind == "database":
            names.append(entry.header["name"])
            if names[-1] == database and entry.header["attached"]:
                raise MissingError(f"the backup has no contents of {database}", why="it is an attached database")
            script = _Script(file, database, table, roles, data_only) if names[-1] == database else None
        elif script is not None and entry.kind == "end":
            return script.finish(warn)
        elif script is not None:
            script.add(entry)
    raise not_in_backup(f"database {database!r}", names)


class _Script:
    """Writes one database of a backup as a SQL script.

    If the backup retried the database, each attempt gets a new instance, which truncates the output file.
    """

    def __init__(
        self, file: BinaryIO, database: str, table: str | None, roles: dict[str, Json], data_only: bool
    ) -> None:
        file.seek(0)
        file.truncate()
        self._file, self._database, self._table, self._roles, self._data_only = file, database, table, roles, data_only
        self._groups: list[list[str]] = []
        self._selection: TableSelection | None = None
        self._unsafe_checks: set[tuple[str, ...]] = set()
        self._counts = {"tables": 0, "rows": 0}
        self._warnings: list[str] = []

    def add(self, entry: Entry) -> None:
        header = entry.header
        if entry.kind == "statements":
            self._groups.append([json.loads(line) for line in entry.body])
            if len(self._groups) == 2:
                self._before_rows(in_dependency_order(_portable(self._groups[0])))
            elif len(self._groups) == 3:
                self._after_rows(self._groups[2])
        elif entry.kind not in ("rows", "refresh", "check", "foreign_key", "grant"):
            raise unknown_entry(entry)
        elif entry.kind == "grant" or (self._selection and header.get("table") != self._selection.table):
            return
        elif entry.kind == "rows":
            self._copy(header["table"], header["columns"], entry.body)
        elif entry.kind == "refresh":
            self._write([f"REFRESH MATERIALIZED VIEW {header['view']};"])
        elif not self._data_only:
            self._validate(header["table"], header["name"])

    def finish(self, warn: Callable[[str], None]) -> Counts:
        self._write([*self._function_access(), *self._app_owners(), END])
        for text in self._warnings:
            warn(text)
        return self._counts

    def _before_rows(self, definitions: list[str]) -> None:
        if self._table is not None:
            self._selection = TableSelection(definitions, self._database, self._table)
            definitions = self._selection.without_triggers() if self._data_only else self._selection.definitions()
            self._warnings += self._selection.warnings
        self._write([SETTINGS, "SET check_function_bodies = off;"])
        plain = [text for text in definitions if not INDEX.match(text)]
        written = [sharding_as_comment(text) if text.startswith(DEFINES_TABLE) else text for text in plain]
        if written != plain:
            self._warnings.append("sharded tables stay sharded only if `freecloud db restore` loads this script")
        self._write([*written, *self._app_owners(), BEFORE_ROWS, *filter(INDEX.match, definitions)])

    def _after_rows(self, statements: list[str]) -> None:
        calls = [f"{name}(" for name in function_names(self._groups[0])]
        for text in statements:
            if (check := CONSTRAINT.match(text)) and any(call in text for call in calls):
                self._unsafe_checks.add(check.groups())
        if self._selection is not None and self._data_only:
            statements = [*self._selection.positions(statements), WITH_TRIGGERS]
        elif self._selection is not None:
            statements = self._selection.after_rows(statements)
        self._write(statements)

    def _copy(self, table: str, columns: list[str], body: BinaryIO) -> None:
        self._counts["tables"] += 1
        self._write([f"COPY {table} ({', '.join(columns)}) FROM stdin;" if columns else f"COPY {table} FROM stdin;"])
        while block := body.read(BLOCK_BYTES):
            self._counts["rows"] += block.count(b"\n")
            self._file.write(block)
        self._write([NO_ROWS_MORE])

    def _validate(self, table: str, name: str) -> None:
        if (table, name) in self._unsafe_checks:  # the function would get the privileges of the role that loads
            self._warnings.append(f"the check {name} of {table} calls a function, so it is added as NOT VALID")
            return
        errors = {NOT_VALIDATED: f"the constraint {name} of {table} stays NOT VALID", "undefined_object": ""}
        self._write([tolerating(f"ALTER TABLE {table} VALIDATE CONSTRAINT {name};", errors)])

    def _app_owners(self) -> Iterator[str]:
        """Name what apps own in their schemas, in the comments that `db restore` reads."""
        for found in filter(None, map(OWNED.fullmatch, self._groups[1])):
            if _is_of_app(found) and (self._selection is None or self._selection.has(found[1])):
                yield f"-- {found[3]} owns {json.dumps(found[1])}"

    def _function_access(self) -> Iterator[str]:
        """Close the functions that were closed, and the SECURITY DEFINER ones that would gain privileges."""
        closed: dict[str, bool] = {}
        for found in filter(None, map(PUBLIC_EXECUTE.fullmatch, self._groups[1])):
            closed[found[1]] = found[0].startswith("REVOKE")
        definers = tuple(f"FUNCTION {found[1]}(" for found in map(DEFINER.match, self._groups[0]) if found)
        for found in filter(None, map(OWNED.fullmatch, self._groups[1])):
            if found[1].startswith(definers) and not self._roles[found[4]]["superuser"] and not _is_of_app(found):
                closed[found[1]] = True
        for function in filter(closed.get, closed):
            if self._selection is None or self._selection.has(function):
                yield tolerating(f"REVOKE EXECUTE ON {function} FROM PUBLIC;", {ABSENT: ""})

    def _write(self, lines: Iterable[str]) -> None:
        self._file.writelines(f"{line}\n".encode() for line in lines)


def _is_of_app(owned: re.Match[str]) -> bool:
    _, kind, schema, owner = owned.groups()
    return kind != "DATABASE" and owner == identifier(schema) and APP_ROLE.fullmatch(schema) is not None


def _portable(definitions: list[str]) -> Iterator[str]:
    """Leave out what needs the mesh's roles, or would change the target's `public` schema."""
    for text in definitions:
        if extension := EXTENSION.match(text):
            yield f"CREATE EXTENSION IF NOT EXISTS {extension[1]};"
        elif text not in PUBLIC_SCHEMA and not text.startswith("SET "):
            yield text
