"""Tells which object a saved statement belongs to, and renames objects in it.

Records have no dependencies, but their statements qualify every name. An object's *key* is that name, followed by "("
for a function, or `SCHEMA name` for a schema.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from daemon.sql.dump.definition_order import TOKEN
from daemon.sql.dump.dumped_objects import literal
from daemon.sql.dump.records import OWNED, POSITION
from daemon.sql.dump.session import OWNER
from daemon.sql.schema_renaming import qualifier_pattern, with_search_path

_NAME = r'(?:"(?:[^"]|"")*"|\w[\w$]*)'
_OF_SCHEMA = re.compile(rf"(?:CREATE|ALTER|COMMENT ON|(?:GRANT|REVOKE) [A-Z]+ ON) SCHEMA (?:IF NOT EXISTS )?({_NAME})")
_INDEX = re.compile(rf"CREATE (?:UNIQUE )?INDEX ({_NAME}) ON ")
_CREATES = re.compile(r"CREATE (TABLE|VIEW|MATERIALIZED VIEW|TYPE|SEQUENCE|FUNCTION|SCHEMA) ")
_FOREIGN_KEY = re.compile(
    rf"ALTER TABLE {_NAME}\.{_NAME} ADD CONSTRAINT ({_NAME}) FOREIGN KEY \((?:{_NAME}(?:, )?)+\) "
    rf"REFERENCES ({_NAME}\.{_NAME})"
)
_CONSTRAINT_COMMENT = re.compile(rf"COMMENT ON CONSTRAINT ({_NAME}) ON ")


def split_name(key: str) -> tuple[str, str]:
    """Return the schema and the name in an object's key, as SQL writes them."""
    found = re.match(rf"({_NAME})\.({_NAME})", key)
    return (found[1], found[2]) if found else ("", key)


def schema_key(schema: str) -> str:
    return f"SCHEMA {schema}"


def unquoted(name: str) -> str:
    return re.sub(r'"((?:[^"]|"")*)"', lambda found: found[1].replace('""', '"'), name)


def _text_of(string: str) -> str:
    """Undo `literal`."""
    text = string.removeprefix("E")[1:-1].replace("''", "'")
    return text.replace("\\\\", "\\") if string.startswith("E") else text


def _names_in(text: str) -> Iterator[str]:
    for token in TOKEN.finditer(text):
        if token["regclass"]:
            yield token["string"].replace("''", "'")
        elif token["qualified"]:
            yield token["qualified"] + token["call"]


def subject_of(text: str) -> str:
    """Return the key of the object that a statement defines or changes, or "" if it is the database's."""
    if found := _OF_SCHEMA.match(text):
        return schema_key(found[1])
    if found := POSITION.fullmatch(text):
        return _text_of(f"{found[1]}'{found[2]}'")
    return next(_names_in(text), "")


def used_by(text: str) -> set[str]:
    """Return the keys that a statement may name, outside a function's body."""
    return {key for name in _names_in(text) for key in (name, name.removesuffix("("))}


def foreign_key_in(text: str) -> tuple[str, str] | None:
    """Return the name and the referenced table of the foreign key that a statement adds."""
    found = _FOREIGN_KEY.match(text)
    return (found[1], found[2]) if found else None


def commented_constraint(text: str) -> str:
    found = _CONSTRAINT_COMMENT.match(text)
    return found[1] if found else ""


class SavedObjects:
    """The objects of a saved database, read from its first two `statements` records."""

    def __init__(self, definitions: list[str], access: list[str]) -> None:
        self.definitions, self.access = definitions, access
        self.kinds: dict[str, str] = {}
        """By key. An index or a sequence that belongs to a table is not listed."""
        self.parts: dict[str, str] = {}
        """The table of each of those."""
        self.statements: dict[str, list[str]] = {}
        for text in definitions:
            self._note(text)
        for text in definitions:
            self.statements.setdefault(self.object_of(text), []).append(text)
        self._owners = {subject_of(text): unquoted(found[4]) for text in access if (found := OWNED.fullmatch(text))}

    def _note(self, text: str) -> None:
        subject = subject_of(text)
        if found := _CREATES.match(text):
            self.kinds[subject] = found[1]
        if found := _INDEX.match(text):
            self.parts[f"{split_name(subject)[0]}.{found[1]}"] = subject
        elif text.startswith("ALTER SEQUENCE "):  # OWNED BY
            self.parts[subject] = list(_names_in(text))[1]
            del self.kinds[subject]
        elif text.startswith(("CREATE TABLE ", "ALTER TABLE ")):
            self.parts |= {token["qualified"]: subject for token in TOKEN.finditer(text) if token["sequence"]}

    def object_of(self, text: str) -> str:
        """Return the key of the object that a statement belongs to."""
        subject = subject_of(text)
        return self.parts.get(subject, subject)

    def owner_of(self, key: str) -> str:
        return self._owners.get(key, OWNER)

    def with_parts(self, keys: Iterable[str]) -> set[str]:
        whole = set(keys)
        return whole | {part for part, table in self.parts.items() if table in whole}


class Renaming:
    """Moves objects into another schema, wherever statements name them.

    Args:
        app_schema: The schema that a function's own search path may name.
    """

    def __init__(self, keys: Iterable[str], app_schema: str, schema: str) -> None:
        self._app_schema, self._schema = app_schema, schema
        by_schema: dict[str, list[str]] = {}
        self._new: dict[str, str] = {}
        for old_schema, name in map(split_name, keys):
            by_schema.setdefault(unquoted(old_schema), []).append(unquoted(name))
            self._new[f"{old_schema}.{name}"] = f"{schema}.{name}"
        self._qualifiers = [qualifier_pattern(old, names) for old, names in by_schema.items()]

    def name(self, key: str) -> str:
        name = key.removesuffix("(")
        return self._new.get(name, name) + key[len(name) :]

    def statement(self, text: str) -> str:
        if not self._new:
            return text
        if POSITION.fullmatch(text):
            sequence = subject_of(text)
            return text.replace(literal(sequence), literal(self.name(sequence)), 1)
        renamed = TOKEN.sub(self._token, text)
        if not text.startswith("CREATE FUNCTION "):
            return renamed
        for qualifier in self._qualifiers:
            renamed = qualifier.sub(self._schema, renamed)
        return with_search_path(renamed, self._app_schema, self._schema)

    def header(self, header: Mapping[str, object]) -> dict[str, object]:
        return {**header} | {field: self.name(str(header[field])) for field in ("table", "view") if field in header}

    def _token(self, token: re.Match[str]) -> str:
        if token["regclass"]:
            name = self.name(token["string"].replace("''", "'"))
            return "'" + name.replace("'", "''") + "'" + token["regclass"]
        if token["qualified"]:
            return (token["sequence"] or "") + self.name(token["qualified"])
        return token[0]
