"""`freecloud db postgres status`, and the commands that operate the managed server."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, verb
from cli.storage.paths import size
from mesh.errors import FreecloudError, Kind, RefusedError, UnreachableError, UpgradeNeeded

if TYPE_CHECKING:
    from daemon.documents.postgres import PostgresMember, PostgresProgress, PostgresStatus

PATH = "/v1/db/postgres"
COMMAND = "freecloud db postgres"


def configure(place: Any) -> None:
    verb(place, "status", "show the members, and what is guaranteed now", status, f"{COMMAND} status")
    parser = verb(place, "switchover", "move the primary to another node", switchover, f"{COMMAND} switchover --to n2")
    about(parser, "--to", "node", metavar="NODE", help="the new primary's node (default: the standby's)")
    parser.add_argument("-y", "--yes", action="store_true", help="do not ask, even if writes will pause")


def status(options: argparse.Namespace) -> int:
    with _newer_route():
        answer: PostgresStatus = client_of(options).get(PATH)
    if options.json:
        output.result(answer)
        return 0
    output.fields(
        {
            "server": f"PostgreSQL {answer['version']}",
            "guarantee": answer["guarantee"],
            "databases": ", ".join(answer["databases"]) or "none",
            "connections": f"{answer['connections']} of {answer['max_connections']}",
            "last change": f"{answer['changed_at']}: {answer['reason']}",
        }
    )
    output.line("")
    output.table(["node", "role", "state", "lag", "problem"], [_row(each) for each in answer["members"]])
    if kept := answer["kept_copies"]:
        output.line("")
        rows = [[each["id"], each["node"], each["since"], each["path"] or "unreachable"] for each in kept]
        output.table(["kept copy", "node", "since", "path"], rows)
        output.note(f"kept copies may hold commits that a recovery gave up; delete them with `{COMMAND} discard`")
    for warning in answer["warnings"]:
        if warning != answer["guarantee"]:
            output.warn(warning)
    return 0


def _row(member: PostgresMember) -> list[str]:
    lag = "-" if member["lag_bytes"] is None else size(member["lag_bytes"])
    return [member["node"], member["role"], member["state"], lag, member["problem"] or "-"]


def switchover(options: argparse.Namespace) -> int:
    try:
        return _follow(options, "POST", "/switchover", {"to": options.to, "may_pause": options.yes})
    except FreecloudError as error:
        if error.stable_code != "postgres.would-pause" or not _can_ask():
            raise
        output.warn(f"{error.what}: {error.why}")
    _confirm("Switch over anyway?")
    return _follow(options, "POST", "/switchover", {"to": options.to, "may_pause": True})


def _follow(options: argparse.Namespace, method: str, path: str, body: dict[str, Any] | None = None) -> int:
    """Start an operation, and show its progress and its result."""
    progress = output.Progress()
    line: PostgresProgress = {"text": "", "done": False, "notices": []}
    with _newer_route(), closing(client_of(options).lines(method, PATH + path, body=body)) as lines:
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


def _can_ask() -> bool:
    from cli.providers import prompts

    return prompts.can_ask()


def _confirm(question: str) -> None:
    from cli.providers import prompts

    if not prompts.can_ask():
        raise RefusedError("nothing was changed", why="stdin is not a terminal", hint="pass --yes to go ahead")
    if not prompts.confirm(question, default=False):
        raise RefusedError("nothing was changed", why="the answer was no")


@contextmanager
def _newer_route() -> Iterator[None]:
    try:
        yield
    except FreecloudError as error:
        if error.kind is Kind.MISSING and PATH in error.what:
            hint = "upgrade freecloud on that node and restart its daemon"
            raise UpgradeNeeded("the node's version cannot run PostgreSQL", hint=hint) from error
        raise
