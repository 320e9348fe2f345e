"""`freecloud db`: ask the SQL database, and say where PostgreSQL's clients find it."""

from __future__ import annotations

import argparse
import re
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

from cli import output
from cli.db import migrate
from cli.db.dialects import takes_dialect, translated
from cli.db.formulas import escape_formulas
from cli.db.statements import check_text, common_to_sql, mistake_in, place_of
from cli.db.text_input import stdin_lines
from cli.options import client_of, verb, verbs
from mesh.errors import FreecloudError, UnreachableError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.database import DatabaseUrl, QueryResult

QUERY_EXAMPLE = "freecloud db query 'SELECT * FROM guests WHERE id = $1' 7"
URL_EXAMPLE = 'psql "$(freecloud db url)"'

MIGRATE_EXAMPLE = "freecloud db migrate ./migrations"

TABLES = """\
WITH placed AS MATERIALIZED (SELECT * FROM pg_catalog.freecloud_tables)
SELECT table_schema AS schema, table_name AS name, lower(table_type) AS type, strategy, slot_map
FROM information_schema.tables LEFT JOIN placed USING (table_schema, table_name)
WHERE table_schema NOT IN ('pg_catalog', 'information_schema') ORDER BY 1, 2"""

OWN_PASSWORD = """\
SET freecloud.read_level = local;
SELECT 1 FROM pg_catalog.pg_authid WHERE rolname = session_user AND rolpassword IS NOT NULL"""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, QUERY_EXAMPLE)
    ask = verb(place, "query", "carry out SQL", query, QUERY_EXAMPLE)
    ask.add_argument("sql", metavar="SQL", help='one statement, or several without parameters; "-" reads it from stdin')
    ask.add_argument("parameters", nargs="*", metavar="VALUE", help="of $1, $2 …")
    takes_dialect(ask)
    ask.add_argument("--csv", action="store_true", help="print CSV with a header")
    ask.add_argument(
        "--escape-formulas",
        action="store_true",
        help="with --csv: put ' before text that a spreadsheet would run as a formula (starts with = + - @, tab or CR)",
    )
    common_to_sql(ask)
    url = verb(place, "url", "the address for PostgreSQL's clients", print_url, URL_EXAMPLE)
    url.add_argument("--tcp", action="store_true", help="for clients that know no unix sockets")
    common_to_sql(verb(place, "tables", "every table and view", list_tables, "freecloud db tables"))
    steps = verb(place, "migrate", "do those of a folder's files that were not done yet", migrate.run, MIGRATE_EXAMPLE)
    migrate.configure(steps)
    common_to_sql(steps)
    for name, what, run in (
        ("backup", "write all of it to a file of SQL, or a folder of CSV", _backup),
        ("restore", "have what a backup holds, in an empty database", _restore),
    ):
        file = verb(place, name, what, run, f"freecloud db {name} guests.sql")
        file.add_argument("file", metavar="FILE", help='"-" is stdout, or stdin; for CSV a folder')
        if name == "backup":
            file.add_argument("--csv", action="store_true", help="a new folder: schema.sql, and a file for each table")
        common_to_sql(file)
    common_to_sql(verb(place, "shell", "ask one thing after the other", shell, "freecloud db shell"))


def query(options: argparse.Namespace) -> int:
    if options.csv and options.json:
        raise UsageError("--csv and --json exclude each other")
    if options.escape_formulas and not options.csv:
        raise UsageError("--escape-formulas requires --csv")
    given = "".join(stdin_lines()) if options.sql == "-" else options.sql.removeprefix("\ufeff")
    check_text(given)
    text = translated(given, options.dialect)
    if options.csv:
        return _print_csv(options, text)
    return _show(options, text, options.parameters or None)


def _print_csv(options: argparse.Namespace, text: str) -> int:
    body, written = {"sql": text, "parameters": options.parameters} | place_of(options), 0
    blocks = client_of(options).content("POST", "/v1/db/query", body=body, accept="text/csv", timeout=None)
    try:
        for piece in escape_formulas(blocks) if options.escape_formulas else blocks:
            written += sys.stdout.buffer.write(piece)
    except UnreachableError as error:
        if not written:
            raise
        why = "the statement failed at a later row, or the daemon went away"
        raise UnreachableError("the answer broke off", why=why, hint="without --csv the error is told") from error
    except FreecloudError as error:
        if error.stable_code == "sql.42601" and "multiple commands" in error.what:
            hint = "nothing was done; give each to a command of its own, or leave --csv out"
            raise UsageError("--csv takes one statement", hint=hint) from error
        raise
    sys.stdout.buffer.flush()
    return 0


def list_tables(options: argparse.Namespace) -> int:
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
        if place := mistake_in(text, error):
            output.note(place, as_is=True)
        raise
    return 0


def print_url(options: argparse.Namespace) -> int:
    answer: DatabaseUrl = client_of(options).get("/v1/db/url")
    if options.tcp and _has_own_password(client_of(options)):
        answer["tcp"] = re.sub(r"passfile=[^&]*&?", "", answer["tcp"]).rstrip("?")
        output.note("the role freecloud has a password of its own: give the client that one")
    if options.json:
        output.result(answer)
    else:
        output.line(answer["tcp"] if options.tcp else answer["url"])
    return 0


def _has_own_password(client: Client) -> bool:
    """Then the node's is not valid, and a client that is told of its file asks for no other."""
    with suppress(FreecloudError):  # the address is of use while the database is not
        return any(part["rows"] for part in list(client.lines("POST", "/v1/db/query", body={"sql": OWN_PASSWORD})))
    return False


def _backup(options: argparse.Namespace) -> int:
    from cli.db.backup import backup

    return backup(options)


def _restore(options: argparse.Namespace) -> int:
    from cli.db.backup import restore

    return restore(options)


def shell(options: argparse.Namespace) -> int:
    from cli.db.sql_shell import run_shell

    return run_shell(options)
