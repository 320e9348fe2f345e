"""Loads some objects of a saved database into one that is in use, in one transaction.

`daemon.sql.dump.record_load` does the loading, and keeps users' code from running with a superuser's privileges.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from daemon.sql.dump import default_privileges
from daemon.sql.dump.dumped_objects import identifier
from daemon.sql.dump.grants import Access
from daemon.sql.dump.other_engines import DEFINES_TABLE, sharding_of, without_sharding
from daemon.sql.dump.record_load import DatabaseLoad
from daemon.sql.dump.records import EXTENSION, Observer, Record, statement_lines
from daemon.sql.dump.roles import read_roles
from daemon.sql.dump.row_batches import BATCH_BYTES, ROW_BYTES
from daemon.sql.dump.session import OWNER, Transaction, explained, sqlstate
from daemon.sql.history.manifest import OpenRecord
from daemon.sql.history.statements import (
    Renaming,
    SavedObjects,
    commented_constraint,
    foreign_key_in,
    schema_key,
    subject_of,
    used_by,
)
from mesh.errors import FreecloudError

SHARDED_BYTES_MAX = 2 * BATCH_BYTES
"""One transaction can hold few sharded rows. Tables with more are committed whole, and then converted."""

NOT_APPLICABLE = ("42", "0LP01", "22023", "3F000")
"""The SQLSTATEs of a statement whose role, column or object is missing."""


class PartialLoad:
    """The steps that restoring an app and restoring a dropped table share. A subclass chooses objects and grants.

    Attributes:
        selected: The keys of the saved objects that are loaded.
        present: The owner of each object that the database had at the start, by key.
    """

    def __init__(self, home: Path, database: str, observer: Observer) -> None:
        self.database, self.observer = database, observer
        self.session = Transaction(home, database)
        self.saved = SavedObjects([], [])
        self.selected: set[str] = set()
        self.present: dict[str, str] = {}
        self.renaming = Renaming((), "", "")
        self.tables = self.rows = 0
        self._groups: list[list[str]] = []
        self.load = DatabaseLoad(database, {}, observer)
        self._defaults: list[str] = []
        self._sharding: dict[str, str] = {}
        self._sharded_bytes = 0
        self._omitted_keys: set[tuple[str, str]] = set()  # the table and name of foreign keys

    def select(self, access: Access) -> None:
        """Set `selected`, and make room for those objects. `access` describes the present ones."""
        raise NotImplementedError

    def grant(self, access: Access) -> None:
        """Set the privileges of the objects, which have just been created."""
        raise NotImplementedError

    def owner_of(self, saved_owner: str) -> str:
        return saved_owner

    def may_refer_to(self, table: str) -> bool:
        return table in self.selected or table in self.present

    def add(self, record: Record) -> None:
        """Take the next record. The `end` record commits."""
        header = record.header
        if record.kind == "statements":
            self._groups.append([json.loads(line) for line in record.body])
            if len(self._groups) == 2:
                self._define(SavedObjects(*self._groups))
            elif len(self._groups) == 3:
                self._run(self.after_rows(self._groups[2]))
        elif record.kind == "end":
            self._finish()
        else:
            relation = header.get("table", header.get("view"))
            if relation in self.selected and (relation, header.get("name")) not in self._omitted_keys:
                self._apply(record.kind, header, record.body)

    def close(self) -> None:
        self.session.close()

    def attempt(self, text: str, what: str) -> bool:
        """Run a statement, or warn that `what` is left out because it needs something that is missing."""
        try:
            self.session.commit([text])
        except FreecloudError as error:
            if not sqlstate(error).startswith(NOT_APPLICABLE):
                raise
            self.observer.warn(f"{what} is left out: {error.what}")
            return False
        return True

    def after_rows(self, statements: list[str]) -> Iterator[str]:
        for text in self.of_selection(statements):
            table, foreign_key = subject_of(text), foreign_key_in(text)
            if foreign_key is not None and not self.may_refer_to(foreign_key[1]):
                self._omitted_keys.add((table, foreign_key[0]))
                self.observer.warn(f"the foreign key {foreign_key[0]} from {table} to {foreign_key[1]} is left out")
            elif (table, commented_constraint(text)) not in self._omitted_keys:
                yield self.renaming.statement(text)

    def of_selection(self, statements: Iterable[str]) -> Iterator[str]:
        return (text for text in statements if self.saved.object_of(text) in self.selected)

    def _define(self, saved: SavedObjects) -> None:
        session, self.saved = self.session, saved
        access = Access(session.rows, self.database, with_objects=True)
        self.present = {subject_of(f"ALTER {kind} {name}"): owner for kind, name, owner in access.objects}
        self.select(access)
        roles = {role["name"]: role for role in read_roles(session.rows)}
        owners = {self.owner_of(saved.owner_of(key)) for key in self.selected}
        session.commit(f"CREATE ROLE {identifier(name)}" for name in sorted(owners - roles.keys()))
        # The superuser's default privileges would add grants to the objects that it creates here.
        self._defaults = default_privileges.exact(session.rows, role=OWNER)
        session.commit(default_privileges.exact(session.rows, undo=True, role=OWNER))
        definitions = list(self._definitions())
        named = {key for text in definitions for key in used_by(text)}
        self.load = DatabaseLoad(self.database, roles, self.observer)
        self.load.begin_within(session, lambda function: subject_of(function) in named)
        self._run(definitions)
        self._run(self.ownership())
        self.grant(access)

    def ownership(self) -> Iterator[str]:
        return (text for text in self.of_selection(self.saved.access) if text.startswith("ALTER "))

    def _definitions(self) -> Iterator[str]:
        for text in self.saved.definitions:
            if extension := EXTENSION.match(text):
                schema = schema_key(extension[1].partition(" WITH SCHEMA ")[2])
                if self.selected and (schema in self.present or schema in self.selected):
                    yield f"CREATE EXTENSION IF NOT EXISTS {extension[1]};"
            elif self.saved.object_of(text) in self.selected:
                yield self._as_whole_table(self.renaming.statement(text))

    def _as_whole_table(self, text: str) -> str:
        if not text.startswith(DEFINES_TABLE) or not (options := sharding_of(text)):
            return text
        self._sharding[subject_of(text)] = options
        return without_sharding(text)

    def _run(self, statements: Iterable[str]) -> None:
        self.load.apply(OpenRecord("statements", {}, list(statement_lines(statements))))

    def _apply(self, kind: str, saved_header: Mapping[str, Any], body: Iterable[bytes]) -> None:
        header = self.renaming.header(saved_header) | {"owner": self.owner_of(saved_header["owner"])}
        if kind == "rows":
            self.tables += 1
            body = self._counted(body, is_sharded=header["table"] in self._sharding)
        self.load.apply(OpenRecord(kind, header, body))

    def _counted(self, lines: Iterable[bytes], *, is_sharded: bool) -> Iterator[bytes]:
        for line in lines:
            self.rows += 1
            if is_sharded:
                self._sharded_bytes += len(line) + ROW_BYTES
            yield line

    def _finish(self) -> None:
        self.load.apply(OpenRecord("end", {}, ()))
        conversions = {table: f"ALTER TABLE {table} SET {options}" for table, options in self._sharding.items()}
        is_small = self._sharded_bytes <= SHARDED_BYTES_MAX
        self.session.commit([*self._defaults, *(conversions.values() if is_small else ())])
        self.session.run("COMMIT")
        if is_small:
            return
        for table, text in conversions.items():
            self.observer.progress(f"sharding {table}")
            with explained(f"the rows were restored, but {table} is not sharded; run: {text}"):
                self.session.run(text)
