"""Stores the base backups and the WAL of a managed server in a system bucket, compressed with zstd.

SERVER/history/GENERATION/NAME   a timeline history file
SERVER/base/GENERATION/ID        a tar archive from pg_basebackup
SERVER/wal/GENERATION/NAME       a WAL segment
SERVER/part/GENERATION/NAME.AT   the bytes of a segment from an offset, as far as they were written at the time

Each object is written once and whole, and its fields describe it, so the archive has no index that could be outdated.
"""

from __future__ import annotations

import hashlib
import os
import secrets
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from io import BufferedReader
from typing import BinaryIO

import trio
import zstandard

from daemon.cluster.system_objects import CONTENT_TYPE, SystemObjects
from mesh.errors import DamagedError, MissingError, NoQuorumError, UnavailableError
from scheduler.postgres import archive
from scheduler.postgres.archive import SEGMENT, SEGMENT_BYTES, Base, Generation, Part, Replay
from scheduler.postgres.wal import pages_of
from storage.index.index_entries import Fields
from storage.objects.incoming import Upload
from storage.objects.service import Files

BUCKET = "_postgres"
PIECE_BYTES = 256 * 1024
NO_PAGES = hashlib.sha256().hexdigest()
BASE_FIELDS = ("finished_ms", "timeline", "first", "last", "data_bytes")


