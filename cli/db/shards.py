"""`freecloud db shards`: show where the shards of SQL tables are, pin named shards, and forget lost ones."""

from __future__ import annotations

import argparse
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from cli import output
from cli.db.statements import carry_out, check_text, common_to_sql
from cli.options import Run, client_of, verb, verbs
from daemon.base.sizes import format_size
from mesh.errors import ConflictError, MissingError, UsageError

if TYPE_CHECKING:
    from daemon.documents.shards import Shard, ShardBuffer, ShardHolder, ShardPinned, Shards, ShardsForgotten

PATH = "/v1/db/shards"
EXAMPLE = "freecloud db shards --table orders"

REQUEST_S = 60.0
"""Covers the wait for a silent holder and for a leader."""

FIND_TABLE = """\
SET freecloud.read_level = local;
SELECT oid, reloptions[1] LIKE 'shard_by=%' FROM pg_catalog.pg_class WHERE oid = pg_catalog.to_regclass('{}')"""


def configure(place: Any) -> None:
    parser = verb(place, "shards", "show the holders and sizes of the shards of SQL tables", show, EXAMPLE)
    parser.add_argument("--all", action="store_true", help="list every shard, not only the named ones")
    parser.add_argument("--table", metavar="TABLE", help="count only the rows of this table")
    common_to_sql(parser)
    below = verbs(parser, EXAMPLE)
    parser.set_defaults(run=show)

    summary = "restrict a named shard to some holders"
    parser = subcommand(below, "pin", summary, pin, "freecloud db shards pin eu --on paris,berlin")
    parser.add_argument("name", metavar="NAME", help="name of the shard in a table's shard_map")
    holders = "nodes or attached servers, separated by commas; up to three of them get a copy"
    parser.add_argument("--on", metavar="HOLDER,...", action="append", required=True, help=holders)

    parser = subcommand(below, "unpin", "let any holder store a named shard", unpin, "freecloud db shards unpin eu")
    parser.add_argument("name", metavar="NAME", help="name of the shard")

    summary = "delete the rows of shards whose holders are lost, so that their tables work again"
    parser = subcommand(below, "forget", summary, forget, "freecloud db shards forget --lost")
    parser.add_argument("shards", nargs="*", metavar="SHARD", help="numbers or names of shards")
    parser.add_argument("--lost", action="store_true", help="forget every shard without a valid, reachable copy")
    parser.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")


def subcommand(place: Any, name: str, summary: str, run: Run, example: str) -> argparse.ArgumentParser:
    """Add a subcommand whose defaults do not override a --home, --node or --json in front of its name."""
    parser = verb(place, name, summary, run, example)
    for action in parser._actions:
        action.default = argparse.SUPPRESS
    return parser


def show(options: argparse.Namespace) -> int:
    path = PATH if options.table is None else f"{PATH}?table={_table_oid(options)}"
    answer: Shards = client_of(options).call("GET", path, timeout=REQUEST_S)
    if options.json:
        output.result(answer)
        return 0
    if answer["buffer"] is None:
        output.note("no sharded tables; create one with `CREATE TABLE ... WITH (shard_key = COLUMN)`")
        return 0
    _print_holders(answer["holders"])
    if extras := answer["extra_copies"]:
        output.line("")
        rows = [[one["name"], one["state"], str(one["shards"]), str(one["behind"])] for one in extras]
        output.table(["extra copies on", "state", "current", "behind"], rows)
    if listed := [shard for shard in answer["shards"] if options.all or shard["name"]]:
        output.line("")
        _print_shards(listed)
    output.line("")
    _print_totals(answer["shards"], answer["buffer"], options.table)
    for holder in answer["holders"]:
        if holder["detail"] and holder["state"] != "problem":  # the warnings have those
            output.warn(f"{holder['name']} is {holder['state']}: {holder['detail']}")
    for warning in answer["warnings"]:
        output.warn(warning.removesuffix("; see `freecloud db shards`"))
    return 0


def _table_oid(options: argparse.Namespace) -> int:
    """Look the table up in the node's own copy of the catalog, which needs no quorum."""
    check_text(options.table)
    rows = carry_out(options, FIND_TABLE.format(options.table.replace("'", "''")))
    if not rows:
        raise MissingError(f"table {options.table!r} does not exist", hint="see `freecloud db tables`")
    oid, is_sharded = rows[0]
    if not is_sharded:
        hint = "convert a table with `ALTER TABLE ... SET (shard_key = COLUMN)`"
        raise UsageError(f"{options.table!r} is not a sharded table", hint=hint)
    return int(str(oid))


def _print_holders(holders: Sequence[ShardHolder]) -> None:
    rows = []
    for holder in holders:
        shards = f"{holder['shards']}" + (f" (+{holder['incoming']} incoming)" if holder["incoming"] else "")
        sizes = [_number(holder["rows"]), _size(holder["size_bytes"]), _size(holder["capacity_bytes"])]
        rows.append([holder["name"], holder["state"], holder["zone"] or "-", shards, *sizes])
    headings = ["holder", "state", "zone", "shards", "rows", "size", "capacity"]
    output.table(headings, rows, empty="the shards have no holders yet")


