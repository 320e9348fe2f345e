"""`freecloud db postgres status`, and the commands that operate the managed server."""

from __future__ import annotations

import argparse
from contextlib import closing
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, verb
from daemon.base.sizes import format_size
from mesh.errors import RefusedError, UnreachableError, UsageError

if TYPE_CHECKING:
    from daemon.documents.postgres import (
        PostgresArchive,
        PostgresDestroyed,
        PostgresDiscarded,
        PostgresLog,
        PostgresMember,
        PostgresProgress,
        PostgresSettings,
        PostgresStatus,
    )

PATH = "/v1/db/postgres"
COMMAND = "freecloud db postgres"


def configure(place: Any) -> None:
    verb(place, "status", "show the members, and what is guaranteed now", status, f"{COMMAND} status")
    parser = verb(place, "switchover", "move the primary to another node", switchover, f"{COMMAND} switchover --to n2")
    about(parser, "--to", "node", metavar="NODE", help="the new primary's node (default: the standby's)")
    parser.add_argument("-y", "--yes", action="store_true", help="has no effect, because a switchover asks no question")
    verb(place, "settings", "list the settings", show_settings, f"{COMMAND} settings")
    parser = verb(place, "set", "change settings", change_settings, f"{COMMAND} set work_mem=16MB")
    parser.add_argument("values", nargs="*", metavar="NAME=VALUE", help="a setting and its new value")
    parser.add_argument("--reset", action="append", metavar="NAME", help="return a setting to its default")
    verb(place, "upgrade", "upgrade to the newest minor version", upgrade, f"{COMMAND} upgrade")
    parser = verb(place, "logs", "show the end of the server's log", show_log, f"{COMMAND} logs --on n2 -n 20")
    about(parser, "--on", "node", metavar="NODE", help="the node whose log to show (default: the primary's)")
    parser.add_argument("-n", "--lines", type=int, default=100, metavar="N", help="number of lines (default: 100)")
    parser = verb(place, "recover", "continue from a copy that may lack commits", recover, f"{COMMAND} recover")
    parser.add_argument("--accept-loss", action="store_true", help="go ahead; without it, only explain what is lost")
    about(parser, "--on", "node", metavar="NODE", help="use this node's copy, or restore the archive there")
    parser = verb(place, "discard", "delete kept copies", discard, f"{COMMAND} discard 3fa85f6457174562")
    parser.add_argument("ids", nargs="+", metavar="ID", help="id of a kept copy, as `status` shows it")
    parser.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")
    parser = verb(place, "destroy", "delete a server that has no databases", destroy, f"{COMMAND} destroy")
    parser.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")


def status(options: argparse.Namespace) -> int:
    answer: PostgresStatus = client_of(options).get(PATH)
    if options.json:
        output.result(answer)
        return 0
    share = answer["max_connections_per_database"]
    cap = f", at most {share} for each database" * (share < answer["max_connections"])
    output.fields(
        {
            "server": f"PostgreSQL {answer['version']}",
            "guarantee": answer["guarantee"],
            "databases": ", ".join(answer["databases"]) or "none",
            "connections": f"{answer['connections']} of {answer['max_connections']}{cap}",
            "last change": f"{answer['changed_at']}: {answer['reason']}",
            **_archive_fields(answer["archive"]),
        }
    )
    output.line("")
    output.table(["node", "role", "state", "position", "lag", "problem"], [_row(each) for each in answer["members"]])
    if kept := answer["kept_copies"]:
        output.line("")
        rows = [[each["id"], each["node"], each["since"], each["path"] or "unreachable"] for each in kept]
        output.table(["kept copy", "node", "since", "path"], rows)
        output.note(f"kept copies may hold commits that the server lacks; delete them with `{COMMAND} discard`")
    for warning in answer["warnings"]:
        if warning != answer["guarantee"]:
            output.warn(warning)
    return 0


def _archive_fields(archive: PostgresArchive) -> dict[str, str]:
    periods = [f"{each['start']} to {each['end']}" for each in archive["restorable"] or ()]
    facts = [f"last base backup at {archive['base_backup_at']}"] * bool(archive["base_backup_at"])
    facts += [f"{output.count(archive['backlog'], 'WAL segment')} waiting"] * bool(archive["backlog"])
    nothing = "unknown" if archive["restorable"] is None else "nothing until the first base backup is complete"
    return {"restorable": ", ".join(periods) or nothing, "archive": archive["problem"] or ", ".join(facts) or "-"}