class ArchiveStore:
    """The archive of one server. Every node reaches it."""

    def __init__(self, files: Files, server_id: str) -> None:
        self._objects = SystemObjects(files, BUCKET, f"{server_id}/", "the PostgreSQL archive")

    async def generations(self, *, with_segments: bool = True) -> dict[int, Generation]:
        """List the archive. The histories come last, so that they cover the timelines of all listed files."""
        found: dict[int, Generation] = defaultdict(Generation)
        async for number, name, fields in self._list("base"):
            numbers = [int(fields[each]) for each in BASE_FIELDS]
            finished_ms, timeline, first, last, data_bytes = numbers
            found[number].bases.append(Base(number, finished_ms, timeline, first, last, data_bytes, name))
        if with_segments:
            async for number, name, fields in self._list("wal"):
                found[number].segments[name] = int(fields["written_ms"])
            async for number, name, fields in self._list("part"):
                found[number].parts.append(_part(name, fields))
        newest = {number: name async for number, name, _ in self._list("history")}
        for number, name in newest.items():
            content = b"".join([piece async for piece in self.read_file(number, name)])
            found[number] = replace(found[number], history=archive.parse_history(archive.timeline_of(name), content))
        return dict(found)

    async def replays(self, generation: int) -> list[Replay]:
        return archive.replays_of(await self.generations(), generation)

    async def _list(self, kind: str, prefix: str = "") -> AsyncIterator[tuple[int, str, dict[str, str]]]:
        async for page in self._objects.objects(f"{kind}/{prefix}"):
            for path, stored in page:
                _, number, name = path.split("/")
                yield int(number), name, dict(stored.fields)

    async def has_file(self, generation: int, name: str) -> bool:
        return await self._objects.find(_path(generation, name)) is not None

    async def put_file(self, generation: int, name: str, file: BufferedReader) -> bool:
        """Store a segment or a history file. Return False if the archive has other content under its name."""
        digest = await trio.to_thread.run_sync(lambda: hashlib.file_digest(file, "sha256").hexdigest())
        of_pages = await trio.to_thread.run_sync(_digest_pages, name, file)
        if (stored := await self._objects.find(_path(generation, name))) is not None:
            known = dict(stored.fields)
            return known["sha256"] == digest or known.get("pages_sha256") == of_pages != NO_PAGES
        file.seek(0)
        reader = zstandard.ZstdCompressor(level=1, write_checksum=True).stream_reader(file, closefd=False)

        async def pieces() -> AsyncGenerator[bytes]:
            while piece := await trio.to_thread.run_sync(reader.read, PIECE_BYTES):
                yield piece

        written_ms = os.fstat(file.fileno()).st_mtime_ns // 1_000_000
        fields = ("sha256", digest), ("pages_sha256", of_pages), ("written_ms", str(written_ms))
        async with aclosing(pieces()) as content:
            await self._objects.put(
                _path(generation, name), content, Upload(CONTENT_TYPE, fields, if_none_match=("*",))
            )
        return True

    async def parts_of(self, generation: int, segment: str) -> tuple[Part, ...]:
        return archive.unbroken(
            [_part(name, fields) async for _, name, fields in self._list("part", f"{generation}/{segment}.")]
        )

    async def put_part(self, generation: int, segment: str, end: int, at_ms: int, file: BinaryIO) -> int | None:
        """Store what the archive lacks of a segment's first `end` bytes, and return the number of its parts.

        Return None if the archive has other content for the segment, or more.
        """
        parts = await self.parts_of(generation, segment)
        start = parts[-1].end if parts else 0
        if start > end or await self.has_file(generation, segment):
            return None
        known, digest, packed = await trio.to_thread.run_sync(_read_part, file, start, end)
        if parts and known != parts[-1].sha256:
            return None
        if start == end:
            return len(parts)

        async def pieces() -> AsyncGenerator[bytes]:
            for first in range(0, len(packed), PIECE_BYTES):
                yield packed[first : first + PIECE_BYTES]

        fields = ("end", str(end)), ("written_ms", str(at_ms)), ("sha256", digest)
        path = _path(generation, Part(segment, start, end).name)
        async with aclosing(pieces()) as content:
            await self._objects.put(path, content, Upload(CONTENT_TYPE, fields, if_none_match=("*",)))
        return len(parts) + 1

    async def read_tail(self, generation: int, tail: Sequence[Part]) -> AsyncGenerator[bytes]:
        """Yield a whole segment that has these parts and then zeros, which PostgreSQL takes for the end of the WAL."""
        digest = hashlib.sha256()
        for part in tail:
            async with aclosing(self._unpacked(_path(generation, part.name))) as pieces:
                async for piece in pieces:
                    digest.update(piece)
                    yield piece
            if digest.hexdigest() != part.sha256:
                raise DamagedError(f"the archived WAL {part.name} does not match its checksum")
        for first in range(tail[-1].end, SEGMENT_BYTES, PIECE_BYTES):
            yield bytes(min(PIECE_BYTES, SEGMENT_BYTES - first))

    async def read_file(self, generation: int, name: str) -> AsyncGenerator[bytes]:
        """Yield the content of a segment or a history file."""
        size_bytes = 0
        async with aclosing(self._unpacked(_path(generation, name))) as pieces:
            async for piece in pieces:
                size_bytes += len(piece)
                yield piece
        if SEGMENT.fullmatch(name) and size_bytes != SEGMENT_BYTES:
            raise DamagedError(f"the archived WAL segment {name} has {size_bytes} bytes instead of {SEGMENT_BYTES}")

    async def put_base(self, generation: int, packed: AsyncIterable[bytes], describe: Callable[[], Base]) -> None:
        """Store a base backup. `describe` is called after its last byte."""

        def fields() -> Fields:
            return tuple((name, str(getattr(describe(), name))) for name in BASE_FIELDS)

        path = f"base/{generation}/{secrets.token_hex(8)}"
        await self._objects.put(path, packed, Upload(CONTENT_TYPE, late_fields=fields))

    def read_base(self, base: Base) -> AsyncGenerator[bytes]:
        """Yield the tar archive of a base backup."""
        return self._unpacked(f"base/{base.generation}/{base.path}")

    async def can_read_file(self, generation: int, name: str) -> bool:
        return await self._can_read(_path(generation, name))

    async def can_read_base(self, base: Base) -> bool:
        return await self._can_read(f"base/{base.generation}/{base.path}")

    async def _can_read(self, path: str) -> bool:
        """Check that some reachable node has every chunk of an object, by reading it. This needs a quorum."""
        if (size_bytes := await self._objects.size(path)) is None:
            return False
        try:
            async with aclosing(self._objects.chunks(path, size_bytes)) as chunks:
                async for _ in chunks:
                    pass
        except NoQuorumError:
            raise
        except UnavailableError, DamagedError:
            return False
        return True

    async def _unpacked(self, path: str) -> AsyncGenerator[bytes]:
        if (size_bytes := await self._objects.size(path)) is None:
            raise MissingError(f"the PostgreSQL archive no longer has {path}")
        async with aclosing(unpacked(self._objects, path, size_bytes, f"{path} in the PostgreSQL archive")) as pieces:
            async for piece in pieces:
                yield piece

    async def prune(self, generations: dict[int, Generation], kept: Base) -> None:
        """Delete what precedes a base backup. Each file goes before those that it needs, so this may be interrupted."""
        for base in archive.expired_bases(generations, kept):
            await self._objects.delete(f"base/{base.generation}/{base.path}")
        for number, name in archive.expired_segments(generations, kept):
            await self._objects.delete(_path(number, name))
        for number, name, _ in [each async for each in self._list("history")]:
            if number < kept.generation:
                await self._objects.delete(_path(number, name))

    async def delete_all(self) -> None:
        async for page in self._objects.objects(""):
            for path, _ in page:
                await self._objects.delete(path)


