"""`freecloud db attach`, `db detach` and `db instances`: external PostgreSQL servers."""

from __future__ import annotations

import argparse
import re
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

from cli import output
from cli.options import client_of, size_bytes, verb
from daemon.base.sizes import format_size
from mesh.errors import DeadlineError, UsageError
from mesh.text_files import read_text, text_of

if TYPE_CHECKING:
    from daemon.documents.db_instances import DbInstances, DirectAccess, InstanceAttached, InstanceDetached

ATTACH_EXAMPLE = "freecloud db attach neon --database < url.txt"
PATH = "/v1/db/instances"

INPUT_BYTES_MAX = 64 * 1024
REQUEST_S = 150.0
"""Covers the longest `connect_timeout`, the check and the log entries."""

POLL_S = 1.0
STALLED_S = 15 * 60.0
"""Longer than the leader waits for a silent holder."""


def configure(place: Any) -> None:
    summary = "attach a PostgreSQL server; its URL is read from stdin or a prompt"
    parser = verb(place, "attach", summary, attach, ATTACH_EXAMPLE)
    parser.add_argument("name", metavar="NAME", help="name for it in the mesh")
    parser.add_argument("url", nargs="?", help=argparse.SUPPRESS)  # or argparse would print it in its error
    role = parser.add_mutually_exclusive_group()
    role.add_argument("--database", action="store_true", help="serve it as the database NAME on every node")
    role.add_argument("--size", metavar="SIZE", help="store up to SIZE of shards there, such as 400MB")
    parser.add_argument("--replace", action="store_true", help="change the URL or size of an attached server")
    direct = parser.add_mutually_exclusive_group()
    text = "give its URL to apps with `direct: true` on hosted nodes, where the provider can read it"
    direct.add_argument("--allow-direct", action="store_true", default=None, help=text)
    text = "withdraw that; on their own, both flags change an attached server and read no URL"
    direct.add_argument("--no-direct", action="store_false", default=None, dest="allow_direct", help=text)
    parser = verb(place, "detach", "detach a PostgreSQL server", detach, "freecloud db detach neon")
    parser.add_argument("name", metavar="NAME", help="name of the attached server")
    parser.add_argument("--no-wait", action="store_true", help="do not wait for a holder's shards to move away")
    verb(place, "instances", "list attached PostgreSQL servers", list_instances, "freecloud db instances")


def attach(options: argparse.Namespace) -> int:
    if options.url is not None or "://" in options.name:
        why = "other users and the shell's history can see arguments"
        raise UsageError("the URL cannot be an argument", why=why, hint="pipe it to stdin, or paste it at the prompt")
    if not options.database and options.size is None:
        if options.allow_direct is None or options.replace:
            hint = "to change only an attached server's direct access, give --allow-direct or --no-direct alone"
            raise UsageError("one of the arguments --database --size is required", hint=hint)
        return _change_direct(options)
    body: dict[str, object] = {"name": options.name, "role": "database", "replace": options.replace}
    if options.allow_direct is not None:
        body["allow_direct"] = options.allow_direct
    if options.size is not None:
        body |= {"role": "holder", "size_bytes": size_bytes(options.size)}
    client, url = client_of(options), _read_url()
    answer: InstanceAttached = client.post(PATH, body | {"url": url, "ca": _read_ca(url)}, timeout=REQUEST_S)
    for warning in answer["warnings"]:
        output.warn(warning)
    if options.json:
        output.result(answer)
        return 0
    name, size = answer["instance"]["name"], answer["instance"]["size_bytes"]
    role = "a database" if size is None else f"a holder of up to {format_size(size)} of shards"
    output.sentence(f"attached {name} ({answer['version']}) as {role}")
    if size is None and not options.replace:
        output.note(f"connect with `freecloud db shell --database {name}`")
        output.note(f"give a role full access with `freecloud db query 'GRANT ALL ON DATABASE \"{name}\" TO NAME'`")
    _note_direct(answer)
    return 0


