"""`freecloud backup create`, `verify`, `restore`, `extract` and `remove`."""

from __future__ import annotations

import argparse
import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cache, partial
from typing import TYPE_CHECKING, Any

from cli import output
from cli.backup import listing, location_flags, passphrase, schedule
from cli.options import LINUX_ONLY, home_of, is_linux, mesh_of, verb, verbs
from daemon.backup import MANUAL_LEVEL
from daemon.base.sizes import format_size
from mesh.errors import FreecloudError, MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import BackupRemoved
    from daemon.backup.archiving.sections import Context
    from daemon.documents.backup import MeshBackup

EXTRACT_EXAMPLE = """freecloud backup extract /mnt/usb --table users -o u.sql
  freecloud backup extract /mnt/usb --folder pics -o pics
  freecloud backup extract /mnt/usb --volume wiki/db -o db"""


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud backup create /mnt/backups/")
    for word, summary, run in (
        ("create", "write an encrypted archive of the whole mesh", create),
        ("verify", "check that an archive is complete and unaltered", verify),
        ("restore", "restore an archive into a new, empty mesh", restore),
    ):
        command = verb(place, word, summary, run, f"freecloud backup {word} mesh.fcbackup")
        location_flags.add_flags(command, writing=run is create)
        passphrase.add_flag(command)
        if run is create:
            summary = "add to a restic repository in the folder or under the prefix, which stores only what has changed"
            command.add_argument("--incremental", action="store_true", help=summary)
        if run is restore:
            summary = "leave out the buckets' expiry rules, instead of restoring them paused"
            command.add_argument("--no-expiry", action="store_true", help=summary)
            summary = "for a drill: leave out the apps, their cron jobs, and all links to outside services"
            command.add_argument("--no-apps", action="store_true", help=summary)
            summary = "leave this PostgreSQL database empty, and restore all apps as stopped (repeatable)"
            command.add_argument("--skip-database", action="append", default=[], metavar="NAME", help=summary)
    _configure_extract(place)
    listing.configure(place)
    summary = "delete an incremental backup, and free its space"
    command = verb(place, "remove", summary, remove, "freecloud backup remove /mnt/usb/NAME.fcsnapshot")
    command.add_argument("location", help="a file or s3://BUCKET/KEY that ends in .fcsnapshot")
    location_flags.add_s3_flags(command)
    passphrase.add_flag(command)
    schedule.configure(place)


def _configure_extract(place: Any) -> None:
    parser = verb(
        place,
        "extract",
        "copy a table, database, file, folder, volume or image from an archive",
        extract,
        EXTRACT_EXAMPLE,
    )
    parser.add_argument("-o", "--output", required=True, metavar="PATH", help='new file or folder, or "-" for stdout')
    which = parser.add_mutually_exclusive_group()
    which.add_argument("--table", metavar="NAME", help="table to write as SQL, with or without its schema")
    which.add_argument("--file", metavar="KEY", help="object to write")
    which.add_argument("--folder", metavar="PREFIX", help="folder of objects to write")
    which.add_argument("--volume", metavar="APP/NAME", help="volume to write as a folder, or as tar to - or NAME.tar")
    which.add_argument("--image", metavar="APP[:RELEASE]", help="image to write as `docker save` does; or its digest")
    parser.add_argument(
        "--database", metavar="NAME", help="database to write as SQL, or the table's (default: freecloud)"
    )
    parser.add_argument("--bucket", metavar="NAME", help="bucket to write, or the file's or folder's (default: files)")
    parser.add_argument("--data-only", action="store_true", help="write the table's rows without its definition")
    parser.add_argument("--deleted", action="store_true", help="also take the last version of deleted objects")
    location_flags.add_flags(parser, writing=False)
    passphrase.add_flag(parser)


def create(options: argparse.Namespace) -> int:
    from daemon.backup.archiving import operations
    from daemon.backup.archiving.encryption import ArchiveKey

    if options.incremental:
        return _create_incremental(options)
    if options.location == "-" and options.json:
        raise UsageError("--json needs a file", why="the backup itself goes to stdout")
    with _creating(options) as context:
        location = location_flags.destination(options, operations.mesh_id(context.client))
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding removes the unfinished archive
        try:
            report = operations.create(location, ArchiveKey.new(passphrase.new(options)), context)
        except BrokenPipeError as error:  # `main` would take it for a pager that has quit, and exit with 0
            raise UsageError("the backup is incomplete", why="the program reading it has stopped") from error
    return _print(options, report, "backed up to")


def _create_incremental(options: argparse.Namespace) -> int:
    from cli.backup import incremental

    if options.location == "-":
        raise UsageError("an incremental backup cannot go to stdout", hint="name a folder, or s3://BUCKET/PREFIX/")
    with _creating(options) as context:
        place = location_flags.directory(options, writing=True)
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding releases the repository
        report = incremental.create(options, place, context)
    return _print(options, report, "backed up to")


