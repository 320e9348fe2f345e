"""`freecloud db postgres create`, `list` and `drop`: the databases of the managed server."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.options import client_of, verb
from daemon.base.sizes import format_size
from mesh.errors import FreecloudError, RefusedError, UsageError

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.postgres_databases import PostgresDatabaseCreated, PostgresDatabaseDropped, PostgresDatabases

PATH = "/v1/db/postgres/databases"

CREATE_S = 1800.0
"""The node may first download PostgreSQL."""

LIST_S, DROP_S = 60.0, 360.0


def configure(place: Any) -> None:
    summary = "create a database, or add extensions to one"
    parser = verb(place, "create", summary, create, "freecloud db postgres create shop --extension vector")
    parser.add_argument("name", metavar="NAME", help="name of the database")
    parser.add_argument(
        "--extension", action="append", default=[], metavar="NAME", help="create this extension in it (repeatable)"
    )
    parser.add_argument(
        "--locale",
        metavar="NAME",
        help="how a new database sorts: C.UTF-8 (the default), C, PG_UNICODE_FAST, or a language such as en-US",
    )
    verb(place, "list", "list the databases", list_databases, "freecloud db postgres list")
    parser = verb(place, "drop", "delete a database that no app uses", drop, "freecloud db postgres drop shop")
    parser.add_argument("name", metavar="NAME", help="name of the database")
    parser.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")


def create(options: argparse.Namespace) -> int:
    client = client_of(options)
    if not options.json and not _has_server(client):
        output.note("the first database downloads and starts PostgreSQL, which can take a few minutes")
    if not options.json and "postgis" in options.extension:
        output.note("the first database with PostGIS downloads it, and restarts the PostgreSQL server")
    body = {"name": options.name, "extensions": options.extension, "locale": options.locale}
    answer: PostgresDatabaseCreated = client.post(PATH, body, timeout=CREATE_S)
    if options.json:
        output.result(answer)
        return 0
    name, extensions = answer["name"], ", ".join(answer["extensions"])
    text = f"created the PostgreSQL database {name}" if answer["created"] else f"the PostgreSQL database {name} exists"
    text += f" in the locale {answer['locale']}" if options.locale else ""
    output.sentence(f"{text}, with {extensions}" if extensions else text)
    if answer["created"]:
        output.note(f"connect with `freecloud db shell --database {name}`")
    return 0


def _has_server(client: Client) -> bool:
    try:
        client.get(PATH.removesuffix("/databases"))
    except FreecloudError as error:  # the next request reports any other error
        return error.stable_code != "postgres.no-server"
    return True


def list_databases(options: argparse.Namespace) -> int:
    answer: PostgresDatabases = client_of(options).call("GET", PATH, timeout=LIST_S)
    for warning in answer["warnings"]:
        output.warn(warning)
    if options.json:
        output.result(answer)
        return 0
    rows = []
    for each in answer["databases"]:
        apps = each["used_by"] or [f"none (kept for {each['app']})" if each["app"] else "-"]
        used = "-" if each["size_bytes"] is None else format_size(each["size_bytes"])
        extensions, locale = ", ".join(each["extensions"]) or "-", each["locale"] or "-"
        rows.append([each["name"], each["state"], used, ", ".join(apps), extensions, locale])
        for scratch in each["scratch_databases"]:
            used = "-" if scratch["size_bytes"] is None else format_size(scratch["size_bytes"])
            rows.append([scratch["name"], "scratch", used, ", ".join(apps), "-", "-"])
    output.table(["name", "state", "size", "apps", "extensions", "locale"], rows, empty="no PostgreSQL databases")
    return 0


def drop(options: argparse.Namespace) -> int:
    from daemon.client import segment

    client, path = client_of(options), f"{PATH}/{segment(options.name)}"
    if not options.yes:
        client.delete(path, dry_run=1)
        _confirm(options.name)
    answer: PostgresDatabaseDropped = client.call("DELETE", path, timeout=DROP_S)
    if options.json:
        output.result(answer)
    else:
        output.sentence(f"dropped the PostgreSQL database {answer['name']}")
    return 0


def _confirm(name: str) -> None:
    from cli.providers import prompts

    if not prompts.can_ask():
        raise UsageError(
            "dropping a database needs confirmation", why=f"it deletes all data in {name}", hint="add --yes"
        )
    if not prompts.confirm(f"Delete the PostgreSQL database {name} and all its data?", default=False):
        raise RefusedError("nothing was changed", why="the answer was no")
