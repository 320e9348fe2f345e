"""`freecloud projects`: list, inspect, stop, start, roll back and remove compose projects, and follow their logs."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from cli import confirmation, output
from cli.app_states import app_state, state_name
from cli.commands.app_ports import print_published_by_app
from cli.commands.app_removal import REMOVAL_S, purge_advice, removal_lines
from cli.commands.app_urls import usable_urls
from cli.options import about, add_line_count, client_of, verb, verbs
from daemon.client import segment

if TYPE_CHECKING:
    from daemon.documents.projects import Project, ProjectLogLine, ProjectRemoved, Projects, ProjectService

SWITCHES = {
    "stop": "stop all services until `projects start`, also through a reboot",
    "start": "start all services, each after those that it depends on",
    "restart": "restart all services, each after those that it depends on",
}


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud projects list")
    verb(place, "list", "list all projects", list_projects, "freecloud projects list")
    _named(place, "show", "show a project's services, ports and volumes", show_project, "freecloud projects show blog")
    logs = _named(place, "logs", "show the logs of all services", show_logs, "freecloud projects logs blog -f")
    logs.add_argument("-f", "--follow", action="store_true", help="keep printing new lines")
    add_line_count(logs)
    for action, summary in SWITCHES.items():
        _named(place, action, summary, partial(switch, action), f"freecloud projects {action} blog")
    summary = "return all services and their data to the state before the last update"
    back = _named(place, "rollback", summary, roll_back, "freecloud projects rollback blog --dry-run")
    back.add_argument("--to", type=int, metavar="N", help="the checkpoint (default: the one before the last update)")
    back.add_argument("--keep-data", action="store_true", help="return only the releases and variables")
    back.add_argument("--dry-run", "--plan", action="store_true", help="show what would be lost, and all checkpoints")
    back.add_argument("-y", "--yes", action="store_true", help="do not ask")
    summary = "remove all apps of a project; their data stays, with their secrets and settings"
    removal = _named(place, "rm", summary, remove_project, "freecloud projects rm blog --dry-run")
    removal.add_argument("--dry-run", "--plan", action="store_true", help="show what would be deleted; change nothing")
    confirmation.add_terminal_flags(removal)


def _named(place: Any, name: str, summary: str, run: Any, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, example)
    about(parser, "project", "project", help="project name (see `freecloud projects list`)")
    return parser


def list_projects(options: argparse.Namespace) -> int:
    answer: Projects = client_of(options).get("/v1/projects")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            project["name"],
            state_name(project["state"]),
            str(len(project["apps"])),
            f"{project['healthy']}/{project['replicas']}",
            next(iter(usable_urls(options, project["urls"])), "-"),
        ]
        for project in answer["projects"]
    ]
    empty = "no projects; deploy one with `freecloud deploy --compose`"
    output.table(["name", "state", "services", "healthy", "url"], rows, empty=empty)
    return 0


def show_project(options: argparse.Namespace) -> int:
    project: Project = client_of(options).get(f"/v1/projects/{segment(options.project)}")
    if options.json:
        output.result(project)
        return 0
    output.fields({"name": project["name"], "state": state_name(project["state"])})
    if without := project.get("without"):
        output.fields({"left out": ", ".join(without)})
    rows = [
        [
            app["name"],
            _state(app),
            str(app["release"]),
            "-" if app["completes"] else f"{app['healthy']}/{app['replicas']}",
            app["image"] or "(source)",
            next(iter(usable_urls(options, app["urls"])), "-"),
        ]
        for app in project["services"]
    ]
    output.table(["app", "state", "release", "healthy", "image", "url"], rows)
    if project["volumes"]:
        from cli.volumes.listing import print_volumes

        output.line("")
        print_volumes(project["volumes"])
    print_published_by_app({app["name"]: app["published"] for app in project["services"]})
    for app in project["services"]:
        for warning in [*filter(None, [app["reason"]]), *app["warnings"]]:
            output.warn(f"{app['name']}: {warning}")
    return 0


def _state(app: ProjectService) -> str:
    has_completed = app["completes"] and app["state"] == "stable" and not app["stopped"]
    return "completed" if has_completed else app_state(app)


def show_logs(options: argparse.Namespace) -> int:
    query = {"follow": int(options.follow), "lines": options.lines}
    entry: ProjectLogLine
    for entry in client_of(options).lines("GET", f"/v1/projects/{segment(options.project)}/logs", query=query):
        if options.json:
            output.result(entry)
        else:
            source = entry["replica"] or f"{entry['app']} on {entry['node']}"  # a replica's id begins with its app
            output.line(entry["text"], mark=f"{entry['at']} {source}")
    return 0


def switch(action: str, options: argparse.Namespace) -> int:
    from cli.compose.progress import print_problems, stream_project

    last = stream_project(options, client_of(options), f"/v1/projects/{segment(options.project)}/{action}", {})
    if not options.json:
        rows = [[each["app"], state_name(each["state"]), next(iter(each["urls"]), "-")] for each in last["services"]]
        output.table(["app", "state", "url"], rows)
        print_problems(last)
    return 0 if last["outcome"] == "healthy" else 1


def roll_back(options: argparse.Namespace) -> int:
    from cli.compose import rollback

    return rollback.roll_back(options)


def remove_project(options: argparse.Namespace) -> int:
    client, path = client_of(options), f"/v1/projects/{segment(options.project)}"
    if not options.dry_run and confirmation.is_due(options):
        for line in _removal_lines(client.get(f"{path}/removal")):
            output.note(line)
        confirmation.require(f"Remove the project {options.project}?")
    answer: ProjectRemoved
    answer = client.get(f"{path}/removal") if options.dry_run else client.call("DELETE", path, timeout=REMOVAL_S)
    if options.json:
        output.result(answer)
        return 0
    for line in _removal_lines(answer):
        output.line(line)
    return 0


def _removal_lines(answer: ProjectRemoved) -> Iterator[str]:
    for app in answer["apps"]:
        yield from removal_lines(app)
    if any(app.get("kept") for app in answer["apps"]):
        yield purge_advice(answer["name"])
