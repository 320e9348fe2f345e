"""`freecloud storage remote`: extra copies of chunks at an S3 service, Supabase or Firebase."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import about, client_of, size_bytes, verb, verbs
from cli.storage.remote_names import PATH, SECRET
from daemon.base.sizes import format_size
from daemon.client import segment

if TYPE_CHECKING:
    from daemon.documents.remotes import Remote, Remotes, RemoteSettings

ADD_EXAMPLE = r"""freecloud storage remote add s3 --bucket copies
  freecloud storage remote add s3 --bucket copies \
    --endpoint https://s3.example.com \
    --access-key-id ID --cap 10GB
  freecloud storage remote add supabase \
    --project PROJECT --bucket copies
  freecloud storage remote add firebase \
    --project PROJECT --service-account key.json"""


def configure(place: Any) -> None:
    summary = "store extra copies at an S3 service, Supabase or Firebase"
    parser = place.add_parser("remote", help=summary, description=summary, allow_abbrev=False)
    inner = verbs(parser, "freecloud storage remote list")
    _add_arguments(verb(inner, "add", "test a bucket at a provider, and start copying chunks to it", add, ADD_EXAMPLE))
    verb(inner, "list", "list remotes with their use and state", list_remotes, "freecloud storage remote list")
    cap = _named(inner, "cap", "change a remote's size cap", set_cap, "s3 20GB")
    cap.add_argument("size", metavar="SIZE", help="the new cap, such as 20GB; lowering it deletes nothing")
    _credential_arguments(_named(inner, "rotate", "replace a remote's credential", rotate, "supabase"))
    remover = _named(inner, "remove", "stop using a remote, and remove its credential", remove, "s3 --delete-data")
    data = remover.add_mutually_exclusive_group()
    data.add_argument("--delete-data", action="store_true", help="also delete the mesh's chunks at the provider")
    data.add_argument("--keep-data", action="store_true", help="leave them there (the default without a terminal)")
    remover.add_argument("--force", action="store_true", help="remove it even if it may have the last copy of a chunk")


def _named(place: Any, name: str, summary: str, run: Any, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, f"freecloud storage remote {name} {example}")
    about(parser, "name", "remote", metavar="NAME", help="name of the remote")
    return parser


def _add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("kind", choices=("s3", "supabase", "firebase"), help="kind of service")
    parser.add_argument("--name", help="name of the remote (default: its kind)")
    parser.add_argument("--bucket", help="existing bucket at the provider (firebase: PROJECT.firebasestorage.app)")
    parser.add_argument("--endpoint", metavar="URL", help="URL of the service (default for s3: AWS)")
    parser.add_argument("--project", metavar="ID", help="id of the Supabase or Firebase project")
    parser.add_argument("--region", help="region of an S3 bucket")
    parser.add_argument("--token-url", metavar="URL", help="OAuth token endpoint for firebase (default: Google's)")
    parser.add_argument("--allow-http", action="store_true", help="permit plain HTTP to a public address")
    parser.add_argument("--cap", default="1GB", metavar="SIZE", help="the most to store there (default: 1GB)")
    _credential_arguments(parser)


def _credential_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--access-key-id", metavar="ID", help="id of the S3 access key")
    source = parser.add_mutually_exclusive_group()
    secret = f"file with the S3 secret key or the Supabase secret key (default: {SECRET}, stdin or a prompt)"
    source.add_argument("--secret-file", metavar="FILE", help=secret)
    source.add_argument("--service-account", metavar="FILE", help="JSON key file of a Firebase service account")
    keeper = "trusted node that can read the credential and moves the chunks; repeatable (default: this node)"
    about(parser, "--keeper", "node", action="append", default=[], metavar="NODE", help=keeper)
    parser.add_argument("--no-rotate", action="store_true", help="do not ask for a new credential after 30 days")


def add(options: argparse.Namespace) -> int:
    from cli.storage.remote_login import add

    return add(options)


def rotate(options: argparse.Namespace) -> int:
    from cli.storage.remote_login import rotate

    return rotate(options)


def remove(options: argparse.Namespace) -> int:
    from cli.storage.remote_removal import remove

    return remove(options)


def set_cap(options: argparse.Namespace) -> int:
    body = {"cap_bytes": size_bytes(options.size)}
    changed: RemoteSettings = client_of(options).call("PUT", f"{PATH}/{segment(options.name)}/cap", body=body)
    if options.json:
        output.result(changed)
    else:
        output.note(f"the cap of remote {changed['name']} is now {format_size(changed['cap_bytes'])}")
    return 0


def list_remotes(options: argparse.Namespace) -> int:
    answer: Remotes = client_of(options).get(PATH)
    if options.json:
        output.result(answer)
        return 0
    headings = ["name", "kind", "bucket", "used", "copied", "waiting", "state", "keepers"]
    empty = "no remotes; add one with `freecloud storage remote add`"
    output.table(headings, [_row(remote) for remote in answer["remotes"]], empty=empty)
    for remote in answer["remotes"]:
        if remote["warning"]:
            output.warn(remote["warning"])
        if remote["last_error"] and remote["last_error"] not in (remote["warning"] or ""):
            output.note(f"last error of {remote['name']}, at {remote['last_error_at']}: {remote['last_error']}")
        if remote["unused"]:
            output.note(f"{remote['name']} has {output.count(remote['unused'], 'unused chunk')}, to be deleted soon")
    return 0


def _row(remote: Remote) -> list[str]:
    used = "?" if remote["used_bytes"] is None else format_size(remote["used_bytes"])
    counts = ["?" if count is None else str(count) for count in (remote["chunks"], remote["waiting"])]
    keepers = [
        each["name"] + ("" if each["active"] else " (standby)" if each["up"] else " (down)")
        for each in remote["keepers"]
    ]
    known = remote["name"], remote["kind"], remote["bucket"], f"{used} of {format_size(remote['cap_bytes'])}"
    return [*known, *counts, remote["state"], ", ".join(keepers) or "-"]
