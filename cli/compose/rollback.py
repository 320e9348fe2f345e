"""`freecloud projects rollback`: show what a return to a checkpoint loses, ask, and follow it."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from typing import TYPE_CHECKING

from cli import output
from cli.compose.progress import follow_project
from cli.options import client_of
from daemon.client import segment
from mesh.errors import RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.documents.projects import ProjectRollback


def roll_back(options: argparse.Namespace) -> int:
    client, path = client_of(options), f"/v1/projects/{segment(options.project)}/rollback"
    query = {} if options.to is None else {"to": options.to}
    plan: ProjectRollback = client.get(path, keep_data=int(options.keep_data), **query)
    if options.dry_run:
        return _print_plan(options, plan)
    if not options.json or not options.yes:
        for line in _steps(plan):
            output.note(line)
    if not options.yes:
        _confirm(plan)
    request = {"to": plan["checkpoint"]["number"], "keep_data": options.keep_data}
    return follow_project(options, client, request, path, "to undo this rollback")


def _print_plan(options: argparse.Namespace, plan: ProjectRollback) -> int:
    if options.json:
        output.result(plan)
        return 0
    for line in _steps(plan):
        output.line(line)
    output.line("")
    rows = [[str(each["number"]), each["created_at"], each["before"]] for each in plan["checkpoints"]]
    output.table(["checkpoint", "taken", "before a"], rows)
    return 0


def _steps(plan: ProjectRollback) -> Iterator[str]:
    to = plan["checkpoint"]
    moment = f"before the {to['before']} at {to['created_at']}"
    yield f"{plan['name']} stops, and returns to checkpoint {to['number']} from {moment}:"
    for each in plan["services"]:
        if each["action"] == "roll-back":
            yield f"  {each['app']} goes from release {each['release']} to release {each['to']}"
            yield from (f"    {change}" for change in each["changes"])
        elif each["action"] == "keep":
            yield f"  {each['app']} keeps release {each['release']}"
        elif each["action"] == "stop":
            yield f"  {each['app']} stays stopped, because it is newer"
    yield from (f"  {text}" for text in plan["losses"])
    yield from (f"  warning: {text}" for text in plan["warnings"])
    yield "the present state is saved first, as a new checkpoint"


def _confirm(plan: ProjectRollback) -> None:
    from cli.providers import prompts

    if not prompts.can_ask():
        raise UsageError("a rollback needs confirmation", why="stdin is not a terminal", hint="add --yes")
    if not prompts.confirm(f"Roll back the project {plan['name']}?", default=False):
        raise RefusedError("nothing was changed", why="the answer was no")
