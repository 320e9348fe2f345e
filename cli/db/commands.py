"""`freecloud db`: query the SQL database, and show the connection details for PostgreSQL clients."""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from cli import output
from cli.db import attach, history, migrate, shards
from cli.db.dialects import takes_dialect, translated
from cli.db.formulas import escape_formulas
from cli.db.postgres import commands as postgres
from cli.db.postgres import move
from cli.db.statements import (
    TABLES,
    TABLES_IN_DETAIL,
    add_extension_hint,
    check_text,
    common_to_sql,
    mistake_in,
    place_of,
)
from cli.options import client_of, verb, verbose, verbs
from mesh.errors import FreecloudError, UnreachableError, UsageError
from mesh.text_files import text_of

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.database import DatabaseUrl, QueryResult

QUERY_EXAMPLE = "freecloud db query 'SELECT * FROM guests WHERE id = $1' 7"
URL_EXAMPLE = 'psql "$(freecloud db url)"'

IMPORT_EXAMPLE = "freecloud db import guests.csv"
MIGRATE_EXAMPLE = "freecloud db migrate ./migrations"


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, QUERY_EXAMPLE)
    ask = verb(place, "query", "run SQL statements", query, QUERY_EXAMPLE)
    ask.add_argument("sql", metavar="SQL", help='SQL to run, or "-" for stdin; one statement if there are VALUEs')
    ask.add_argument("parameters", nargs="*", metavar="VALUE", help="values for the parameters $1, $2, ...")
    takes_dialect(ask)
    ask.add_argument("--csv", action="store_true", help="print CSV with a header")
    ask.add_argument(
        "--escape-formulas",
        action="store_true",
        help="with --csv: put ' before text that a spreadsheet would run as a formula (starts with = + - @, tab or CR)",
    )
    common_to_sql(ask)
    url = verb(place, "url", "print a connection URL for PostgreSQL clients", print_url, URL_EXAMPLE)
    url.add_argument("--tcp", action="store_true", help="print a TCP URL instead of a Unix socket URL")
    url.add_argument("--database", help="database to connect to (default: freecloud)")
    tables = verb(place, "tables", "list tables and views", list_tables, "freecloud db tables")
    common_to_sql(tables)
    verbose(tables)
    steps = verb(place, "migrate", "apply pending migrations from a folder", migrate.run, MIGRATE_EXAMPLE)
    migrate.configure(steps)
    common_to_sql(steps)
    for name, what, run in (
        ("backup", "back up a database to a SQL file or a folder of CSV files", _backup),
        ("restore", "restore a backup, or run a SQL file, in one transaction", _restore),
    ):
        file = verb(place, name, what, run, f"freecloud db {name} guests.sql")
        file.add_argument(
            "file", metavar="FILE", help=f'SQL file, CSV folder, or "-" for {"stdout" if name == "backup" else "stdin"}'
        )
        if name == "backup":
            file.add_argument(
                "--csv", action="store_true", help="write a new folder with schema.sql and a CSV file per table"
            )
            file.add_argument("--local", action="store_true", help="save this node's copy, even without a quorum")
        common_to_sql(file)
    _configure_import(verb(place, "import", "create or fill a table from a CSV file", _import, IMPORT_EXAMPLE))
    common_to_sql(verb(place, "shell", "open an interactive SQL shell", shell, "freecloud db shell"))
    history.configure(place)
    move.configure(place)
    postgres.configure(place)
    attach.configure(place)
    shards.configure(place)