def verify(options: argparse.Namespace) -> int:
    from daemon.backup.archiving import operations

    with _Progress() as progress:
        report = operations.verify(location_flags.source(options), partial(passphrase.existing, options), progress.show)
    for warning in report["warnings"]:
        output.warn(f"when this backup was made: {warning}")
    return _print(options, report, "verified")


def restore(options: argparse.Namespace) -> int:
    from daemon.backup.archiving import operations

    if options.location == "-":
        why = "the archive is verified first, so it is read twice"
        raise UsageError("cannot restore from stdin", why=why, hint="save it to a file")
    with local_context(options) as context:
        context = replace(context, no_expiry=options.no_expiry, no_apps=options.no_apps)
        context = replace(context, skipped_databases=frozenset(options.skip_database))
        location = location_flags.source(options)
        report = operations.restore(location, cache(partial(passphrase.existing, options)), context)
    return _print(options, report, "restored")


def extract(options: argparse.Namespace) -> int:
    from cli.backup.extract import run, show

    with _Progress() as progress:
        report = run(options, progress.show, progress.warn)
    return show(options, report)


def remove(options: argparse.Namespace) -> int:
    from cli.backup import incremental
    from daemon.backup.archiving.catalog import POINTER

    place, name = location_flags.split(options)
    if not name.endswith(POINTER):
        if not place.has(name):
            raise MissingError(f"{options.location} does not exist", hint="see `freecloud backup list`")
        hint = "name one that `freecloud backup list` shows; an archive is deleted like any other file"
        raise UsageError(f"the name of an incremental backup ends in {POINTER}", hint=hint)
    if not is_linux():
        raise UsageError("cannot run `freecloud backup remove` on this system", why=LINUX_ONLY)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding releases the repository
    with _Progress() as progress:
        incremental.remove(options, place, name, progress.show)
    removed: BackupRemoved = {"location": place.at(name).name}
    if options.json:
        output.result(removed)
    else:
        output.note(f"removed {removed['location']}")
    return 0


class _Progress:
    """A progress line that changes ten times a second on a terminal, and every ten seconds in a log."""

    def __init__(self) -> None:
        self._line = output.Progress()
        self._interval_s = 0.1 if os.isatty(2) else 10.0
        self._shown_at = time.monotonic()

    def __enter__(self) -> _Progress:
        return self

    def __exit__(self, *details: object) -> None:
        self._line.end()

    def show(self, text: str) -> None:
        if (now := time.monotonic()) - self._shown_at >= self._interval_s:
            self._shown_at = now
            self._line.show(text)

    def warn(self, text: str) -> None:
        self._line.end()
        output.warn(text)


@contextmanager
def local_context(options: argparse.Namespace, command: str = "") -> Iterator[Context]:
    """Connect to this machine's node. `command` names the caller in errors, unless it is a verb of `backup`."""
    from daemon.backup.archiving.sections import Context
    from daemon.client import Client

    command = command or f"`freecloud backup {options.verb}`"
    hint = "run it on a trusted node's machine, for example over SSH"
    if name := options.mesh or mesh_of(options):
        raise UsageError(f"{command} does not work with a remote node", why=f"mesh {name} is selected", hint=hint)
    if options.node or (os.environ.get("FREECLOUD_NODE") and not options.home):
        why = "FREECLOUD_NODE is set" if not options.node else ""
        raise UsageError(f"{command} does not work with a remote node", why=why, hint=hint)
    if not is_linux():
        raise UsageError(f"cannot run {command} on this system", why=LINUX_ONLY, hint=hint)
    from daemon.backup.command_lock import announced  # it needs Linux

    home = home_of(options)
    with announced(socket := home / "run" / "daemon.sock"), _Progress() as progress:
        yield Context(Client(socket, checks_level=True), home, progress.show, progress.warn)


@contextmanager
def _creating(options: argparse.Namespace) -> Iterator[Context]:
    """Check a local destination first. Afterwards, tell the mesh of a complete backup, so that `status` knows of it."""
    from daemon.backup.archiving.records import archive_level

    with local_context(options) as context:
        from cli.backup import folders  # it needs Linux

        is_recorded = archive_level(context.client) >= MANUAL_LEVEL
        if not location_flags.is_s3(options):
            folders.prepare_for_create(options, context.home)
        yield context
        if is_recorded and not context.omissions:
            try:
                context.client.post("/v1/backup/manual")
            except FreecloudError as error:
                context.warn(f"the backup is complete, but `freecloud status` will not know of it: {error}")


def _print(options: argparse.Namespace, report: MeshBackup, done: str) -> int:
    if options.json:
        output.result(report)
    elif options.verb == "create" and options.location == "-":
        output.note(f"backed up {format_size(report['size_bytes'])}")
    else:
        output.line(f"{done} {report['location']}")
        counts = {name.replace("_", " "): str(count) for name, count in report["counts"].items() if count}
        facts = {"created": report["created_at"], "mesh": report["mesh"], "size": format_size(report["size_bytes"])}
        if report["added_bytes"] is not None:
            facts["added"] = format_size(report["added_bytes"])
        output.fields(facts | counts)
    return 0
