"""`freecloud catalog install` and `update`: collect the answers, send the request, and print its outcome."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from cli import output
from cli.catalog.installations import print_installation
from cli.commands.app_ports import print_published_by_app
from cli.commands.removed_apps import find_kept, require_reuse
from cli.compose.progress import print_problems, stream_project
from cli.options import client_of
from cli.project.mount_flag import mounted_folders
from cli.providers import prompts
from daemon.apps.source.pack import pack
from daemon.client import Client, segment
from mesh.errors import RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.documents.catalog import CatalogEntry, CatalogLine, CatalogQuestion, CatalogUpdate

PLAN_S = 120.0


def install(options: argparse.Namespace) -> int:
    if options.name == "":
        raise UsageError("--name is empty")
    client, folders = client_of(options), mounted_folders(options.mount)
    request = _request(options, client)
    if "entry" not in request and "bundle" not in request:
        raise UsageError("no entry is named", hint="choose one from `freecloud catalog list`, or add --from DIR")
    request |= {"name": options.name or "", "reuse_data": options.reuse_data}
    if _may_ask(options):
        _complete_install(client, request)
    if folders:
        request["folders"] = folders
    return _follow(options, client, "/v1/installations", request, shows_password=True)


def _complete_install(client: Client, request: dict[str, Any]) -> None:
    """Offer the data of a removed program of that name, and ask the questions that it has not answered."""
    source: dict[str, Any] = {key: request[key] for key in ("entry", "bundle") if key in request}
    entry: CatalogEntry = client.post("/v1/catalog/check", source)
    name = request["name"] or entry["name"]
    kept = find_kept(client, name)
    same = next((app for app in kept if app["name"] == name and app["entry"] == entry["name"]), None)
    if kept and not request["reuse_data"]:
        require_reuse(name, kept, default=same is not None)
        request["reuse_data"] = True
    answered = () if same is None else {*same["answers"], *same["secrets"]}
    open_questions = [each for each in entry["questions"] if each["name"] not in answered]
    request["answers"] |= _ask(open_questions, request["answers"])


def update(options: argparse.Namespace) -> int:
    client, path = client_of(options), f"/v1/installations/{segment(options.name)}/update"
    request = _request(options, client)
    plan: CatalogUpdate = client.post(f"{path}/plan", request, timeout=PLAN_S)
    if options.plan and options.json:
        output.result(plan)
        return 0
    if not options.json:
        for line in _steps(plan):
            (output.line if options.plan or plan["is_current"] else output.note)(line)
    if options.plan or (plan["is_current"] and not options.json):
        return 0
    if _may_ask(options):
        request["answers"] |= _ask(plan["questions"], request["answers"])
        if not prompts.confirm(f"Update {plan['name']}?", default=True):
            raise RefusedError("nothing was changed", why="the answer was no")
    return _follow(options, client, path, request, shows_password=False)


def _steps(plan: CatalogUpdate) -> Iterator[str]:
    if plan["is_current"]:
        yield f"{plan['name']} is up to date, with {plan['title']} {plan['new_version']}"
        return
    yield f"{plan['name']}: {plan['title']} {plan['old_version']} -> {plan['new_version']}"
    yield from (f"  {change}" for change in plan["changes"])
    yield from (f"  new question {each['name']}: {each['prompt']}" for each in plan["questions"])
    yield from (f"  {text}" for text in plan.get("detached", ()))
    if plan["kept"]:
        yield f"your settings stay: {', '.join(plan['kept'])}"
    if plan["saved"]:
        yield f"saved first: {', '.join(plan['saved'])}"
    if plan["not_saved"]:
        yield f"not saved, so a rollback cannot bring it back: {', '.join(plan['not_saved'])}"


def _request(options: argparse.Namespace, client: Client) -> dict[str, Any]:
    answers: dict[str, str] = {}
    for pair in options.set or ():
        key, equals, value = pair.partition("=")
        if not equals or not key:
            raise UsageError("--set needs KEY=VALUE", hint="`freecloud catalog show ENTRY` lists the questions")
        answers[key] = value
    if options.folder is None:
        return {"answers": answers} | ({"entry": options.entry} if options.entry else {})
    if options.entry:
        raise UsageError("an entry's name and --from exclude each other", hint="to name the app, use --name")
    folder = Path(options.folder)
    if not options.folder or not (folder / "entry.yaml").is_file():
        hint = "`freecloud catalog show NAME --export DIR` writes an example"
        raise UsageError(f"{options.folder!r} is not an entry", why="it has no file entry.yaml", hint=hint)
    with tempfile.TemporaryFile() as content:
        pack(folder, content, warn=output.warn)
        content.seek(0)
        return {"answers": answers, "bundle": client.send_file("POST", "/v1/bundles", content)["bundle"]}


def _may_ask(options: argparse.Namespace) -> bool:
    return not options.yes and not options.json and prompts.can_ask()


def _ask(questions: Sequence[CatalogQuestion], given: dict[str, str]) -> dict[str, str]:
    answers = {}
    for question in (each for each in questions if each["name"] not in given):
        label = question["prompt"] + f" ({', '.join(question['choices'])})" * bool(question["choices"])
        label += "" if question["default"] is None else f" [{question['default']}]"
        if answer := (prompts.ask_secret if question["type"] == "secret" else prompts.ask)(f"{label}:"):
            answers[question["name"]] = answer
    return answers


def _follow(
    options: argparse.Namespace, client: Client, path: str, request: dict[str, Any], *, shows_password: bool
) -> int:
    last = cast("CatalogLine", stream_project(options, client, path, request))
    is_healthy = last["outcome"] == "healthy"
    if options.json:
        return 0 if is_healthy else 1
    if is_healthy:
        output.line(last["text"])
        if (installation := last.get("installation")) is not None:
            wanted = shows_password and installation["sign_in"]["has_password"] and sys.stdout.isatty()
            print_installation(options, installation, _password(client, installation["name"]) if wanted else "")
        print_published_by_app({each["app"]: each["published"] for each in last["services"]})
    print_problems(last)
    if not is_healthy:
        output.note(last["text"])
    return 0 if is_healthy else 1


def _password(client: Client, name: str) -> str:
    try:
        return str(client.get(f"/v1/installations/{segment(name)}/password")["password"])
    except RefusedError:  # the token lacks the scope; the output then names the command
        return ""
