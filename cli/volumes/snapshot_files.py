"""`freecloud volumes files`: list a folder of a snapshot, or save one file or folder of it under a new name."""

from __future__ import annotations

import argparse
import io
import os
import signal
import sys
import tarfile
from collections.abc import Iterator
from contextlib import closing, suppress
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from cli.backup.extract import new_folder
from cli.backup.extract_volumes import unpack
from cli.options import client_of
from cli.storage import file_names
from cli.storage.attributes import has_modes
from cli.volumes.names import path_of, split_name
from cli.volumes.transfers import TRANSFER_S, ByteCounter, write_to_stdout
from daemon.backup.archiving.locations import File
from daemon.base.sizes import format_size
from daemon.client import Client
from mesh.errors import ConflictError, DamagedError, FailedError, MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import SnapshotFileSaved
    from daemon.documents.volumes import SnapshotEntry, SnapshotFiles

MARKS = {"folder": "/", "link": "@"}


def run(options: argparse.Namespace) -> int:
    (app, name), client = split_name(options.volume), client_of(options)
    if options.output == "" or (options.output == "-" and options.json):
        raise UsageError("--output needs a path", hint="give a new file or folder, or - for stdout without --json")
    query = {"volume": name, "snapshot": options.snapshot, "path": options.path}
    found: SnapshotFiles = client.call("GET", path_of(app, "files"), query=query, timeout=TRANSFER_S)
    query |= {"volume": found["volume"], "snapshot": found["snapshot"]}  # a newer one may appear meanwhile
    if options.output is None:
        _list(options, client, found, query)
        return 0
    with closing(client.content("GET", path_of(app, "files/content"), timeout=TRANSFER_S, **query)) as pieces:
        if options.output == "-":
            _print(found, pieces)
            return 0
        return _save(options, found, pieces)


def _list(options: argparse.Namespace, client: Client, found: SnapshotFiles, query: dict[str, Any]) -> None:
    route = path_of(found["app"], "files")
    while (offset := found["next_offset"]) is not None:
        page: SnapshotFiles = client.call("GET", route, query=query | {"offset": offset}, timeout=TRANSFER_S)
        found["entries"] += page["entries"]
        found["next_offset"] = page["next_offset"]
    if options.json:
        output.result(found)
        return
    output.note(_source(found))
    output.table(["name", "size", "modified"], [_row(entry) for entry in found["entries"]], empty="the folder is empty")


def _row(entry: SnapshotEntry) -> list[str]:
    size = format_size(entry["size_bytes"]) if entry["type"] == "file" else "-"
    return [entry["name"] + MARKS.get(entry["type"], ""), size, entry["modified_at"]]


def _source(found: SnapshotFiles) -> str:
    return f"snapshot {found['snapshot']} of {found['app']}/{found['volume']}, as of {found['created_at']}"


def _print(found: SnapshotFiles, pieces: Iterator[bytes]) -> None:
    if found["type"] != "folder":
        sys.stdout.buffer.writelines(pieces)
    elif sys.stdout.isatty():
        raise UsageError("cannot write an archive to a terminal", hint="give a new folder with -o")
    else:
        write_to_stdout(pieces)


def _save(options: argparse.Namespace, found: SnapshotFiles, pieces: Iterator[bytes]) -> int:
    target, progress, skipped = _target(options.output, found), ByteCounter("downloaded"), 0
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding removes the unfinished output
    stream = _Stream(pieces, progress)
    try:
        if found["type"] == "folder" and not options.output.endswith(".tar"):
            skipped = _write_folder(io.BufferedReader(stream), target)
        else:
            _write_file(stream, target, found["entries"][0] if found["type"] == "file" else None)
    except OSError as error:
        raise FailedError(f"cannot write {target}", why=error.strerror or "") from error
    finally:
        progress.end()
    saved: SnapshotFileSaved = {
        "app": found["app"],
        "volume": found["volume"],
        "snapshot": found["snapshot"],
        "output": str(target),
        "skipped": skipped,
    }
    if options.json:
        output.result(saved)
    else:
        output.line(f"saved {target} from {_source(found)}")
    return 1 if skipped else 0


def _target(typed: str, found: SnapshotFiles) -> Path:
    """Return a path that does not exist yet. In an existing folder, the file or folder keeps its name."""
    target = Path(typed)
    if target.is_dir():
        name = found["path"].rpartition("/")[2] or found["volume"]
        if not file_names.is_valid(name):
            raise UsageError(f"{name!r} is not a valid file name on this system", hint="give another with -o")
        target /= name
    elif typed.endswith("/") and found["type"] != "folder":
        raise MissingError(f"folder {target} does not exist")
    if os.path.lexists(target):
        raise ConflictError(f"{target} already exists", hint="give a new name with -o")
    if not target.parent.is_dir():
        raise MissingError(f"folder {target.parent} does not exist")
    return target


def _write_file(stream: _Stream, target: Path, entry: SnapshotEntry | None) -> None:
    """Write a file with the entry's mode and time, or else an archive that only its owner can read."""
    with File(target).create_file() as file:
        while data := stream.read(io.DEFAULT_BUFFER_SIZE):
            file.write(data)
        file.flush()
        if entry is not None and has_modes():
            modified_s = datetime.fromisoformat(entry["modified_at"]).timestamp()
            with suppress(PermissionError, OverflowError):  # FAT and some network file systems do not store these
                os.fchmod(file.fileno(), entry["mode"] & 0o777)
                os.utime(file.fileno(), (modified_s, modified_s))


def _write_folder(archive: io.BufferedReader[_Stream], target: Path) -> int:
    """Unpack an archive into a new folder, and return the number of entries that could not be inside it."""
    with new_folder(target) as folder:
        try:
            counts = unpack(archive, folder, output.warn)
        except tarfile.TarError as error:
            raise DamagedError(f"cannot write {target}", why=f"the node's archive is invalid: {error}") from error
        while archive.read(io.DEFAULT_BUFFER_SIZE):  # a download that broke off between two files fails here
            pass
    return counts["skipped"]


class _Stream(io.RawIOBase):
    """The pieces of a response as a file."""

    def __init__(self, pieces: Iterator[bytes], progress: ByteCounter) -> None:
        self._pieces, self._progress = filter(None, pieces), progress
        self._rest, self._size_bytes = memoryview(b""), 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._rest:
            self._rest = memoryview(next(self._pieces, b""))
            self._size_bytes += len(self._rest)
            self._progress.reached(self._size_bytes)
        count = min(len(buffer), len(self._rest))
        buffer[:count], self._rest = self._rest[:count], self._rest[count:]
        return count
