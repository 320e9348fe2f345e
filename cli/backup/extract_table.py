"""Selects the SQL statements that recreate one table from the backup of its whole database.

The result loads into an empty database, and also into the original one after the table was dropped. Schemas,
extensions, enums, sequences and functions that the table needs are therefore created only where they are missing.
So are the tables and views whose row types those functions take or return, but without their rows.
An archive records no dependencies, so they are found by name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from daemon.backup.archiving.sections import not_in_backup
from daemon.sql.dump.definition_order import relations_needed
from daemon.sql.dump.dumped_objects import literal, tolerating
from daemon.sql.dump.other_engines import without_sharding
from daemon.sql.dump.records import POSITION
from daemon.sql.dump.syntax import NAME
from mesh.errors import UsageError

QUALIFIED = rf"{NAME}\.{NAME}"

CREATED = re.compile(rf"CREATE (TABLE|VIEW|MATERIALIZED VIEW|TYPE|SEQUENCE|FUNCTION) (({NAME})\.({NAME}))")
INDEX = re.compile(rf"CREATE (?:UNIQUE )?INDEX ({NAME}) ON (({NAME})\.{NAME}) |COMMENT ON INDEX ({QUALIFIED}) ")
OF_TABLE = re.compile(
    rf"(?:CREATE TABLE|ALTER TABLE|ALTER SEQUENCE {QUALIFIED} OWNED BY|CREATE (?:UNIQUE )?INDEX {NAME} ON"
    rf"|COMMENT ON (?:TABLE|COLUMN|(?:CONSTRAINT|TRIGGER) {NAME} ON)"
    rf'|CREATE TRIGGER (?:"[^"]*"|[^"])*? ON) ({QUALIFIED})'
)
EXTENSION_SCHEMA = re.compile(rf"CREATE EXTENSION IF NOT EXISTS {NAME} WITH SCHEMA ({NAME});")
OBJECT = re.compile(rf"[A-Z ]+ {NAME}(?:\.{NAME})?")

ABSENT = "undefined_table OR undefined_column OR undefined_object OR undefined_function OR invalid_schema_name"


class TableSelection:
    def __init__(self, definitions: list[str], database: str, wanted: str) -> None:
        created = [found for found in map(CREATED.match, definitions) if found]
        self._create = _find([each for each in created if each[1] == "TABLE"], database, wanted)
        self.table = self._create[2]
        self._all = definitions
        self._unused = [each for each in created if each[1] in ("TYPE", "SEQUENCE", "FUNCTION")]
        self.warnings: list[str] = []
        self._made: set[str] = set()  # as "KIND name"

    def has(self, name: str) -> bool:
        """Return whether the statements so far create this object, which is named as in ALTER."""
        return (found := OBJECT.match(name)) is not None and found[0] in self._made

    def definitions(self) -> list[str]:
        """Return the statements that precede the rows."""
        own = self._own(self._all)
        indexes = {f"{found[3]}.{found[1]}" for found in map(INDEX.match, own) if found}
        comments = [found.string for found in map(INDEX.match, self._all) if found and found[4] in indexes]
        extensions = [found for found in map(EXTENSION_SCHEMA.match, self._all) if found]
        schemas = self._schemas([self._create[3], *(each[1] for each in extensions)])
        self._made.add(f"TABLE {self.table}")
        relations = relations_needed(self._all, own)
        for name in relations:
            self.warnings.append(f"{self.table} needs {name}, which the script creates without rows if it is missing")
        needed = [*self._needed_by([*own, *relations.values()]), *filter(None, map(CREATED.match, relations.values()))]
        chosen = {text: text for text in own} | {each.string: self._if_missing(each) for each in needed}
        schemas += self._schemas(each[3] for each in needed)
        ordered = [chosen[text] for text in self._all if text in chosen]
        return [*schemas, *(each.string for each in extensions), *ordered, *comments]

    def without_triggers(self) -> list[str]:
        """Return what precedes the rows of an existing table. Its triggers would change them, or repeat effects."""
        self._made.add(f"SCHEMA {self._create[3]}")  # `db restore` confines the functions of the app that owns it
        triggers = f"pg_catalog.pg_trigger WHERE tgrelid = {literal(self.table)}::regclass AND NOT tgisinternal"
        text = f"PERFORM 1 FROM {triggers}; IF FOUND THEN SET session_replication_role = replica; END IF;"
        return [tolerating(text, {"insufficient_privilege": f"the triggers of {self.table} fire for each row"})]

    def after_rows(self, statements: list[str]) -> list[str]:
        """Return the defaults, constraints, triggers and comments. Those that need an absent table are left out."""
        own, errors = self._own(statements), {ABSENT: f"a part of the definition of {self.table} is left out"}
        needed = self._needed_by(own)
        created = [*self._schemas(each[3] for each in needed), *map(self._if_missing, needed)]
        return [*created, *self.positions(statements), *(tolerating(text, errors) for text in own)]

    def positions(self, statements: list[str]) -> list[str]:
        """Set the table's sequences, unless they are in use, because they must not go back."""
        text, kept = "\n".join(self._own([*self._all, *statements])), []
        for found in filter(None, map(POSITION.fullmatch, statements)):
            name = (found[2].replace("\\\\", "\\") if found[1] else found[2]).replace("''", "'")
            if _mentions(text, name) or f"SEQUENCE {name}" in self._made:
                call = found[0].removeprefix("SELECT ").removesuffix(";")
                is_unused = f"NOT EXISTS (SELECT 1 FROM {name} WHERE is_called)"  # noqa: S608
                kept.append(tolerating(f"PERFORM {call} WHERE {is_unused};", {ABSENT: ""}))
        return kept

    def _own(self, statements: list[str]) -> list[str]:
        return [text for text in statements if (found := OF_TABLE.match(text)) and found[1] == self.table]

    def _needed_by(self, statements: list[str]) -> list[re.Match[str]]:
        """Find what these statements name, and what the bodies of those functions name, even without its schema."""
        before, text = self._unused, "\n".join(statements)
        found = [each for each in before if _mentions(text, each[2])]
        while found:
            self._unused = [each for each in self._unused if each not in found]
            text = "\n".join(each.string for each in found if each[1] == "FUNCTION").lower()
            found = [each for each in self._unused if _mentions(text, each[4].lower())]
        return [each for each in before if each not in self._unused]

    def _if_missing(self, created: re.Match[str]) -> str:
        self._made.add(f"{created[1]} {created[2]}")
        exists = {"duplicate_object OR duplicate_table OR duplicate_function": ""}
        text = without_sharding(created.string) if created[1] == "TABLE" else created.string
        return tolerating(text, exists | {ABSENT: f"{created[2]} is left out"})

    def _schemas(self, names: Iterable[str]) -> list[str]:
        new = [name for name in dict.fromkeys(names) if name != "public" and f"SCHEMA {name}" not in self._made]
        self._made.update(f"SCHEMA {name}" for name in new)
        return [f"CREATE SCHEMA IF NOT EXISTS {name};" for name in new]


def function_names(definitions: list[str]) -> list[str]:
    return [found[2] for found in map(CREATED.match, definitions) if found and found[1] == "FUNCTION"]


def _find(tables: list[re.Match[str]], database: str, wanted: str) -> re.Match[str]:
    """Take a name with or without its schema and its quotes."""
    for name in (_plain(wanted), _plain(wanted) if '"' in wanted else wanted.lower()):
        found = [each for each in tables if each[2] == wanted]
        found = found or [each for each in tables if name in (_plain(each[2]), _plain(each[4]))]
        if len(found) > 1:
            choices = ", ".join(repr(each[2]) for each in found)
            raise UsageError(f"the table name {wanted!r} is ambiguous", hint=f"use one of {choices}")
        if found:
            return found[0]
    raise not_in_backup(f"table {wanted!r} in the database {database}", [each[2] for each in tables])


def _plain(name: str) -> str:
    return re.sub(r'"((?:[^"]|"")*)"', lambda found: found[1].replace('""', '"'), name)


def _mentions(text: str, name: str) -> bool:
    """Look for a name, also inside a string literal."""
    forms = {name, name.replace("'", "''")}
    return any(form in text and re.search(rf"(?<!\w){re.escape(form)}(?!\w)", text) for form in forms)