def _row(member: PostgresMember) -> list[str]:
    lag = "-" if member["lag_bytes"] is None else format_size(member["lag_bytes"])
    position = member["position"] or "-"
    return [member["node"], member["role"], member["state"], position, lag, member["problem"] or "-"]


def switchover(options: argparse.Namespace) -> int:
    return follow(options, "/switchover", {"to": options.to})


def change_settings(options: argparse.Namespace) -> int:
    settings = {}
    for text in options.values:
        name, equals, value = text.partition("=")
        if not equals:
            raise UsageError(f"invalid setting {text!r}", hint="use NAME=VALUE, such as work_mem=16MB")
        settings[name] = value
    return follow(options, "/settings", {"settings": settings, "reset": options.reset})


def show_settings(options: argparse.Namespace) -> int:
    answer: PostgresSettings = client_of(options).get(f"{PATH}/settings")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            each["name"],
            ", ".join([each["value"], *(f"{value} on {node}" for node, value in each["lowered"].items())]),
            each["default"],
            "restarts" if each["needs_restart"] else "-",
        ]
        for each in answer["settings"]
    ]
    output.table(["name", "value", "default", "a change"], rows)
    return 0


def upgrade(options: argparse.Namespace) -> int:
    return follow(options, "/upgrade")


def show_log(options: argparse.Namespace) -> int:
    answer: PostgresLog = client_of(options).get(f"{PATH}/logs", on=options.on, lines=options.lines)
    if options.json:
        output.result(answer)
        return 0
    for line in answer["lines"]:
        output.line(line)
    if not answer["lines"]:
        output.note(f"PostgreSQL has logged nothing on {answer['node']}")
    return 0


def recover(options: argparse.Namespace) -> int:
    return follow(options, "/recover", {"accept_loss": options.accept_loss, "on": options.on})


def discard(options: argparse.Namespace) -> int:
    client = client_of(options)
    if not options.yes:
        client.get(PATH)  # fails before the question if there is no server
        _confirm("Delete these copies, with the commits that only they have?")
    answer: PostgresDiscarded = client.post(f"{PATH}/discard", {"ids": options.ids})
    if options.json:
        output.result(answer)
        return 0
    for copy in answer["copies"]:
        output.sentence(f"{copy['node']} deletes the copy {copy['id']}{'' if copy['path'] else ' when it returns'}")
    return 0


def destroy(options: argparse.Namespace) -> int:
    client = client_of(options)
    # While there are databases, the node refuses and names them.
    if not options.yes and not client.get(PATH)["databases"]:
        _confirm("Delete the PostgreSQL server and its archive, from which dropped databases can be restored?")
    answer: PostgresDestroyed = client.delete(PATH)
    if options.json:
        output.result(answer)
    else:
        output.sentence(f"destroyed the PostgreSQL server on {', '.join(answer['nodes'])}")
    return 0


def follow(options: argparse.Namespace, path: str, body: dict[str, Any] | None = None) -> int:
    """Start an operation, and show its progress and its result."""
    progress = output.Progress()
    line: PostgresProgress = {"text": "", "done": False, "notices": []}
    with closing(client_of(options).lines("POST", PATH + path, body=body)) as lines:
        try:
            for line in lines:
                if not line["done"]:
                    progress.show(line["text"])
        finally:
            progress.end()
    if not line["done"]:
        raise UnreachableError("the node stopped before the change was complete", hint=f"see `{COMMAND} status`")
    if options.json:
        output.result(line)
        return 0
    output.sentence(line["text"])
    for notice in line["notices"]:
        output.note(notice)
    return 0


def _confirm(question: str) -> None:
    from cli.providers import prompts

    if not prompts.can_ask():
        raise RefusedError("nothing was changed", why="stdin is not a terminal", hint="pass --yes to go ahead")
    if not prompts.confirm(question, default=False):
        raise RefusedError("nothing was changed", why="the answer was no")
