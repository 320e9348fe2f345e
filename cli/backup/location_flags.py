"""The arguments that name a backup's location, and the archive or folder that they mean."""

from __future__ import annotations

import argparse
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from cli import output
from daemon.backup.archiving import catalog
from daemon.backup.archiving.locations import S3, Directory, File, Folder, Location, Write
from mesh.errors import UsageError

S3_FLAGS = ("endpoint", "region", "allow_http", "access_key_id", "secret_file")


def add_flags(parser: argparse.ArgumentParser, *, writing: bool) -> None:
    newest, stream = ("", "stdout") if writing else (" (its newest archive)", "stdin")
    parser.add_argument(
        "location", help=f'a file or s3://BUCKET/KEY, a folder or s3://BUCKET/PREFIX/{newest}, or "-" for {stream}'
    )
    add_s3_flags(parser)


def add_s3_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--endpoint", metavar="URL", help="URL of the S3 service (env: AWS_ENDPOINT_URL; default: AWS)")
    parser.add_argument("--region", help="region of the S3 bucket (env: AWS_REGION)")
    parser.add_argument("--allow-http", action="store_true", help="permit plain HTTP to a public address")
    parser.add_argument("--access-key-id", metavar="ID", help="id of the S3 access key (env: AWS_ACCESS_KEY_ID)")
    secret = "file with the S3 secret key (default: AWS_SECRET_ACCESS_KEY, stdin or a prompt)"
    parser.add_argument("--secret-file", metavar="FILE", help=secret)


def destination(options: argparse.Namespace, mesh_id: str) -> Location:
    """Return the place for a new archive. In a folder or under a prefix, it gets a generated name."""
    if is_s3(options):
        from cli.backup import s3_flags

        prefix, name = s3_flags.resolve(options, writing=True)
        return prefix.at(name) if name else _next(prefix, mesh_id)
    if options.location == "-":
        if sys.stdout.isatty():
            raise UsageError("cannot write a backup to a terminal", hint="name a file, or redirect the output")
        return Stream()
    path = Path(options.location)
    return _next(Folder(path), mesh_id) if path.is_dir() or options.location.endswith("/") else File(path)


def source(options: argparse.Namespace) -> Location:
    """Return the archive to read. In a folder or under a prefix, that is the newest one."""
    if is_s3(options):
        from cli.backup import s3_flags

        prefix, name = s3_flags.resolve(options, writing=False)
        return _at(options, prefix, name) if name else _newest(options, prefix)
    if options.location == "-":
        return Stream()
    path = Path(options.location)
    return _newest(options, Folder(path)) if path.is_dir() else _at(options, Folder(path.parent), path.name)


def directory(options: argparse.Namespace, *, writing: bool = False) -> Directory:
    if is_s3(options):
        from cli.backup import s3_flags

        return s3_flags.resolve(options, writing=writing, is_prefix=True)[0]
    return Folder(Path(options.location))


def split(options: argparse.Namespace) -> tuple[Directory, str]:
    """Return the folder or prefix of the file that the command names, and its name there."""
    if is_s3(options):
        from cli.backup import s3_flags

        return s3_flags.resolve(options, writing=False)
    return Folder(Path(options.location).parent), Path(options.location).name


def is_s3(options: argparse.Namespace) -> bool:
    """Tell a bucket from a path. Refuse other URLs, and the flags for a bucket with a path."""
    if not options.location:
        raise UsageError("the backup's location is empty")
    if options.location.lower().startswith(S3):
        return True
    if scheme := re.match(r"(?i)[a-z][a-z0-9+.-]*://|s3:", options.location):
        hint = "use a path, or s3://BUCKET/PREFIX/ with --endpoint URL"
        raise UsageError(f"a backup's location cannot begin with {scheme[0]}", hint=hint)
    for flag in S3_FLAGS:
        if getattr(options, flag, None):
            raise UsageError(f"--{flag.replace('_', '-')} needs a location that begins with {S3}")
    return False


def _at(options: argparse.Namespace, place: Directory, name: str) -> Location:
    if not name.endswith(catalog.POINTER):
        return place.at(name)
    from cli.backup import incremental

    return incremental.snapshot(options, place, name)


def _next(place: Directory, mesh_id: str) -> Location:
    return place.at(catalog.file_name(mesh_id, time.time(), files=place.files()))


def _newest(options: argparse.Namespace, place: Directory) -> Location:
    found = catalog.archives(place.files())
    chosen = catalog.newest(found, place.name, time.time())
    kind = "backup" if chosen.is_incremental else "archive"
    output.note(f"using {chosen.name}, the {'only' if len(found) == 1 else 'newest'} {kind} in {place.name}")
    if chosen.is_incomplete:
        complete = [each.name for each in found if each.created_at and not each.is_incomplete]
        output.warn("this archive is incomplete" + (f"; the newest complete one is {complete[-1]}" if complete else ""))
    if undated := [each.name for each in found if not each.created_at and each is not chosen]:
        output.warn(f"ignored {output.count(len(undated), 'archive')} without a time in the name, such as {undated[0]}")
    return _at(options, place, chosen.name)


class Stream:
    """The backup location `-`, which writes an archive to stdout or reads one from stdin."""

    name = "-"

    @contextmanager
    def create(self) -> Iterator[Write]:
        yield sys.stdout.buffer.write
        sys.stdout.buffer.flush()

    @contextmanager
    def open(self) -> Iterator[BinaryIO]:
        yield sys.stdin.buffer
