"""`freecloud apps removed` and `apps purge`, and the offer of a removed app's data before a deploy."""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from cli import confirmation, output
from cli.options import about, client_of, verb
from daemon.client import Client, segment
from daemon.deploys.views.removal_notices import key_lines
from mesh.errors import MissingError, RefusedError

if TYPE_CHECKING:
    from daemon.documents.removed_apps import AppsPurged, KeptApp, KeptData, RemovedApps

PATH = "/v1/removed-apps"

PURGE_S = 3600.0
"""The files of a bucket are deleted one by one."""


def add_verbs(place: Any) -> None:
    verb(place, "removed", "list the removed apps with the data that they hold", list_removed, "freecloud apps removed")
    summary = "permanently delete a removed app's data, secrets and settings"
    purge = verb(place, "purge", summary, purge_removed, "freecloud apps purge web --dry-run")
    about(purge, "app", "removed app", help="name of a removed app or project (see `freecloud apps removed`)")
    purge.add_argument("--dry-run", "--plan", action="store_true", help="show what would be deleted; change nothing")
    purge.add_argument("-y", "--yes", action="store_true", help="do not ask")


def add_reuse_flag(parser: argparse.ArgumentParser) -> None:
    summary = "do not ask before the app gets the data, secrets and settings of a removed one"
    parser.add_argument("--reuse-data", action="store_true", help=summary)


def list_removed(options: argparse.Namespace) -> int:
    answer: RemovedApps = client_of(options).get(PATH)
    if options.json:
        output.result(answer)
        return 0
    for app in answer["apps"]:
        project = f", of the project {app['project']}" if app["project"] not in (None, app["name"]) else ""
        removed = f", removed at {app['removed_at']}" if app["removed_at"] else ""
        output.line(f"{app['name']}{project}{removed}")
        for text in (*map(_with_users, app["data"]), *key_lines(app)):
            output.line(f"  {text}")
    with_data = {app["name"] for app in answer["apps"]}
    for each in answer["restorable"]:
        if with_data.isdisjoint(each["apps"]):
            output.line(f"{each['name']}, removed at {each['removed_at']}")
            output.line("  no data; its release and secrets stay for a week")
    if answer["restorable"]:
        output.note("bring one back with `freecloud apps restore NAME`, or delete it with `freecloud apps purge NAME`")
    elif answer["apps"]:
        output.note("deploy one again to get it all back, or delete it with `freecloud apps purge NAME`")
    else:
        output.note("no removed app holds data")
    return 0


def purge_removed(options: argparse.Namespace) -> int:
    client, path = client_of(options), f"{PATH}/{segment(options.app)}"
    if not options.dry_run and not options.yes:
        preview = client.delete(path, dry_run=1)
        losses = list(_purge_lines(preview, "this permanently deletes", "it keeps"))
        confirmation.require_for_loss("deleting data", losses, "Delete?")
    query = {"dry_run": 1} if options.dry_run else {}
    answer: AppsPurged = client.call("DELETE", path, query=query, timeout=PURGE_S)
    if options.json:
        output.result(answer)
        return 0
    verbs = ("deleted", "kept") if answer["done"] else ("would delete", "would keep")
    for line in _purge_lines(answer, *verbs):
        output.line(line)
    return 0


def _purge_lines(answer: AppsPurged, deletes: str, keeps: str) -> Iterator[str]:
    names = {app["name"] for app in answer["apps"]}
    data = {each["text"]: each for app in answer["apps"] for each in app["data"]}
    for each in data.values():
        if each["purged"]:
            yield f"{deletes} {each['text']}"
        elif each["kind"] != "app" or each["name"] not in names:
            yield f"{keeps} {_with_users(each)}"
    for app in answer["apps"]:
        for text in key_lines(app):
            yield f"{deletes} {text} of {app['name']}"
    yield f"{deletes} the checkpoints of {answer['name']}"


def _with_users(data: KeptData) -> str:
    return f"{data['text']} (also used by {', '.join(data['used_by'])})" if data["used_by"] else data["text"]


def find_kept(client: Client, name: str) -> list[KeptApp]:
    """List the removed apps that have this name, or are of this project, and from which a deploy would inherit."""
    try:
        answer: RemovedApps = client.get(PATH, name=name)
    except MissingError:  # the node has an earlier version
        return []
    except RefusedError as error:
        if error.stable_code != "scope":
            raise
        return []  # the token is limited to one app
    return [app for app in answer["apps"] if app["removed_at"] or _has_attachable_data(app)]


def _has_attachable_data(app: KeptApp) -> bool:
    return any(each["kind"] != "set_aside" for each in app["data"])


def offer_kept_data(options: argparse.Namespace, client: Client, name: str) -> None:
    """Ask on a terminal before a deploy takes over a removed app's data. Without one, the node says that it does."""
    from cli.project.variable_questions import can_ask

    if options.reuse_data or options.json or not can_ask():
        return
    if kept := find_kept(client, name):
        require_reuse(name, kept)


def require_reuse(name: str, kept: Sequence[KeptApp], *, default: bool = True) -> None:
    """Show what removed apps hold, and raise RefusedError unless the user wants it back."""
    from cli.providers import prompts

    for app in kept:
        output.note(f"{app['name']} {'was removed, and still' if app['removed_at'] else 'is not deployed, but'} has:")
        for text in (*(each["text"] for each in app["data"]), *key_lines(app)):
            output.note(f"  {text}")
    if not prompts.confirm("Use this data again?", default=default):
        hint = f"to start empty, choose another name with --name, or first run `freecloud apps purge {name}`"
        raise RefusedError("nothing was changed", why="the answer was no", hint=hint)
