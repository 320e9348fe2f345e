"""PostgreSQL judges what lines mean to COPY, how it writes them, and which options it takes."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

import psycopg
import pytest

from query import types
from query.context.settings import DEFAULT_SETTINGS
from query.copying.binary import END, HEADER, binary_writer
from query.copying.options import read_options
from query.copying.rows_in import LineReader
from query.copying.rows_out import header, line_writer
from query.errors import SqlError
from query.parse.command_tree import Copy
from query.parse.statement import parse
from query.prepared import ResultColumn, Row
from tests.postgres import Postgres

TABLES = {"two": ("a", "b"), "one": ("a",), "none": ()}
READING = (
    "",
    "(format csv)",
    "(format csv, header)",
    "(delimiter '|', null 'x')",
    r"(format csv, quote '''', escape '\', null 'x')",
    "(format csv, force_not_null(a), force_null(a))",
    "(format csv, header match)",
    "(header match)",
    "(format csv, escape 'x', delimiter 'y')",
)
PIECES = (
    *(
        "a",
        "b",
        "x",
        "y",
        "\\",
        "\\N",
        "\\.",
        "\\.\n",
        "\n",
        "\n",
        "\r",
        "\r\n",
        "\t",
        "\t",
        ",",
        ",",
        '"',
        '"',
        "'",
        "|",
    ),
    *("\\n", "\\t", "\\x41", "\\101", "\\x", "\\0", "é", "\\xc3\\xa9", "\\xff", " ", '""', "a,b\n", "a\tb\n", "a|b\n"),
)
WRITING = (
    *("format csv", "format csv", "format csv", "format text", "format binary", "format foo", "delimiter ','"),
    *("delimiter '|'", "delimiter 'ab'", "delimiter 'a'", "delimiter '\"'", r"delimiter E'\n'", "delimiter 'é'"),
    *("null 'x'", "null ''", "null '|'", r"null E'a\nb'", "null '\"'", "header", "header false", "header match"),
    *("header maybe", "quote ''''", "quote 'ab'", "quote ','", r"escape '\'", "escape ''", "force_quote *"),
    *("force_quote (a)", "force_not_null (a)", "force_null (a)", "freeze", "freeze maybe", "encoding 'UTF8'", "foo"),
)
TEXTS = ("a", "", "x", r"\N", r"\.", "a,b", '"', "'", "a\nb", "\r", "\t", "|", "\\", "é", "\x01", "\b\f\v", None)
COLUMNS = (ResultColumn("a", types.TEXT), ResultColumn("b", types.TEXT), ResultColumn("c", types.INT4))


@pytest.fixture(scope="module")
def server(postgres: Postgres) -> psycopg.Connection:
    connection = psycopg.connect(postgres.conninfo(), autocommit=True)
    for name, columns in TABLES.items():
        connection.execute(f"create temp table {name} ({', '.join(f'{column} text' for column in columns)})")
    return connection


def copied(server: psycopg.Connection, table: str, options: str, said: bytes) -> object:
    """The rows that a real server takes, or what it says against them."""
    try:
        with server.transaction(), server.cursor() as cursor:
            cursor.execute(f"truncate {table}")
            with cursor.copy(f"copy {table} from stdin {options}") as copy:
                copy.write(said)
            return cursor.execute(f"table {table}").fetchall()
    except psycopg.Error as error:
        return error.sqlstate, error.diag.message_primary, error.diag.message_hint, error.diag.context


def read(table: str, options: str, said: bytes, size: int) -> object:
    """The same by ours, in pieces of this size."""
    statement = parse(f"copy {table} from stdin {options}")
    assert isinstance(statement, Copy)
    reader = LineReader(read_options(statement.options, is_from=True), table, TABLES[table])
    rows = []
    try:
        for piece in (*(said[at : at + size] for at in range(0, len(said), size)), b""):
            for line in reader.feed(piece, is_last=not piece):
                line.complete(TABLES[table], table)
                rows.append(line)
            reader.check()
    except SqlError as error:
        return error.sqlstate, error.what, error.hint or None, error.fields.get("W")
    return [tuple(line.fields) for line in rows]


@pytest.mark.nightly
def test_lines_mean_the_same_however_they_are_cut(server: psycopg.Connection) -> None:
    random = Random(15)
    for _ in range(3_000):
        options, table = random.choice(READING), random.choice(("two", "two", "two", "one", "one", "none"))
        if "force" in options and table == "none":
            continue
        said = "".join(random.choices(PIECES, k=random.randrange(12))).encode()
        assert read(table, options, said, random.choice((1, 3, 1000))) == copied(server, table, options, said), (
            table,
            options,
            said,
        )


def written(server: psycopg.Connection, rows: Sequence[Row], options: str) -> object:
    source = f"values {', '.join(['(%s::text, %s::text, %s::int)'] * len(rows))}"
    with psycopg.ClientCursor(server) as cursor:
        query = cursor.mogrify(source, [value for row in rows for value in row])
        try:
            with cursor.copy(f"copy (with v (a, b, c) as ({query}) table v) to stdout ({options})") as copy:
                return [bytes(line) for line in copy]
        except psycopg.Error as error:
            return error.sqlstate, error.diag.message_primary


def write(rows: Sequence[Row], text: str) -> object:
    statement = parse(f"copy t to stdout ({text})")
    assert isinstance(statement, Copy)
    try:
        options = read_options(statement.options, is_from=False)
    except SqlError as error:
        return error.sqlstate, error.what
    if options.format == "binary":
        first, *others = binary_writer(COLUMNS)(rows)
        return [HEADER + first, *others, END]
    lines = line_writer(options, COLUMNS, DEFAULT_SETTINGS)(rows)
    return [header(options, COLUMNS), *lines] if options.header else lines


def test_lines_are_written_the_same_and_the_same_options_taken(server: psycopg.Connection) -> None:
    random = Random(15)
    for _ in range(2_000):
        chosen = {option.split()[0]: option for option in random.sample(WRITING, random.randrange(1, 5))}
        options = ", ".join(chosen.values())
        rows = [(random.choice(TEXTS), random.choice(TEXTS), random.choice((1, -5, None))) for _ in range(2)]
        assert write(rows, options) == written(server, rows, options), (options, rows)
