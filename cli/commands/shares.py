"""`freecloud shares`: let apps mount folders of this machine."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, node_of, verb, verbs
from daemon.client import Client
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.shares import HostShare, HostShares

CHANGE_S = 60.0


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud shares list")
    new = verb(place, "add", "let apps mount a folder of this machine", add, "freecloud shares add /srv/media")
    new.add_argument("path", metavar="DIR", help="the folder, or a single file")
    new.add_argument("--writable", action="store_true", help="let apps change and delete its files")
    verb(place, "list", "list the shared folders of all nodes", listing, "freecloud shares list")
    summary = "stop sharing a folder; its files stay"
    old = verb(place, "remove", summary, remove, "freecloud shares remove /srv/media")
    old.add_argument("path", metavar="DIR", help="the folder")
    old.add_argument("--force", action="store_true", help="stop the apps that mount it")


def add(options: argparse.Namespace) -> int:
    path = _local_path(options)
    share = add_share(client_of(options), path, writable=options.writable)
    if options.json:
        output.result(share)
        return 0
    output.note(described(share) + "; add --writable to let apps change it" * (not share["writable"]))
    if share["path"] != path:
        output.note(f"{path} leads there; write {share['path']} in app.yaml")
    if not share["present"]:
        output.warn("a disk of it is not mounted, so apps wait; see `freecloud status`")
    return 0


def add_share(client: Client, path: str, *, writable: bool) -> HostShare:
    share: HostShare = client.post("/v1/folders", {"path": path, "writable": writable}, timeout=CHANGE_S)
    for warning in share.get("warnings", ()):
        output.warn(warning)
    return share


def described(share: HostShare) -> str:
    return f"{share['node']} shares {share['path']}, {_access(share)}"


def listing(options: argparse.Namespace) -> int:
    answer: HostShares = client_of(options).get("/v1/folders")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            each["node"],
            each["path"],
            _access(each),
            "ok" if each["present"] else "absent",
            ", ".join(each["apps"]) or "-",
        ]
        for each in answer["shares"]
    ]
    output.table(["node", "path", "access", "state", "apps"], rows, empty="no shared folders")
    return 0


def remove(options: argparse.Namespace) -> int:
    body = {"path": _local_path(options), "force": options.force}
    share: HostShare = client_of(options).post("/v1/folders/remove", body, timeout=CHANGE_S)
    if options.json:
        output.result(share)
        return 0
    output.note(f"{share['node']} no longer shares {share['path']}; its files are unchanged")
    if share["apps"]:
        output.warn(f"these apps lose it within seconds: {', '.join(share['apps'])}")
    return 0


def _access(share: HostShare) -> str:
    return "writable" if share["writable"] else "read-only"


def _local_path(options: argparse.Namespace) -> str:
    if not options.path:
        raise UsageError("DIR is empty")
    if node_of(options):
        hint = "run it on that machine, without --node and FREECLOUD_NODE"
        raise UsageError("cannot change the shares of a remote node", why="no token can", hint=hint)
    return str(Path(options.path).absolute())
