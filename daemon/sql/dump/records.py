"""The records in which a whole-mesh backup and the SQL history store one database.

In order:

    database     {name, attached}: begins a database; a second one of the same name replaces the first
    statements   the body has one SQL statement per line, as a JSON string
    grant        {grantor, sql}: a GRANT that a role other than the owner has made
    rows         {table, columns, owner}: the body is in the text format of COPY
    refresh      {view, owner}: computes a materialized view
    check        {table, name, owner}: validates a check
    foreign_key  {table, name, owner}: validates a foreign key
    end          ends the database

A built-in database has three `statements` records: its definitions, its owners and privileges, and what follows the
rows. Roles and databases have their plain names. Other names are written as in SQL.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Protocol

from daemon.sql.dump.syntax import NAME

CONTENT_KINDS = ("statements", "grant", "rows", "refresh", "check", "foreign_key", "end")
"""The kinds that follow a `database` record."""

EXTENSION = re.compile(rf"(?:(?:ALTER|SET) ROLE {NAME}(?: SUPERUSER)?; )*CREATE EXTENSION ({NAME} WITH SCHEMA {NAME});")
OWNED = re.compile(rf'ALTER (([A-Z ]+) ({NAME}).*) OWNER TO ("(?:[^"]|"")*");', re.S)
POSITION = re.compile(r"SELECT pg_catalog\.setval\((E?)'(.*)', -?\d+, \w+\);", re.S)
"""These match the statements that create an extension, set an owner, and set the position of a sequence."""


class Record(Protocol):
    @property
    def kind(self) -> str: ...

    @property
    def header(self) -> Mapping[str, Any]: ...

    @property
    def body(self) -> Iterable[bytes]:
        """Yields whole lines, until the next record is requested."""


class RecordWriter(Protocol):
    def add(self, kind: str, header: Mapping[str, Any], body: Iterable[bytes] = ()) -> None: ...


class Observer(Protocol):
    """Follows the dump or the load of a database."""

    def progress(self, text: str, /) -> None: ...

    def warn(self, text: str, /) -> None: ...

    def warn_of_omission(self, text: str, /) -> None:
        """Warn that the records lack something that the database has."""

    def warn_of_partial(self, database: str, text: str, /) -> None:
        """Warn that the database lacks something that the records have."""


def statement_lines(statements: Iterable[str]) -> Iterator[bytes]:
    """Encode the body of a `statements` record."""
    return (json.dumps(text).encode() + b"\n" for text in statements)
