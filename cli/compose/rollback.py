"""`freecloud projects rollback` and `apps restore`: show what a return to a checkpoint loses, ask, and follow it."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from cli import output
from cli.compose.progress import follow_project
from cli.options import client_of
from daemon.client import Client, segment
from mesh.errors import RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.documents.projects import ProjectCheckpoint, ProjectRollback

PLAN_S = 600.0
"""A plan compares all files of a bucket with the checkpoint."""


def roll_back(options: argparse.Namespace) -> int:
    path = f"/v1/projects/{segment(options.project)}/rollback"
    return preview_and_restore(options, client_of(options), path, {"keep_data": options.keep_data}, "rollback")


def preview_and_restore(
    options: argparse.Namespace,
    client: Client,
    path: str,
    flags: Mapping[str, bool],
    noun: str,
    upload: Callable[[], None] = lambda: None,
) -> int:
    """Show the plan, ask, and restore. `upload` sends the data of a backup, once the user has agreed."""
    query = {name: int(value) for name, value in flags.items()} | ({} if options.to is None else {"to": options.to})
    plan: ProjectRollback = client.call("GET", path, query=query, timeout=PLAN_S)
    if options.dry_run:
        return _print_plan(options, plan)
    if not options.json or not options.yes:
        for line in _steps(plan):
            output.note(line)
    if not options.yes:
        _confirm(plan, noun)
    upload()
    return follow_project(options, client, {"to": plan["checkpoint"]["number"], **flags}, path, f"to undo this {noun}")


def _print_plan(options: argparse.Namespace, plan: ProjectRollback) -> int:
    if options.json:
        output.result(plan)
        return 0
    for line in _steps(plan):
        output.line(line)
    if plan["checkpoints"]:
        output.line("")
        print_checkpoints(plan["checkpoints"])
    return 0


def print_checkpoints(checkpoints: Sequence[ProjectCheckpoint]) -> None:
    rows = []
    for each in checkpoints:
        content = "incomplete" if each["gaps"] else "yes" if each["data"] else "no"
        releases = ", ".join(map(str, each["releases"].values())) or "-"
        rows.append([str(each["number"]), each["created_at"], each["title"], releases, content])
    output.table(["checkpoint", "taken", "reason", "release", "data"], rows)
    for each in checkpoints:
        for gap in each["gaps"]:
            output.note(f"checkpoint {each['number']}: {gap}")


def _steps(plan: ProjectRollback) -> Iterator[str]:
    to, exists = plan["checkpoint"], any(each["action"] != "create" for each in plan["services"])
    place = "the backup" if to["before"] == "copy" else f"checkpoint {to['number']} ({to['title']})"
    yield f"{plan['name']} {'stops, and returns' if exists else 'returns'} to {place} of {to['created_at']}:"
    for each in plan["services"]:
        if each["action"] == "roll-back":
            yield f"  {each['app']} goes from release {each['release']} to release {each['to']}"
            yield from (f"    {change}" for change in each["changes"])
        elif each["action"] == "keep":
            yield f"  {each['app']} keeps release {each['release']}"
        elif each["action"] == "create":
            yield f"  {each['app']} comes back with release {each['release']}"
        elif each["action"] == "stop":
            yield f"  {each['app']} stays stopped, because it is newer"
    if plan["secrets"]:
        yield f"  these secrets differ, and return to their earlier values: {', '.join(plan['secrets'])}"
    yield from (f"  {text}" for text in plan["losses"])
    if not (plan["volumes"] or plan["databases"] or plan["tables"] or plan["buckets"]):
        yield "  no data changes"
    yield from (f"  warning: {text}" for text in plan["warnings"])
    if exists:
        yield "the present state is saved first, as a new checkpoint"


def _confirm(plan: ProjectRollback, noun: str) -> None:
    from cli.providers import prompts

    if not prompts.can_ask():
        raise UsageError(f"a {noun} needs confirmation", why="stdin is not a terminal", hint="add --yes")
    question = f"Roll back the project {plan['name']}?" if noun == "rollback" else f"Restore {plan['name']}?"
    if not prompts.confirm(question, default=False):
        raise RefusedError("nothing was changed", why="the answer was no")