def _part(name: str, fields: dict[str, str]) -> Part:
    segment, _, start = name.partition(".")
    return Part(segment, int(start, 16), int(fields["end"]), int(fields["written_ms"]), fields["sha256"])


def _digest_pages(name: str, file: BinaryIO) -> str:
    """Hash a segment without its padding, in place of which a replica that was cut off has the file's old content."""
    digest = hashlib.sha256()
    file.seek(0)
    for page in pages_of(name, file.read) if SEGMENT.fullmatch(name) else ():
        digest.update(page)
    return digest.hexdigest()


def _read_part(file: BinaryIO, start: int, end: int) -> tuple[str, str, bytes]:
    """Return the digests of a segment up to `start` and up to `end`, and the compressed bytes in between. Blocks."""
    digest = hashlib.sha256(file.read(start))
    known, content = digest.hexdigest(), file.read(end - start)
    digest.update(content)
    return known, digest.hexdigest(), zstandard.ZstdCompressor(level=1, write_checksum=True).compress(content)


async def unpacked(objects: SystemObjects, path: str, size_bytes: int, subject: str) -> AsyncGenerator[bytes]:
    """Yield the content of an object that is compressed with zstd. `subject` names it in errors."""
    async with aclosing(objects.chunks(path, size_bytes)) as chunks:
        reader = zstandard.ZstdDecompressor().stream_reader(BlockingReader(chunks), read_across_frames=True)  # type: ignore[arg-type]
        try:
            while piece := await trio.to_thread.run_sync(reader.read, PIECE_BYTES):
                yield piece
        except zstandard.ZstdError as error:
            raise DamagedError(f"cannot read {subject}", why=str(error)) from error


class BlockingReader:
    """Lets a worker thread read an asynchronous stream as a file."""

    def __init__(self, pieces: AsyncIterator[bytes]) -> None:
        self._pieces, self._rest = pieces, memoryview(b"")

    def read(self, size: int) -> bytes:
        if not self._rest:
            self._rest = memoryview(trio.from_thread.run(self._next))
        piece, self._rest = self._rest[:size], self._rest[size:]
        return bytes(piece)

    async def _next(self) -> bytes:
        return await anext(self._pieces, b"")


def _path(generation: int, name: str) -> str:
    kind = "wal" if SEGMENT.fullmatch(name) else "part" if SEGMENT.match(name) else "history"
    return f"{kind}/{generation}/{name}"
