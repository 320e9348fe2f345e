"""`freecloud volumes`: the subcommands and their arguments."""

from __future__ import annotations

import argparse
from typing import Any

from cli import confirmation
from cli.options import Run, about, verb, verbs
from cli.volumes import extraction, listing, operations, transfers


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud volumes list")
    every = verb(place, "list", "list volumes and set-aside folders", listing.list_volumes, "freecloud volumes list")
    about(every, "app", "volume", nargs="?", metavar="APP", help="show only this app's volumes")
    _of_app(place, "snapshots", "list the snapshots of an app's volumes", listing.list_snapshots, "notes")
    _of_app(place, "snapshot", "take a snapshot of an app's volumes", operations.take_snapshot, "notes")
    restore = _of_volume(place, "restore", "replace volumes with a snapshot of them", operations.restore, "notes 12")
    restore.add_argument("snapshot", type=int, metavar="SNAPSHOT", help="its number; see `volumes snapshots`")
    confirmation.add_flags(restore, "restoring")
    _add_files(place)
    _add_transfers(place)
    move = _of_app(place, "move", "move an app and its volumes to another node", operations.move, "notes pi")
    about(move, "to", "node", nargs="?", metavar="NODE", help="the new node (default: one that has room)")
    move.add_argument(
        "--plain", action="store_true", help="move replicated volumes by a snapshot, which makes them plain folders"
    )
    _of_app(place, "cancel", "cancel a move, restore, import or recovery", operations.cancel, "notes")
    summary = "continue on another node, from its store or the last snapshot"
    recover = _of_app(place, "recover", summary, operations.recover, "notes")
    about(recover, "--to", "node", metavar="NODE", help="the new node (default: one that has room)")
    recover.add_argument("--force", action="store_true", help="recover even though the volumes' node is up")
    recover.add_argument(
        "--from-snapshot", action="store_true", help="use the last snapshot even if a node has a replicated store"
    )
    remove = _of_volume(place, "rm", "delete a volume and its snapshots", operations.remove, "notes/data")
    _add_set_aside(remove, "delete a set-aside folder or a kept store instead (default: all of them)")
    for each in (recover, remove):
        each.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")


def _add_files(place: Any) -> None:
    summary = "list the files of a snapshot, or save one file or folder of it"
    files = _of_volume(place, "files", summary, _files, "notes uploads/a.jpg --snapshot 12 -o .")
    files.add_argument("path", nargs="?", default="", metavar="PATH", help="a path in the volume (default: its top)")
    files.add_argument("--snapshot", type=int, metavar="N", help="its number (default: the volume's newest)")
    text = "save it under this new name, in this folder, or to - for stdout; a folder can also be saved as NAME.tar"
    files.add_argument("-o", "--output", metavar="TARGET", help=text)


def _files(options: argparse.Namespace) -> int:
    from cli.volumes.snapshot_files import run

    return run(options)


def _add_transfers(place: Any) -> None:
    export = _of_volume(place, "export", "save a volume as a tar archive", transfers.export, "notes -o notes.tar")
    export.add_argument(
        "-o", "--output", metavar="FILE", help="the archive, or - for stdout (default: APP-NAME-SNAPSHOT.tar)"
    )
    export.add_argument("--snapshot", type=int, metavar="N", help="export this snapshot instead of a new one")
    _add_set_aside(
        export, "export from a set-aside folder or a kept store instead; its ID is needed if there are several"
    )
    export.add_argument("--force", action="store_true", help="replace FILE if it exists")
    summary = "replace a volume's content with a folder or a tar archive"
    load = _of_volume(place, "import", summary, transfers.import_volume, "notes ./data")
    load.add_argument(
        "source", metavar="PATH", help="a folder, a tar archive, - for one on stdin, or the file of a `file` volume"
    )
    load.add_argument("--create", action="store_true", help="create the volume even though no app names it")
    about(load, "--to", "node", metavar="NODE", help="preferred node, if the app has no volumes yet")
    confirmation.add_flags(load, "replacing the content")
    summary = "copy a replicated volume's files out of a store on this disk; needs no running node"
    example = "freecloud volumes extract notes/stores/3f9a ./notes"
    extract = verb(place, "extract", summary, extraction.extract, example)
    extract.add_argument("store", metavar="STORE", help="a folder in volumes/APP/stores of a node's state directory")
    extract.add_argument("folder", metavar="FOLDER", help="a new or empty folder, which gets a folder for each volume")
    text = "keep the owners, counted from this id, and set-user-id bits; needs root (default: you own all files)"
    extract.add_argument("--first-id", type=int, metavar="ID", help=text)


def _add_set_aside(parser: argparse.ArgumentParser, text: str) -> None:
    parser.add_argument("--set-aside", nargs="?", const=True, metavar="ID", help=text)


def _of_app(place: Any, name: str, summary: str, run: Run, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, f"freecloud volumes {name} {example}")
    about(parser, "app", "volume", metavar="APP", help="app name")
    return parser


def _of_volume(place: Any, name: str, summary: str, run: Run, example: str) -> argparse.ArgumentParser:
    parser = verb(place, name, summary, run, f"freecloud volumes {name} {example}")
    about(parser, "volume", "volume", metavar="APP[/NAME]", help="the app, and its volume if it has several")
    return parser
