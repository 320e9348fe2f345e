"""Prints the plan of a compose project, and the progress and outcome of its deploy."""

from __future__ import annotations

import argparse
from collections import defaultdict, deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from cli import output
from cli.app_states import state_name
from cli.commands.app_ports import note_planned, print_published_by_app, show_planned
from cli.commands.app_urls import loopback_warning, usable_urls
from cli.commands.deploy_progress import OUTPUT_LINES_KEPT, cancelled_by_interrupt, unseen_lines, with_page_check
from cli.consent import send_with_consent, warn_of_detached
from daemon.base.escaping import one_line
from daemon.client import Client
from mesh.errors import FailedError

if TYPE_CHECKING:
    from daemon.documents.projects import ProjectLine, ProjectPlan


def print_plan(options: argparse.Namespace, plan: ProjectPlan) -> int:
    if options.json:
        output.result(plan)
        return 0
    for service in plan["services"]:
        output.line(f"# service {service['service']}")
        if service["secrets"]:
            output.line(f"# secrets of the app: {', '.join(service['secrets'])}")
        for line in service["manifest"].rstrip("\n").split("\n"):
            output.line(line)
        for limit in service.get("limits", ()):
            output.line(f"# limit: {limit}")
        output.line("")
    rows = [
        [
            each["service"],
            each["app"] + " (new)" * (not each["exists"]),
            ", ".join(each["after"]) or "-",
            ", ".join(map(show_planned, each["ports"])) or "-",
            ", ".join(each["volumes"]) or "-",
            ", ".join(dict.fromkeys(each.get("nodes", ()))) or "-",
        ]
        for each in plan["services"]
    ]
    output.table(["service", "app", "after", "ports", "volumes", "nodes"], rows)
    note_planned([port for each in plan["services"] for port in each["ports"]])
    for note in (*_plan_notes(options, plan), *plan["notes"]):
        output.note(note)
    warn_of_detached(plan.get("detached", ()))
    for each in plan["services"]:
        if obstacle := each.get("obstacle"):
            output.warn(f"{each['service']} cannot be placed now: {obstacle}")
    return 0


def _plan_notes(options: argparse.Namespace, plan: ProjectPlan) -> list[str]:
    notes = [
        f"{each['service']} runs to completion, and has no replica" for each in plan["services"] if each["completes"]
    ]
    notes += [
        f"{each['service']} uses {', '.join(each['host_folders'])} in place, and no backup holds that"
        for each in plan["services"]
        if each.get("host_folders")
    ]
    for folder in plan["folders"]:
        path = folder["path"]
        if volume := folder.get("empty_volume"):
            condition = "" if folder["choice"] else f", if you agree or add `--start-empty {path}`"
            notes.append(f"would replace {path} with the new, empty volume {volume}{condition}")
        elif folder["choice"] is None:
            flags = f"`--import-folder {path}`, `--ship-folder {path}` or `--share-folder {path}`"
            notes.append(f"the deploy will ask whether {path} holds data or code, unless you add {flags}")
        elif folder["needs_content"]:
            notes.append(f"would import {path} into a volume")
    return notes + [f"would remove {app}" for app in plan["orphans"] if options.prune]


def follow_project(
    options: argparse.Namespace,
    client: Client,
    request: dict[str, Any],
    path: str = "/v1/projects",
    way_back: str = "to return all services and their data to the state before this update",
) -> int:
    """Send the request, print its progress and its outcome, and return the exit code."""
    last = stream_project(options, client, path, with_page_check(options, request))
    if not options.json:
        _report(last)
        if command := last.get("rollback"):
            output.note(f"{way_back}, run:")
            output.note(f"  {command}", as_is=True)
    return 0 if last["outcome"] == "healthy" else 1


def stream_project(options: argparse.Namespace, client: Client, path: str, request: dict[str, Any]) -> ProjectLine:
    """Send the request, print its progress, and return its last line."""
    return send_with_consent(options, request, lambda body: _stream_project(options, client, path, body))


def _stream_project(options: argparse.Namespace, client: Client, path: str, request: dict[str, Any]) -> ProjectLine:
    printer = _Printer()
    line: ProjectLine
    last: ProjectLine | None = None
    with cancelled_by_interrupt(client) as headers:
        try:
            for line in client.lines("POST", path, body=request, headers=headers):
                last = line
                _adapt_urls(options, line)
                if options.json:
                    output.result(line)
                elif line["outcome"] is None:
                    printer.show(line)
        finally:
            printer.progress.end()
    if last is None or last["outcome"] is None:
        raise FailedError("the daemon did not report the result", hint="see `freecloud projects list`")
    return last


def _adapt_urls(options: argparse.Namespace, line: ProjectLine) -> None:
    for service in line["services"]:
        if warning := loopback_warning(options, service["urls"]):
            line["warnings"].append(warning)
        service["urls"] = usable_urls(options, service["urls"]) or service["urls"]


class _Printer:
    """Prints the interleaved progress of several services, each line with its service's name."""

    def __init__(self) -> None:
        self.progress = output.Progress()
        self._shown: dict[str | None, str] = {}
        self._streamed: dict[str | None, deque[str]] = defaultdict(lambda: deque(maxlen=OUTPUT_LINES_KEPT))

    def show(self, line: ProjectLine) -> None:
        service, deploy, text = line["service"], line["deploy"], line["text"]
        is_news, self._shown[service] = self._shown.get(service) != text, text
        if is_news and not (deploy and deploy["outcome"]):
            self.progress.show(text)
        if deploy and deploy["output"]:
            self._streamed[service].extend(deploy["output"])
            self._print([f"  {service} | {each}" for each in deploy["output"]])
        if deploy and deploy["outcome"]:
            log = unseen_lines(list(zip(deploy["log_at"], deploy["log"], strict=True)), self._streamed[service])
            self._print([text, *(f"  {service} | {at[11:19]} {each}" for at, each in log)])

    def _print(self, lines: Sequence[str]) -> None:
        self.progress.end()
        output.block("\n".join(map(one_line, lines)))


def _report(last: ProjectLine) -> None:
    """Print the notes, each service's state, the published ports, and what went wrong."""
    for note in last["notes"]:
        output.note(note)
    rows = [
        [
            each["service"],
            each["app"],
            state_name(each["state"]),
            str(each["release"] or "-"),
            next(iter(each["urls"]), "-"),
        ]
        for each in last["services"]
    ]
    output.table(["service", "app", "state", "release", "url"], rows)
    print_published_by_app({each["app"]: each["published"] for each in last["services"]})
    print_problems(last)


def print_problems(last: ProjectLine) -> None:
    """Print who can reach the services, the warnings, and the cause of each failure."""
    for access in last.get("access", ()):
        output.note(access)
    for warning in last["warnings"]:
        output.warn(warning)
    for each in last["services"]:
        if each["state"] in ("failed", "rolled-back"):
            output.note(f"freecloud: {each['service']}: {each['detail']}")
