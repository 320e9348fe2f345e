"""The places that an archive is written to and read from."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Protocol

from mesh.errors import ConflictError, MissingError, UsageError

Write = Callable[[bytes], object]


class Location(Protocol):
    @property
    def name(self) -> str: ...

    def create(self) -> AbstractContextManager[Write]:
        """Write an archive, which gets its name only if the block ends without an error."""

    def open(self) -> AbstractContextManager[BinaryIO]: ...


def add_flags(parser: argparse.ArgumentParser, *, writing: bool) -> None:
    stream = "stdout" if writing else "stdin"
    folder = ", a folder" if writing else ""
    parser.add_argument("location", help=f'a file{folder}, or "-" for {stream}')


def destination(options: argparse.Namespace, file_name: str) -> Location:
    """Return the place for a new archive. In a folder, the archive is called `file_name`."""
    if options.location == "-":
        if sys.stdout.isatty():
            raise UsageError("cannot write a backup to a terminal", hint="name a file, or redirect the output")
        return Stream()
    path = _path(options.location)
    return File(path / file_name if path.is_dir() or options.location.endswith("/") else path)


def source(options: argparse.Namespace) -> Location:
    return Stream() if options.location == "-" else File(_path(options.location))


def _path(text: str) -> Path:
    if not text:
        raise UsageError("the backup's location is empty")
    return Path(text)


@dataclass(frozen=True, slots=True)
class File:
    path: Path

    @property
    def name(self) -> str:
        return str(self.path)

    @contextmanager
    def create(self) -> Iterator[Write]:
        if os.path.lexists(self.path):
            raise ConflictError(f"{self.path} already exists", hint="choose another name, or name a folder")
        if not self.path.parent.is_dir():
            raise MissingError(f"folder {self.path.parent} does not exist")
        descriptor, unfinished = tempfile.mkstemp(".part", ".freecloud-backup-", self.path.parent)
        try:
            with os.fdopen(descriptor, "wb") as file:
                yield file.write
                file.flush()
                os.fsync(descriptor)
            Path(unfinished).rename(self.path)
        finally:
            Path(unfinished).unlink(missing_ok=True)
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
    """Standard output or standard input."""

    name = "-"

    @contextmanager
    def create(self) -> Iterator[Write]:
        yield sys.stdout.buffer.write
        sys.stdout.buffer.flush()

    @contextmanager
    def open(self) -> Iterator[BinaryIO]:
        yield sys.stdin.buffer
