"""`freecloud apps history`, `checkpoint`, `restore`, `clone` and `rename`."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from cli import output
from cli.backup import location_flags, passphrase
from cli.options import about, client_of, verb
from daemon.client import Client, segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.checkpoints import AppHistory, ClonePlan


def add_verbs(place: Any) -> None:
    _named(place, "history", "list an app's checkpoints", list_history, "freecloud apps history web")
    summary = "save an app's release, secrets and data now"
    _named(place, "checkpoint", summary, take_checkpoint, "freecloud apps checkpoint web")
    summary = "return an app, also a removed one, to a checkpoint or a backup"
    restore = _named(place, "restore", summary, restore_app, "freecloud apps restore web --to 4")
    _add_source_flags(restore, "the latest")
    restore.add_argument("--keep-data", action="store_true", help="return only the release, settings and secrets")
    restore.add_argument("--keep-secrets", action="store_true", help="keep the present values of its secrets")
    restore.add_argument("-y", "--yes", action="store_true", help="do not ask")
    summary = "make a private copy of an app, with data of its own"
    clone = _named(place, "clone", summary, clone_app, "freecloud apps clone web web-staging")
    clone.add_argument("name", help="name of the copy")
    _add_source_flags(clone, "the present state")
    summary = "let the copy keep the original's value of this secret (repeatable)"
    clone.add_argument("--keep-secret", action="append", default=[], metavar="NAME", help=summary)
    summary = "give an app another name; it keeps its data, domains and tokens"
    rename = _named(place, "rename", summary, rename_app, "freecloud apps rename web shop")
    rename.add_argument("name", help="new name")
    rename.add_argument("--dry-run", action="store_true", help="show what would happen; change nothing")


def _named(place: Any, name: str, summary: str, run: Any, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, example)
    about(parser, "app", "app", help="name of an app or a project")
    return parser


def _add_source_flags(parser: argparse.ArgumentParser, default: str) -> None:
    source = parser.add_mutually_exclusive_group()
    summary = f"number of a checkpoint in `freecloud apps history` (default: {default})"
    source.add_argument("--to", type=int, metavar="CHECKPOINT", help=summary)
    summary = "a backup's file or s3://BUCKET/KEY, or a folder or s3://BUCKET/PREFIX/ for its newest backup"
    source.add_argument("--from", dest="location", metavar="BACKUP", help=summary)
    location_flags.add_s3_flags(parser)
    passphrase.add_flag(parser)
    parser.add_argument("--dry-run", action="store_true", help="show what would happen; change nothing")


def _path(options: argparse.Namespace, end: str) -> str:
    return f"/v1/apps/{segment(options.app)}/{end}"


def list_history(options: argparse.Namespace) -> int:
    from cli.compose.rollback import print_checkpoints

    answer: AppHistory = client_of(options).get(_path(options, "checkpoints"))
    if options.json:
        output.result(answer)
        return 0
    if answer["checkpoints"]:
        print_checkpoints(answer["checkpoints"])
    else:
        output.note(f"{answer['name']} has no checkpoint yet; `freecloud apps checkpoint {answer['name']}` takes one")
    if answer["default"]:
        output.note(f"`freecloud apps restore {answer['name']}` returns to checkpoint {answer['default']}")
    if names := answer["unconfirmed_secrets"]:
        output.warn(f"this clone stays stopped until you confirm these secrets: {', '.join(names)}")
    return 0


def take_checkpoint(options: argparse.Namespace) -> int:
    from cli.compose.progress import print_problems, stream_project

    last = stream_project(options, client_of(options), _path(options, "checkpoints"), {})
    if not options.json:
        print_problems(last)
        output.line(last["text"])
        output.note(f"`{last['rollback']}` returns to it")
    return 0 if last["outcome"] == "healthy" else 1


def restore_app(options: argparse.Namespace) -> int:
    from cli.compose.rollback import preview_and_restore

    flags = {"keep_data": options.keep_data, "keep_secrets": options.keep_secrets}
    with _backup(options, with_data=not options.keep_data) as (client, upload):
        return preview_and_restore(options, client, _path(options, "restore"), flags, "restore", upload)


@contextmanager
def _backup(
    options: argparse.Namespace, *, clone: str = "", with_data: bool = True
) -> Iterator[tuple[Client, Callable[[], None]]]:
    """Yield the client and the upload of the data. With --from, `options` then name the backup's checkpoint."""
    if options.location is None:
        for flag in ("passphrase_file", *location_flags.S3_FLAGS):
            if getattr(options, flag):
                raise UsageError(f"--{flag.replace('_', '-')} needs --from")
        yield client_of(options), lambda: None
        return
    from cli.backup.one_app import imported

    with imported(options, clone, with_data=with_data) as app:
        options.app, options.to = app.group, app.checkpoint
        yield app.client, app.upload


def clone_app(options: argparse.Namespace) -> int:
    from cli.compose.progress import follow_project

    with _backup(options, clone=options.name) as (client, upload):
        request = {"name": options.name, "to": options.to, "keep_secrets": options.keep_secret}
        request["from_backup"] = options.location is not None
        plan: ClonePlan = client.post(_path(options, "clone/plan"), request)
        if options.dry_run:
            return _print_clone(options, plan)
        request["keep_secrets"] = [*options.keep_secret, *_ask_for_secrets(options, plan)]
        upload()
        return follow_project(options, client, request, _path(options, "clone"))


def rename_app(options: argparse.Namespace) -> int:
    from cli.compose.progress import follow_project

    client, request = client_of(options), {"name": options.name}
    if options.dry_run:
        return _print_clone(options, client.post(_path(options, "rename/plan"), request), "renamed")
    return follow_project(options, client, request, _path(options, "rename"))


def _print_clone(options: argparse.Namespace, plan: ClonePlan, action: str = "copied") -> int:
    if options.json:
        output.result(plan)
        return 0
    for app, name in plan["apps"].items():
        output.line(f"{app} would be {action} to {name}")
    for note in plan["notes"]:
        output.line(f"  {note}")
    if plan["secrets"]:
        output.line(f"  it would stay stopped until you confirm these secrets: {', '.join(plan['secrets'])}")
    return 0


def _ask_for_secrets(options: argparse.Namespace, plan: ClonePlan) -> list[str]:
    """Return the secrets that the user lets the copy keep. Without a terminal, they stay unconfirmed."""
    from cli.providers import prompts

    if not plan["secrets"] or options.json or not prompts.can_ask():
        return []
    output.note(f"with the secrets of {plan['name']}, the copy may reach the same databases and services")
    return [name for name in plan["secrets"] if prompts.confirm(f"Let {options.name} use {name}?", default=False)]
