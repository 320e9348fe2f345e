"""Adds the images of an uploaded archive to the mesh's store. skopeo converts them, without a network."""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import AsyncIterable
from pathlib import Path
from typing import IO

import trio

from daemon.apps.images.messages import LoadedImage
from daemon.apps.images.pulling import free_bytes
from daemon.apps.images.registry_access import IMAGE_BYTES_MAX, LIMITS, LINES_KEPT
from daemon.apps.images.service import ImageService
from daemon.base.sizes import format_size
from mesh.errors import ExhaustedError, FailedError
from scheduler.images.archive import ArchivedImage, invalid, list_images
from scheduler.images.failures import DAMAGED, disk_full, is_disk_full, last_words, shortened
from scheduler.manifest.container_spec import ARCHITECTURES, Image

CONVERT_S = 1800.0
PIECE_BYTES = 1 << 20
GZIP = b"\x1f\x8b"
WHAT = "cannot load the image archive"


def check_size(size_bytes: int) -> None:
    if size_bytes > IMAGE_BYTES_MAX:
        raise ExhaustedError(WHAT, why=f"it is larger than {format_size(IMAGE_BYTES_MAX)}", code="limit.image")


async def load_archive(images: ImageService, content: AsyncIterable[bytes]) -> list[LoadedImage]:
    """Store every image of an archive, which may be compressed with gzip."""
    host, loaded = await images.host(), []
    async with host.scratch() as folder:
        archive = folder / "archive.tar"
        with archive.open("x+b") as file:
            await _receive(content, Unpacker(file, await trio.to_thread.run_sync(free_bytes, images, folder)))
            file.seek(0)
            listed = await trio.to_thread.run_sync(list_images, file)
        await host.give(archive)
        for entry in listed:
            for architecture in ARCHITECTURES.values() if entry.is_index else ("",):
                image = await _convert(images, archive, entry, architecture)
                if image is not None:
                    loaded.append(LoadedImage(image.architecture, image.digest, image.size_bytes, entry.tags))
    if not loaded:
        raise invalid(f"it has no Linux image for {' or '.join(ARCHITECTURES.values())}")
    return loaded


class Unpacker:
    """Writes an upload to a file, without its gzip compression if it has any. Its methods block."""

    def __init__(self, file: IO[bytes], room_bytes: int) -> None:
        self._file = file
        self._room_bytes = room_bytes
        self._read_bytes = self._written_bytes = 0
        self._gzip: zlib._Decompress | None = None

    def write(self, piece: bytes) -> None:
        """Take the next piece. The first must have at least two bytes, unless it is the only one."""
        if not self._read_bytes and piece.startswith(GZIP):
            self._gzip = zlib.decompressobj(16 + zlib.MAX_WBITS)
        self._read_bytes += len(piece)
        check_size(self._read_bytes)
        if self._gzip is None:
            self._put(piece)
            return
        while piece:
            if self._gzip.eof:  # a file may consist of several members
                self._gzip = zlib.decompressobj(16 + zlib.MAX_WBITS)
            try:
                self._put(self._gzip.decompress(piece, PIECE_BYTES))
            except zlib.error as error:
                raise invalid("its gzip compression is damaged") from error
            piece = self._gzip.unused_data if self._gzip.eof else self._gzip.unconsumed_tail

    def finish(self) -> None:
        if self._gzip is not None and not self._gzip.eof:
            raise invalid("it is truncated")
        self._file.flush()

    def _put(self, plain: bytes) -> None:
        self._written_bytes += len(plain)
        check_size(self._written_bytes)
        if self._written_bytes > self._room_bytes:
            raise disk_full(WHAT, f"the node's disk has room for only {format_size(self._room_bytes)}")
        self._file.write(plain)


async def _receive(content: AsyncIterable[bytes], unpacker: Unpacker) -> None:
    pending = bytearray()
    async for piece in content:
        pending += piece
        if len(pending) >= PIECE_BYTES:
            await trio.to_thread.run_sync(unpacker.write, bytes(pending))
            pending.clear()
    await trio.to_thread.run_sync(unpacker.write, bytes(pending))
    await trio.to_thread.run_sync(unpacker.finish)


async def _convert(images: ImageService, archive: Path, entry: ArchivedImage, architecture: str) -> Image | None:
    """Store one image. Return None if `entry` is an index without this architecture."""
    host, lines = await images.host(), deque[str](maxlen=LINES_KEPT)
    async with host.scratch() as folder:
        options = (f"--tmpdir={folder}", *([f"--override-arch={architecture}"] if architecture else []))
        # skopeo's syntax has no escape for a colon in the path of the node's home.
        source, destination = f"{entry.transport}:{archive.name}{entry.selector}", f"dir:{folder / 'image'}"
        command = host.skopeo(*options, "copy", "--dest-compress", "--remove-signatures", source, destination)
        ended = await host.run_tool(
            ("/bin/sh", "-c", 'cd "$0" && exec "$@"', str(archive.parent), *command),
            readable=(archive.parent,),
            writable=(folder,),
            limits=LIMITS,
            on_line=lines.append,
            deadline=trio.current_time() + CONVERT_S,
        )
        if not ended.status:
            return await images.store.add_folder(folder / "image")
    words = last_words(lines) if ended.signal is None else f"skopeo: {ended}"
    if architecture and "no image found in" in words:
        return None
    if is_disk_full(words):
        raise disk_full(WHAT, "the node's disk is full")
    if "Digest did not match" in words:
        raise FailedError(WHAT, why="a layer does not match its digest", hint="save the image again", code=DAMAGED)
    raise invalid(shortened(words))