def _change_direct(options: argparse.Namespace) -> int:
    from daemon.client import segment

    path, body = f"{PATH}/{segment(options.name)}/direct", {"allow_direct": options.allow_direct}
    answer: DirectAccess = client_of(options).call("PUT", path, body=body, timeout=REQUEST_S)
    for warning in answer["warnings"]:
        output.warn(warning)
    if options.json:
        output.result(answer)
        return 0
    name = answer["instance"]["name"]
    output.sentence(f"direct access to {name} is {'allowed' if options.allow_direct else 'not allowed'}")
    if not options.allow_direct and answer["warnings"]:
        output.note(f"give the mesh the new password with `freecloud db attach {name} --database --replace`")
    _note_direct(answer)
    return 0


def _note_direct(answer: DirectAccess | InstanceAttached) -> None:
    instance = answer["instance"]
    if restarted := answer["restarted"]:
        output.note(f"restarting {', '.join(restarted)} with the new DATABASE_URL")
    elif instance["allow_direct"]:
        line = f"database: {{engine: {instance['name']}, direct: true}}"
        output.note(f"to use it, write `{line}` and `untrusted: hosted` in app.yaml")


def _read_url() -> str:
    if sys.stdin.isatty():
        import getpass

        try:
            url = getpass.getpass("PostgreSQL URL (hidden): ")
        except EOFError:
            url = ""
    else:
        content = sys.stdin.buffer.read(INPUT_BYTES_MAX + 1)
        if len(content) > INPUT_BYTES_MAX:
            raise UsageError("the URL is too long", why=f"stdin has more than {INPUT_BYTES_MAX >> 10} KiB")
        url = text_of(content, "the URL from stdin")
    if not url.strip():
        raise UsageError("the URL is empty", hint="pipe it to stdin, or paste it at the prompt")
    return url


def _read_ca(url: str) -> str:
    """Read the file that `sslrootcert` names, because the nodes do not have it."""
    found = re.search(r"""[?&]sslrootcert=([^&"'\r\n]+)[^@]*$""", url)
    if found is None or (name := unquote(found[1].strip())) == "system":
        return ""
    if "\0" in name:
        raise UsageError("the path of sslrootcert contains a NUL character")
    home = re.match(r"~/|\$HOME/", name)
    return read_text(Path.home() / name[home.end() :] if home else Path(name), INPUT_BYTES_MAX)


def detach(options: argparse.Namespace) -> int:
    from daemon.client import segment

    client, left, changed_at = client_of(options), 0, time.monotonic()
    while True:
        answer: InstanceDetached = client.call("DELETE", f"{PATH}/{segment(options.name)}", timeout=REQUEST_S)
        if answer["detached"] or options.no_wait:
            break
        if answer["shards"] != left:
            left, changed_at = answer["shards"], time.monotonic()
            output.note(f"waiting for {output.count(left, 'shard')} to move away")
        elif time.monotonic() - changed_at > STALLED_S:
            why = f"none of its {output.count(left, 'shard')} has moved for {output.age(STALLED_S)}"
            raise DeadlineError(f"{options.name} is still detaching", why=why, hint="see `freecloud db shards`")
        time.sleep(POLL_S)
    for warning in answer["warnings"]:
        output.warn(warning)
    if options.json:
        output.result(answer)
    elif answer["detached"]:
        output.sentence(f"detached {answer['name']}")
    else:
        output.sentence(f"{answer['name']} still has {output.count(answer['shards'], 'shard')}; run this again later")
    return 0


def list_instances(options: argparse.Namespace) -> int:
    answer: DbInstances = client_of(options).get(PATH)
    if options.json:
        output.result(answer)
        return 0
    rows = []
    for each in answer["instances"]:
        host = f"[{each['host']}]" if ":" in each["host"] else each["host"]
        size = "-" if each["size_bytes"] is None else format_size(each["size_bytes"])
        server = f"{host}:{each['port']}/{each['database']}"
        role = each["role"] + ", direct" * each["allow_direct"]
        rows.append([each["name"], role, each["state"], server, size, ", ".join(each["apps"]) or "-"])
    output.table(["name", "role", "state", "server", "size", "apps"], rows, empty="no attached instances")
    return 0