def _configure_import(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("file", metavar="FILE", help='CSV file, or "-" for stdin')
    add("--table", help="table to create or fill (default: the name of the file)")
    add("--delimiter", metavar="CHAR", help="character between values, or tab (default: detected)")
    add("--encoding", metavar="NAME", help="encoding of the file (default: UTF-8 or UTF-16)")
    add("--decimal", choices=(".", ","), metavar="CHAR", help="decimal separator: . or , (default: detected)")
    add("--dates", choices=("dmy", "mdy", "ymd"), help="order of day, month and year (default: detected)")
    add("--text", action="append", default=[], metavar="COLUMN", help="create this column as text (repeatable)")
    add("--number", action="append", default=[], metavar="COLUMN", help="read this column as numbers (repeatable)")
    add("--totals", choices=("keep", "skip"), help="what to do with totals and footnotes at the end (default: ask)")
    add("-y", "--yes", dest="allow_duplicates", action="store_true", help="add the rows even if the table has them")
    header = parser.add_mutually_exclusive_group()
    header.add_argument("--header-line", type=int, metavar="N", help="line of the header (default: detected)")
    header.add_argument("--no-header", action="store_true", help="the file has no header")
    add("--header-rows", type=int, metavar="N", help="number of rows in the header, as with units (default: detected)")
    common_to_sql(parser)


def query(options: argparse.Namespace) -> int:
    if options.csv and options.json:
        raise UsageError("--csv cannot be used with --json")
    if options.escape_formulas and not options.csv:
        raise UsageError("--escape-formulas requires --csv")
    content = sys.stdin.buffer.read() if options.sql == "-" else options.sql.encode(errors="surrogateescape")
    given = text_of(content, "the SQL", "surrogateescape")
    check_text(given)
    text = translated(given, options.dialect)
    if options.csv:
        return _print_csv(options, text)
    return _show(options, text, options.parameters or None)


def _csv_blocks(options: argparse.Namespace, text: str) -> Iterator[bytes]:
    from cli.db.scripts import statements_in
    from daemon.sql.csv_lines import csv_line

    client, body = client_of(options), {"sql": text, "parameters": options.parameters} | place_of(options)
    if options.escape_formulas and any(each.words[:1] == ("copy",) for each in statements_in([text])):
        # COPY chooses its own delimiter and quotes, so a line can be escaped only as a single cell.
        parts = client.lines("POST", "/v1/db/query", body=body)
        return ("".join(map(csv_line, part["rows"])).encode() for part in parts)
    return client.content("POST", "/v1/db/query", body=body, accept="text/csv", timeout=None)


def _print_csv(options: argparse.Namespace, text: str) -> int:
    blocks, written = _csv_blocks(options, text), 0
    try:
        for piece in escape_formulas(blocks) if options.escape_formulas else blocks:
            written += sys.stdout.buffer.write(piece)
    except UnreachableError as error:
        if not written:
            raise
        why = "the statement failed at a later row, or the daemon stopped"
        raise UnreachableError(
            "the CSV output is incomplete", why=why, hint="run it without --csv to see the error"
        ) from error
    except FreecloudError as error:
        if error.stable_code == "sql.42601" and "multiple commands" in error.what:
            hint = "nothing was run; run the statements one at a time, or omit --csv"
            raise UsageError("--csv accepts only one statement", hint=hint) from error
        raise
    sys.stdout.buffer.flush()
    return 0


def list_tables(options: argparse.Namespace) -> int:
    if options.verbose or options.json:
        try:
            return _show(options, TABLES_IN_DETAIL, None)
        except FreecloudError as error:
            if error.stable_code != "sql.42P01":  # an attached database has no view of the tables' placement
                raise
    return _show(options, TABLES, None)


def _show(options: argparse.Namespace, text: str, parameters: list[str] | None) -> int:
    from cli.db.result_table import ResultTable

    table = ResultTable()
    body = {"sql": text, "parameters": parameters} | place_of(options)
    part: QueryResult
    client: Client = client_of(options)
    try:
        for part in client.lines("POST", "/v1/db/query", body=body):
            if options.json:
                output.result(part)
                continue
            table.take(part)
            if part["tag"] is not None and not table.rows:
                output.note("no rows" if part["tag"] == "SELECT 0" else part["tag"])
    except FreecloudError as error:
        add_extension_hint(error, options)
        if place := mistake_in(text, error):
            output.block(place)
        raise
    return 0


def print_url(options: argparse.Namespace) -> int:
    answer: DatabaseUrl = client_of(options).get("/v1/db/url")
    if options.tcp and _has_own_password(client_of(options)):
        answer["tcp"] = re.sub(r"passfile=[^&]*&?", "", answer["tcp"]).rstrip("?")
        output.note("the role freecloud has its own password; enter it when the client asks")
    if options.database:
        answer["url"], answer["tcp"] = (_with_database(answer[key], options.database) for key in ("url", "tcp"))
    if options.json:
        output.result(answer)
    else:
        output.line(answer["tcp"] if options.tcp else answer["url"])
    return 0


def _with_database(url: str, database: str) -> str:
    from urllib.parse import quote

    place, mark, parameters = url.partition("?")
    return f"{place.rpartition('/')[0]}/{quote(database, safe='')}{mark}{parameters}"


def _has_own_password(client: Client) -> bool:
    """Then the node's is not valid, and a client that is told of its file asks for no other."""
    from daemon.sql.sql_access import OWN_PASSWORD

    with suppress(FreecloudError):  # the address is of use while the database is not
        return any(part["rows"] for part in list(client.lines("POST", "/v1/db/query", body={"sql": OWN_PASSWORD})))
    return False


def _backup(options: argparse.Namespace) -> int:
    from cli.db.backup import backup

    return backup(options)


def _restore(options: argparse.Namespace) -> int:
    from cli.db.backup import restore

    return restore(options)


def _import(options: argparse.Namespace) -> int:
    from cli.db.importing.command import run

    return run(options)


def shell(options: argparse.Namespace) -> int:
    from cli.db.sql_shell import run_shell

    return run_shell(options)
