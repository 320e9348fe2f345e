"""The places that a backup archive is written to and read from, such as a file or a standard stream."""

from __future__ import annotations

import argparse
import os
import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Protocol

from cli import output
from cli.backup import catalog
from mesh.errors import ConflictError, MissingError, UsageError

Write = Callable[[bytes], object]

S3 = "s3://"
PART_NAME_CHARS = 56
"""An unfinished file shows this much of its final name: all of a generated one, and never more than a name can hold."""


class Location(Protocol):
    @property
    def name(self) -> str: ...

    def create(self) -> AbstractContextManager[Write]:
        """Write an archive, which gets its name only if the block ends without an error."""

    def open(self) -> AbstractContextManager[BinaryIO]: ...


class Directory(Protocol):
    """The interface to a place that holds backup archives: a local folder, or a prefix in an S3 bucket."""

    @property
    def name(self) -> str: ...

    def at(self, file_name: str) -> Location: ...

    def files(self) -> dict[str, int]:
        """Return the size of each file by its name, without those in subfolders."""

    def delete(self, file_name: str) -> None: ...

    def deletion_warning(self) -> str:
        """Return a warning if a file that was deleted still takes up space, or else ""."""

    def discard_unfinished(self, is_abandoned: Callable[[str], bool]) -> None:
        """Delete the leftovers of killed writers. `is_abandoned` gets the name that the archive would have had."""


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


def destination(options: argparse.Namespace, file_name: str) -> Location:
    """Return the place for a new archive. In a folder, the archive is called `file_name`."""
    if is_s3(options):
        from cli.backup import s3_locations

        prefix, name = s3_locations.resolve(options, writing=True)
        return prefix.at(name or file_name)
    if options.location == "-":
        if sys.stdout.isatty():
            raise UsageError("cannot write a backup to a terminal", hint="name a file, or redirect the output")
        return Stream()
    path = Path(options.location)
    return File(path / file_name if path.is_dir() or options.location.endswith("/") else path)


def source(options: argparse.Namespace) -> Location:
    """Return the archive to read. In a folder or under a prefix, that is the newest one."""
    if is_s3(options):
        from cli.backup import s3_locations

        prefix, name = s3_locations.resolve(options, writing=False)
        return prefix.at(name) if name else _newest(prefix)
    if options.location == "-":
        return Stream()
    path = Path(options.location)
    return _newest(Folder(path)) if path.is_dir() else File(path)


def directory(options: argparse.Namespace) -> Directory:
    if is_s3(options):
        from cli.backup import s3_locations

        return s3_locations.resolve(options, writing=False, is_prefix=True)[0]
    return Folder(Path(options.location))


def is_s3(options: argparse.Namespace) -> bool:
    """Tell a bucket from a path. Refuse other URLs, and the flags for a bucket with a path."""
    if not options.location:
        raise UsageError("the backup's location is empty")
    if options.location.lower().startswith(S3):
        return True
    if scheme := re.match(r"(?i)[a-z][a-z0-9+.-]*://|s3:", options.location):
        hint = "use a path, or s3://BUCKET/PREFIX/ with --endpoint URL"
        raise UsageError(f"a backup's location cannot begin with {scheme[0]}", hint=hint)
    for flag in ("endpoint", "region", "allow_http", "access_key_id", "secret_file"):
        if getattr(options, flag, None):
            raise UsageError(f"--{flag.replace('_', '-')} needs a location that begins with {S3}")
    return False


def _newest(place: Directory) -> Location:
    found = catalog.archives(place.files())
    chosen = catalog.newest(found, place.name)
    output.note(f"using {chosen.name}, the {'only' if len(found) == 1 else 'newest'} archive in {place.name}")
    if chosen.is_incomplete:
        complete = [each.name for each in found if each.created_at and not each.is_incomplete]
        output.warn("this archive is incomplete" + (f"; the newest complete one is {complete[-1]}" if complete else ""))
    if undated := [each.name for each in found if not each.created_at and each is not chosen]:
        output.warn(f"ignored {output.count(len(undated), 'archive')} without a time in the name, such as {undated[0]}")
    return place.at(chosen.name)


@dataclass(frozen=True, slots=True)
class Folder:
    path: Path

    @property
    def name(self) -> str:
        return str(self.path)

    def at(self, file_name: str) -> Location:
        return File(self.path / file_name)

    def files(self) -> dict[str, int]:
        sizes = {}
        for path in self._paths():
            with suppress(FileNotFoundError):  # deleted meanwhile
                if path.is_file():
                    sizes[path.name] = path.stat().st_size
        return sizes

    def delete(self, file_name: str) -> None:
        (self.path / file_name).unlink(missing_ok=True)

    def deletion_warning(self) -> str:
        return ""

    def discard_unfinished(self, is_abandoned: Callable[[str], bool]) -> None:
        for path in self._paths():
            if (part := re.fullmatch(r"\.(.+)\.\w+\.part", path.name)) and is_abandoned(part[1]):
                path.unlink(missing_ok=True)

    def _paths(self) -> list[Path]:
        try:
            return list(self.path.iterdir())
        except FileNotFoundError as error:
            raise MissingError(f"folder {self.path} does not exist") from error
        except NotADirectoryError as error:
            raise UsageError(f"{self.path} is not a folder") from error


@dataclass(frozen=True, slots=True)
class File:
    path: Path

    @property
    def name(self) -> str:
        return str(self.path)

    @contextmanager
    def create(self) -> Iterator[Write]:
        with self.create_file() as file:
            yield file.write

    @contextmanager
    def create_file(self) -> Iterator[BinaryIO]:
        if os.path.lexists(self.path):
            raise ConflictError(f"{self.path} already exists", hint="choose another name, or name a folder")
        if not self.path.parent.is_dir():
            raise MissingError(f"folder {self.path.parent} does not exist")
        descriptor, unfinished = tempfile.mkstemp(".part", f".{self.path.name[:PART_NAME_CHARS]}.", self.path.parent)
        try:
            with os.fdopen(descriptor, "wb") as file:
                yield file
                file.flush()
                os.fsync(descriptor)
            Path(unfinished).rename(self.path)
        finally:
            Path(unfinished).unlink(missing_ok=True)
        if os.name == "nt":  # it cannot open a folder
            return
        folder = os.open(self.path.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)

    def open(self) -> BinaryIO:
        try:
            return self.path.open("rb")
        except FileNotFoundError as error:
            raise MissingError(f"{self.path} does not exist") from error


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
