"""`freecloud db history`: list and save points of the built-in databases, and bring tables back from them."""

from __future__ import annotations

import argparse
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from cli import output
from cli.db.shards import subcommand
from cli.options import client_of, verb, verbs
from daemon.base.sizes import format_size
from mesh.errors import FreecloudError, MissingError

if TYPE_CHECKING:
    from daemon.documents.sql_history import HistoryPoints, HistoryRestoreStep, HistoryTables, SavedPoint

PATH = "/v1/db/history"
EXAMPLE = "freecloud db history restore guests"

REQUEST_S = 60.0
SAVE_S = 3 * 3600.0


def configure(place: Any) -> None:
    parser = verb(place, "history", "list the past week's points in time, and bring tables back", show, EXAMPLE)
    below = verbs(parser, EXAMPLE)
    parser.set_defaults(run=show, point=None, at=None, database=None, name=None, reason=None)

    summary = "list the tables in the history, or in one point"
    _add_point(subcommand(below, "tables", summary, list_tables, "freecloud db history tables"), "")

    summary = "bring a dropped table back, or restore an earlier state of a table beside it"
    parser = subcommand(below, "restore", summary, restore, EXAMPLE)
    parser.add_argument("table", metavar="TABLE", help="table, or 'SCHEMA.*' for all dropped objects of a schema")
    _add_point(parser, " (default: the newest in which the table is not as it is now)")
    parser.add_argument("--as", dest="name", metavar="NAME", help="name of the copy (default: TABLE_at_POINT)")
    parser.add_argument("--database", help="database of the table (default: freecloud)")

    parser = subcommand(below, "save", "save a point now", save, "freecloud db history save 'before the cleanup'")
    parser.add_argument("reason", nargs="?", metavar="REASON", help="text that the list of points shows")


def _add_point(parser: argparse.ArgumentParser, default: str) -> None:
    group = parser.add_mutually_exclusive_group()
    group.add_argument("--point", metavar="ID", help=f"point to use{default}")
    group.add_argument(
        "--at", metavar="TIME", help="use the last point before a time in UTC, or an age such as '2h ago'"
    )


def show(options: argparse.Namespace) -> int:
    answer: HistoryPoints = client_of(options).call("GET", PATH, timeout=REQUEST_S)
    if options.json:
        output.result(answer)
        return 0
    rows = []
    for each in answer["points"]:
        sizes = format_size(each["size_bytes"]), format_size(each["added_bytes"])
        rows.append([each["id"], each["at"], each["reason"], str(each["tables"]), *sizes])
    empty = "no points yet; the first is saved a minute after the first table is created"
    output.table(["point", "time", "reason", "tables", "size", "added"], rows, empty=empty)
    if answer["problem"]:
        output.warn(f"the history is failing: {answer['problem']}")
    return 0


def list_tables(options: argparse.Namespace) -> int:
    query = {"point": point} if (point := _chosen_point(options)) else {}
    answer: HistoryTables = client_of(options).call("GET", f"{PATH}/tables", query=query, timeout=REQUEST_S)
    if options.json:
        output.result(answer)
        return 0
    rows = []
    for each in answer["tables"]:
        size, now = format_size(each["size_bytes"]), "dropped" if each["dropped"] else "exists"
        rows.append([each["database"], each["table"], str(each["rows"]), size, each["point"], each["at"], now])
    output.table(["database", "table", "rows", "size", "point", "time", "now"], rows, empty="no tables")
    return 0


def restore(options: argparse.Namespace) -> int:
    body = {"table": options.table, "database": options.database, "name": options.name}
    body["point"] = _chosen_point(options)
    given = {name: value for name, value in body.items() if value is not None}
    step: HistoryRestoreStep
    for step in client_of(options).lines("POST", f"{PATH}/restore", body=given):
        if options.json:
            output.result(step)
        elif step["warning"]:
            output.warn(step["warning"])
        elif step["progress"]:
            output.note(step["progress"])
        elif restored := step["restored"]:
            tables, rows = ", ".join(restored["tables"]), output.count(restored["rows"], "row")
            what = f"{restored['copy_of']} as {tables}" if restored["copy_of"] else tables
            output.sentence(f"restored {what} with {rows}, from point {restored['point']} of {restored['at']}")
    return 0


def save(options: argparse.Namespace) -> int:
    body = {"reason": options.reason} if options.reason else {}
    answer: SavedPoint = client_of(options).call("POST", PATH, body=body, timeout=SAVE_S)
    if options.json:
        output.result(answer)
    else:
        output.line(f"saved point {answer['id']}" if answer["id"] else "nothing to save: there are no tables")
    return 0


def save_before(options: argparse.Namespace, reason: str) -> None:
    """Save a point before a risky change to the command's database. A failure is only a warning."""
    body = {"reason": reason, "best_effort": True} | ({"database": options.database} if options.database else {})
    try:
        answer: SavedPoint = client_of(options).call("POST", PATH, body=body, timeout=REQUEST_S)
    except FreecloudError as error:
        answer = {"id": None, "warning": f"the SQL history has no point from {reason}: {error}"}
    if answer["warning"]:
        output.warn(answer["warning"])


def _chosen_point(options: argparse.Namespace) -> str | None:
    if options.at is None:
        point: str | None = options.point
        return point
    from daemon.base.moments import format_moment, parse_moment, resolve

    at = resolve(parse_moment(options.at), datetime.now(UTC))
    answer: HistoryPoints = client_of(options).call("GET", PATH, timeout=REQUEST_S)
    for each in answer["points"]:
        if datetime.fromisoformat(each["at"]) <= at:
            return each["id"]
    raise MissingError(f"the SQL history has no point before {format_moment(at)}", hint="see `freecloud db history`")
