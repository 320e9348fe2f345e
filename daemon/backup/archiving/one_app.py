"""Gives a running mesh one app or project of a backup, which the mesh then restores or clones like a checkpoint.

The first pass authenticates the whole archive, and yields a description from which the node can plan. The second pass
uploads the parts that the node asks for:

    database/NAME     a dump in pg_dump's custom format, compressed with zstd
    tables            records of the built-in database (`daemon.sql.dump.record_stream`), compressed with zstd
    volume/APP/NAME   a tar archive
    bucket/NAME       the current objects in the order of their keys (`daemon.files.version_stream`)
    image/DIGEST      sent through the routes of a whole restore
    source/HASH       likewise
    end               the package locks, one line of JSON each; always last

A part's body is framed by `daemon.base.padding`, because much of the archive may lie between two of its entries.
"""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Collection, Iterable, Iterator
from datetime import datetime
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, BinaryIO
from urllib.parse import urlencode

import zstandard

from daemon.backup.archiving import files_api, images, operations
from daemon.backup.archiving.apps import restore_bundle
from daemon.backup.archiving.archive import Entry, IteratorReader, Reader
from daemon.backup.archiving.locations import Location
from daemon.backup.archiving.one_app_survey import Survey
from daemon.backup.archiving.sections import Context
from daemon.backup.archiving.volumes_format import BLOCK_BYTES, tar_of, verified
from daemon.base.padding import padded
from daemon.base.sizes import format_size
from daemon.client import segment
from daemon.sql.dump.record_stream import record_line
from daemon.sql.replica_secrets import role_of
from mesh.errors import ConflictError, DamagedError

if TYPE_CHECKING:
    from daemon.documents.checkpoints import AppImport

END, TABLES = "end", "tables"

BEGIN_S = 1000.0
"""The node may have to wait for a deploy of the app."""


class ImportedApp:
    """An app or a project of a backup. Creating it reads the archive, and changes nothing.

    Raises:
        MissingError: The backup has no app or project of this name.
    """

    def __init__(self, location: Location, passphrase: Callable[[], str], context: Context, name: str) -> None:
        self._location, self._passphrase, self._context = location, passphrase, context
        self.client = context.client
        self._survey = Survey()
        self.report = operations.verify(location, passphrase, context.progress, self._survey.inspect)
        self.group, self._members = self._survey.find_group(name)
        self.checkpoint = 0
        self._path = ""
        self._awaited: list[str] = []

    def begin(self, clone: str, *, with_data: bool) -> None:
        """Have the node store the checkpoint, still without its data. `clone` is the name of the copy, or ""."""
        description = self._survey.describe(self.group, self._members) | {
            "backup": self.report["id"],
            "backup_ms": round(datetime.fromisoformat(self.report["created_at"]).timestamp() * 1000),
            "is_clone": bool(clone),
            "with_data": with_data,
        }
        path, body = f"/v1/backup/apps/{segment(clone or self.group)}", io.BytesIO(json.dumps(description).encode())
        begun: AppImport = self.client.send_file("POST", path, body, timeout=BEGIN_S)
        self._path, self.checkpoint, self._awaited = f"{path}/{begun['upload']}", begun["checkpoint"], begun["awaited"]

    def discard(self) -> None:
        """Delete what was uploaded, unless a restore is using it."""
        if self._path:
            self.client.delete(self._path)

    def upload(self) -> None:
        if parts := [part for part in self._awaited if part != END]:
            with self._location.open() as source:
                reader = Reader(source, self._passphrase)
                if reader.manifest["id"] != self.report["id"]:
                    raise ConflictError(f"{self._location.name} was replaced while it was being verified")
                self._send_parts(_Entries(reader, self._context.progress), parts)
        if END in self._awaited:
            self._send(END, self._survey.lock_lines())

    def _send_parts(self, entries: _Entries, parts: Collection[str]) -> None:
        """Send the parts in the order of the archive, and read no further than the last."""
        survey, steps, image_entries = self._survey, dict[int, Callable[[], object]](), set[int]()
        for part in parts:
            kind, _, name = part.partition("/")
            if kind == "database":
                ordinal, size_bytes = survey.dumps[name]
                steps[ordinal] = partial(self._send, part, _compressed(_dump(entries, ordinal)), size_bytes)
            elif kind == TABLES and survey.tables is not None:
                records = app_records(entries.starting_at(survey.tables), self._members)
                steps[survey.tables] = partial(self._send, part, _compressed(records))
            elif kind == "volume":
                app, _, volume = name.partition("/")
                ordinal, size_bytes = survey.volumes[app, volume]
                steps[ordinal] = partial(self._send, part, _volume(entries, ordinal), size_bytes)
            elif kind == "bucket":
                versions = current_objects(entries.starting_at(survey.buckets[name]), name, survey.truncated)
                steps[survey.buckets[name]] = partial(self._send, part, versions, survey.bucket_bytes[name])
            elif kind == "image":
                image_entries |= survey.image_entries(name)
            else:
                steps[survey.bundles[name]] = partial(self._send_source, entries, survey.bundles[name])
        if image_entries:
            steps[min(image_entries)] = partial(images.restore, map(entries.at, sorted(image_entries)), self._context)
        for ordinal in sorted(steps):
            steps[ordinal]()

    def _send_source(self, entries: _Entries, ordinal: int) -> None:
        restore_bundle(entries.at(ordinal), self._context)

    def _send(self, part: str, pieces: Iterator[bytes], size_bytes: int = 0) -> None:
        def show(sent_bytes: int) -> None:
            self._context.progress(f"uploading {part.replace('/', ' ', 1)}: {format_size(sent_bytes)}")

        path = f"{self._path}?{urlencode({'part': part, 'size_bytes': size_bytes})}"
        self.client.send_file("PUT", path, io.BufferedReader(IteratorReader(padded(pieces))), on_sent=show)


