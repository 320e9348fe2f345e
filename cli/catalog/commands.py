"""`freecloud catalog`: list and show programs, export their entries, and read their passwords."""

from __future__ import annotations

import argparse
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from cli import output
from cli.catalog.installations import print_installation
from cli.commands.app_urls import usable_urls
from cli.consent import add_detach_flag
from cli.options import about, client_of, verb, verbs
from cli.project.mount_flag import add_mount_flag
from daemon.client import segment
from mesh.errors import FailedError, MissingError, UsageError

if TYPE_CHECKING:
    from daemon.documents.catalog import Catalog, CatalogEntry, CatalogEntryFiles, InstallationPassword


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud catalog install gitea")
    verb(place, "list", "list the programs that you can install, and those you have", listing, "freecloud catalog list")
    show = verb(place, "show", "show an entry, or an installed program", show_program, "freecloud catalog show gitea")
    about(show, "name", "entry", help="name of an entry or of an installed program")
    show.add_argument("--export", metavar="DIR", help="write the entry's files into this new or empty folder")

    new = verb(place, "install", "install a program", install, "freecloud catalog install gitea --set ADMIN_USER=me")
    about(new, "entry", "entry", nargs="?", help="entry name (see `freecloud catalog list`)")
    new.add_argument("--name", help="name of the app (default: that of the entry)")
    add_mount_flag(new)
    new.add_argument("--reuse-data", action="store_true", help="use the data, secrets and answers of a removed app")
    add_detach_flag(new)
    _add_entry_flags(new, "take the default answers without asking")

    summary = "save a program's data, and update it to the entry's version"
    later = verb(place, "update", summary, update, "freecloud catalog update gitea --plan")
    about(later, "name", "installation", help="name of the installed program")
    later.add_argument("--entry", help="switch a program from a folder to this entry of the catalog")
    later.add_argument("--plan", "--dry-run", action="store_true", help="show the versions and changes; change nothing")
    _add_entry_flags(later, "do not ask")
    add_detach_flag(later)

    summary = "print the generated password of a program's administrator"
    password = verb(place, "password", summary, show_password, "freecloud catalog password gitea")
    about(password, "name", "installation", help="name of the installed program")


def _add_entry_flags(parser: argparse.ArgumentParser, yes: str) -> None:
    parser.add_argument("--from", dest="folder", metavar="DIR", help="use the entry in this folder")
    parser.add_argument("--set", action="append", metavar="KEY=VALUE", help="answer a question; repeatable")
    parser.add_argument("-y", "--yes", action="store_true", help=yes)


def install(options: argparse.Namespace) -> int:
    from cli.catalog import changes

    return changes.install(options)


def update(options: argparse.Namespace) -> int:
    from cli.catalog import changes

    return changes.update(options)


def listing(options: argparse.Namespace) -> int:
    catalog: Catalog = client_of(options).get("/v1/catalog")
    if options.json:
        output.result(catalog)
        return 0
    rows = [[each["name"], each["version"], each["description"]] for each in catalog["entries"]]
    output.table(["entry", "version", "description"], rows, empty="this node has no entries")
    rows = [
        [
            each["name"],
            each["entry"] + " (from a folder)" * each["is_own"],
            each["version"],
            each["update"] or "-",
            next(iter(usable_urls(options, each["urls"])), "-"),
        ]
        for each in catalog["installations"]
    ]
    if rows:
        output.line("")
    empty = "install one with `freecloud catalog install ENTRY`"
    output.table(["installed", "entry", "version", "update", "url"], rows, empty=empty)
    return 0


def show_program(options: argparse.Namespace) -> int:
    client = client_of(options)
    catalog: Catalog = client.get("/v1/catalog")
    installation = next((each for each in catalog["installations"] if each["name"] == options.name), None)
    name = options.name if installation is None or installation["is_own"] else installation["entry"]
    entry: CatalogEntryFiles | None = None
    if installation is None or any(each["name"] == name for each in catalog["entries"]):
        entry = client.get(f"/v1/catalog/{segment(name)}")
    if options.export is not None:
        if entry is None:
            raise MissingError(f"cannot export {options.name}", why="the catalog does not have its entry")
        _export(entry, options.export)
    if options.json:
        output.result({"entry": entry, "installation": installation})
    elif entry is not None and options.export is not None:
        output.line(f"wrote {entry['title']} {entry['version']} to {options.export}")
        output.note("install it with `freecloud catalog install --from DIR`")
    elif installation is not None:
        print_installation(options, installation)
        if version := installation["update"]:
            output.note(f"`freecloud catalog update {options.name}` installs the newer entry, with {version}")
        if entry is not None and not installation["is_own"]:
            _print_questions(entry)
    elif entry is not None:
        _print_entry(entry)
    return 0


def _print_entry(entry: CatalogEntry) -> None:
    fields = {
        "program": f"{entry['title']} {entry['version']}",
        "description": entry["description"],
        "homepage": entry["homepage"],
        "license": entry["license"],
        "needs": ", ".join(entry["needs"]),
    }
    output.fields({name: text for name, text in fields.items() if text})
    _print_questions(entry)


def _print_questions(entry: CatalogEntry) -> None:
    if rows := [[each["name"], each["default"] or "-", each["prompt"]] for each in entry["questions"]]:
        output.line("")
        output.table(["question", "default", "meaning"], rows)


def _export(entry: CatalogEntryFiles, name: str) -> None:
    folder = Path(name)
    if not name or (folder.exists() and (not folder.is_dir() or any(folder.iterdir()))):
        raise UsageError(f"cannot export to {name!r}", why="it is not an empty folder", hint="name a new folder")
    if any(path.startswith("/") or "\\" in path or ":" in path or ".." in path.split("/") for path in entry["files"]):
        raise FailedError(f"cannot export {entry['name']}", why="the node sent a path that leads out of the folder")
    for path, text in entry["files"].items():
        file = folder / PurePosixPath(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(text.encode())


def show_password(options: argparse.Namespace) -> int:
    answer: InstallationPassword = client_of(options).get(f"/v1/installations/{segment(options.name)}/password")
    if options.json:
        output.result(answer)
    else:
        output.line(answer["password"])
    return 0