def _print_shards(shards: Sequence[Shard]) -> None:
    rows = [
        [
            shard["name"] or str(shard["number"]),
            shard["state"],
            _number(shard["rows"]),
            _size(shard["size_bytes"]),
            *(",".join(names) or "-" for names in (shard["holders"], shard["incoming"], shard["pinned"])),
        ]
        for shard in shards
    ]
    output.table(["shard", "state", "rows", "size", "holders", "incoming", "pinned to"], rows)


def _print_totals(shards: Sequence[Shard], buffer: ShardBuffer, table: str | None) -> None:
    states = ", ".join(f"{count} {state}" for state, count in Counter(one["state"] for one in shards).most_common())
    rows, size = sum(one["rows"] or 0 for one in shards), sum(one["size_bytes"] or 0 for one in shards)
    at_least = "at least " if any(one["rows"] is None for one in shards) else ""
    of_table, of_all = ("", "") if table is None else (f" of {table}", " of all tables")
    used = f"{_size(buffer['size_bytes'])} of {_size(buffer['size_bytes_max'])}"
    output.fields(
        {
            "shards": states,
            "stored": f"{at_least}{output.count(rows, 'row')}{of_table}, {_size(size)} per copy",
            "buffer": f"{output.count(buffer['rows'], 'changed row')}{of_all}, {used}",
        }
    )


def _number(number: int | None) -> str:
    return "-" if number is None else str(number)


def _size(size: int | None) -> str:
    return "-" if size is None else format_size(size)


def pin(options: argparse.Namespace) -> int:
    holders = [name.strip() for names in options.on for name in names.split(",") if name.strip()]
    if not holders:
        raise UsageError("--on names no holder", hint="to remove a pin, run `freecloud db shards unpin NAME`")
    return _set_pin(options, holders)


def unpin(options: argparse.Namespace) -> int:
    return _set_pin(options, [])


def _set_pin(options: argparse.Namespace, holders: list[str]) -> int:
    body = {"name": options.name, "holders": holders}
    answer: ShardPinned = client_of(options).post(f"{PATH}/pin", body, timeout=REQUEST_S)
    if len(answer["pinned"]) == 1:
        output.warn(f"the shard will have one copy; its rows are lost if {answer['pinned'][0]} is lost")
    if options.json:
        output.result(answer)
    elif answer["pinned"]:
        output.sentence(f"pinned shard {answer['name']} to {', '.join(answer['pinned'])}")
        output.note("it moves in the background; see `freecloud db shards`")
    else:
        output.sentence(f"unpinned shard {answer['name']}")
    return 0


def forget(options: argparse.Namespace) -> int:
    if bool(options.shards) == options.lost:
        raise UsageError(
            "name the shards to forget, or give --lost, but not both", hint="see `freecloud db shards --all`"
        )
    if not options.yes:
        _confirm_loss(options)
    body = {"lost": True} if options.lost else {"shards": options.shards}
    answer: ShardsForgotten = client_of(options).post(f"{PATH}/forget", body, timeout=REQUEST_S)
    if adopted := answer["adopted"]:
        output.warn(f"continuing {output.count(len(adopted), 'shard')} from an extra copy, which may lack changes")
    if options.json:
        output.result(answer)
    elif answer["shards"]:
        output.sentence(f"forgot {output.count(len(answer['shards']), 'shard')}")
    elif not adopted:
        output.sentence("no shard is lost; nothing was changed")
    return 0


def _confirm_loss(options: argparse.Namespace) -> None:
    """Ask for confirmation, and with --lost check that no further shard became unavailable during the question."""
    from cli.providers import prompts

    chosen = "every shard without a reachable copy" if options.lost else output.count(len(set(options.shards)), "shard")
    loss = f"permanently deletes the rows of {chosen}, even if a holder is only switched off"
    if not prompts.can_ask():
        raise UsageError("forgetting shards needs confirmation", why=f"it {loss}", hint="add --yes")
    client = client_of(options)
    before: Shards = client.call("GET", PATH, timeout=REQUEST_S)
    absent = ", ".join(one["name"] for one in before["holders"] if one["state"] in ("unreachable", "removed"))
    output.note(f"Unavailable shards: {len(_unavailable(before))}. Unreachable holders: {absent or 'none'}.")
    if away := ", ".join(one["name"] for one in before["extra_copies"] if one["state"] == "away"):
        output.note(f"To continue from the extra copies on {away} instead, start that node first.")
    output.note(f"This {loss}.")
    if not prompts.confirm("Delete the rows?", default=False):
        raise UsageError("cancelled", why="no shard was forgotten")
    if options.lost and _unavailable(client.call("GET", PATH, timeout=REQUEST_S)) - _unavailable(before):
        raise ConflictError("no shard was forgotten", why="more shards became unavailable meanwhile", hint="try again")


def _unavailable(answer: Shards) -> set[int]:
    return {shard["number"] for shard in answer["shards"] if shard["state"] == "unavailable"}