class _Entries:
    """Reads the entries of an archive by their ordinals, which must not decrease."""

    def __init__(self, reader: Reader, progress: Callable[[str], None]) -> None:
        self._reader, self._progress = reader, progress
        self._rest = enumerate(reader.entries())
        self._last: tuple[int, Entry] | None = None

    def at(self, ordinal: int) -> Entry:
        while self._last is None or self._last[0] < ordinal:
            if (following := next(self._rest, None)) is None:
                raise DamagedError("the backup ends earlier than when it was verified")
            self._last = following
            if following[0] < ordinal:
                self._progress(f"reading: {self._reader.size_bytes >> 20} MiB")
        return self._last[1]

    def starting_at(self, ordinal: int) -> Iterator[tuple[int, Entry]]:
        while True:
            yield ordinal, self.at(ordinal)
            ordinal += 1


def _blocks(body: BinaryIO) -> Iterator[bytes]:
    return iter(lambda: body.read(BLOCK_BYTES), b"")


def _skipped(entry: Entry) -> Iterator[bytes]:
    """Read an entry that is not wanted, and yield empty pieces meanwhile."""
    yield b""
    for _ in _blocks(entry.body):
        yield b""


def _dump(entries: _Entries, ordinal: int) -> Iterator[bytes]:
    entry = entries.at(ordinal)
    yield from _blocks(verified(entry.body, f"the database {entry.header['name']}"))


def _volume(entries: _Entries, ordinal: int) -> Iterator[bytes]:
    yield from _blocks(tar_of(entries.at(ordinal)))


def _compressed(pieces: Iterable[bytes]) -> Iterator[bytes]:
    compressor = zstandard.ZstdCompressor(level=1, write_checksum=True).compressobj()
    for piece in pieces:
        yield piece and compressor.compress(piece)
    yield compressor.flush()


def app_records(entries: Iterable[tuple[int, Entry]], apps: Collection[str]) -> Iterator[bytes]:
    """Encode a database's records up to its end, without the rows that cannot be those of these apps."""
    roles = {role_of(app) for app in apps}
    for _, entry in entries:
        header = entry.header
        if entry.kind != "rows" or header["owner"] in roles or header["table"].partition(".")[0] in roles:
            yield from chain([record_line(entry.kind, header)], _blocks(entry.body))
        else:
            yield from _skipped(entry)
        if entry.kind == "end":
            return


def current_objects(entries: Iterable[tuple[int, Entry]], bucket: str, truncated: Collection[int]) -> Iterator[bytes]:
    """Encode a bucket's current objects. The first whole entry of a key is its current version."""
    last_key = None
    for ordinal, entry in entries:
        header = entry.header
        if entry.section != "files" or header["name" if entry.kind == files_api.BUCKET else "bucket"] != bucket:
            return
        if entry.kind == files_api.BUCKET or ordinal in truncated or header["key"] == last_key:
            yield from _skipped(entry)
            continue
        last_key = header["key"]
        if entry.kind == files_api.OBJECT:
            yield from chain([files_api.version_line(header)], _blocks(entry.body))
