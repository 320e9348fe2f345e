"""The mesh's store of container images. Every trusted node reads and writes it."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import AsyncGenerator, AsyncIterable, Callable
from contextlib import aclosing
from pathlib import Path

import trio

from consensus.ledger.ledger import Ledger
from daemon.apps.images.blobs import Blobs, verified
from daemon.base.sizes import format_size
from mesh.errors import MissingError, UsageError
from scheduler.images.config import ImageConfig
from scheduler.images.manifest import (
    CONFIG_BYTES_MAX,
    MANIFEST_BYTES_MAX,
    Blob,
    ImageManifest,
    check_config,
    check_digest,
    parse_manifest,
    short,
)
from scheduler.manifest.container_spec import Image
from storage.chunks.chunks import CHUNK_BYTES
from storage.objects.incoming import streamed
from storage.objects.service import Files

Progress = Callable[[str], object]

PROGRESS_S = 2.0
"""The shortest interval between two reports about one layer."""


def quiet(text: str) -> None:
    """Discard a progress report."""


class ImageStore:
    """Adds, finds and reads images by the digest of their manifest.

    Methods raise UnavailableError if the file store has no quorum.

    Args:
        check_room: Raises if this node's disk is too full for new data.
    """

    def __init__(self, files: Files, ledger: Ledger, check_room: Callable[[], object] = lambda: None) -> None:
        self.blobs = Blobs(files)
        self._ledger = ledger
        self._check_room = check_room

    async def add_folder(self, folder: Path, on_progress: Progress = quiet) -> Image:
        """Store the image in a `dir:` layout, except the blobs that the store has, and claim it as `find` does.

        Raises:
            UsageError: The folder holds no valid Linux image.
            FailedError: A blob does not match its digest.
        """
        async with aclosing(_file(folder, "manifest.json")) as chunks:
            content = await whole(chunks, MANIFEST_BYTES_MAX)
        manifest = parse_manifest(content)
        async with aclosing(_file(folder, manifest.config.name)) as chunks:
            config = check_config(manifest, await whole(verified(manifest.config, chunks), CONFIG_BYTES_MAX))
        *parts, _ = manifest.blobs
        for number, blob in enumerate(parts):
            await self.blobs.claim(manifest.blobs, manifest.own.name)
            label = f"layer {number} of {len(parts) - 1}"
            report = on_progress if number else quiet
            if await self.blobs.keep(blob.digest):
                report(f"{label} is already in the mesh")
                continue
            self._check_room()
            async with (
                aclosing(_file(folder, blob.name)) as chunks,
                aclosing(reported(chunks, blob, f"storing {label}", report)) as counted,
            ):
                await self.blobs.put(blob, counted)
        return await self._finish(manifest, content, config)

    async def add_blob(self, blob: Blob, chunks: AsyncIterable[bytes]) -> None:
        """Store one layer or configuration, for an `add_manifest` that follows. Raises as `add_folder`."""
        await self.blobs.claim((blob,), blob.name)
        if await self.blobs.keep(blob.digest):
            async for _ in verified(blob, chunks):
                pass
        else:
            self._check_room()
            await self.blobs.put(blob, chunks)

    async def add_manifest(self, content: bytes) -> Image:
        """Add an image whose other blobs are stored. Raises MissingError if one is not, or as `add_folder`."""
        manifest = parse_manifest(content)
        config = check_config(manifest, await self.read(manifest.config.digest, CONFIG_BYTES_MAX))
        return await self._finish(manifest, content, config)

    async def find(self, digest: str) -> Image | None:
        """Return the image if all of it is stored, and claim it: no cleanup deletes it while its deploy goes on."""
        marker = await self.blobs.find(check_digest(digest))
        if marker is None or not marker.architecture:
            return None
        try:
            manifest = await self.manifest(digest)
        except MissingError:
            return None
        await self.blobs.claim(manifest.blobs, manifest.own.name)
        for blob in manifest.blobs:
            if not await self.blobs.keep(blob.digest):
                return None
        return Image(marker.architecture, digest, manifest.size_bytes)

    async def manifest(self, digest: str) -> ImageManifest:
        """Read an image's manifest. Raises MissingError if it is not stored."""
        return parse_manifest(await self.read(digest, MANIFEST_BYTES_MAX))

    async def config(self, digest: str) -> ImageConfig:
        """Read the configuration of the image with this manifest. Raises MissingError if it is not stored."""
        manifest = await self.manifest(digest)
        return check_config(manifest, await self.read(manifest.config.digest, CONFIG_BYTES_MAX))

    async def read(self, digest: str, bytes_max: int) -> bytes:
        """Read a small blob. The result is longer than `bytes_max`, and incomplete, if the blob is too large."""
        async with aclosing(self.chunks(digest)) as chunks:
            return await whole(chunks, bytes_max)

    async def chunks(self, digest: str) -> AsyncGenerator[bytes]:
        """Yield a blob's content. Raises MissingError, or FailedError before the last piece if it is damaged."""
        if (marker := await self.blobs.find(check_digest(digest))) is None:
            raise not_stored(digest)
        async with (
            aclosing(self.blobs.chunks(marker)) as stored,
            aclosing(verified(Blob(digest, marker.size_bytes), stored)) as chunks,
        ):
            async for chunk in chunks:
                yield chunk

    async def _finish(self, manifest: ImageManifest, content: bytes, config: ImageConfig) -> Image:
        """Store the manifest. The claim may have expired during a long upload, so all blobs are checked again."""
        await self.blobs.claim(manifest.blobs, manifest.own.name)
        for blob in manifest.blobs[:-1]:
            marker = await self.blobs.find(blob.digest)
            if marker is not None and marker.size_bytes != blob.size_bytes:
                why = f"blob {short(blob.digest)} has {marker.size_bytes} bytes, not {blob.size_bytes}"
                raise UsageError("the image's manifest is not valid", why=why, code="image.invalid")
            if not await self.blobs.keep(blob.digest):
                raise not_stored(blob.digest)
        if not await self.blobs.keep(manifest.own.digest, config.architecture):
            await self.blobs.put(manifest.own, streamed(content), config.architecture)
        return Image(config.architecture, manifest.own.digest, manifest.size_bytes)


def not_stored(digest: str) -> MissingError:
    what = f"image blob {short(digest)} is not in the mesh's store"
    return MissingError(what, hint="deploy the image again", code="image.missing")


async def reported(
    chunks: AsyncIterable[bytes], blob: Blob, action: str, on_progress: Progress
) -> AsyncGenerator[bytes]:
    """Yield the chunks, and report the progress at the start and every few seconds."""
    total, done, reported_at = format_size(blob.size_bytes), 0, trio.current_time()
    on_progress(f"{action} ({total})")
    async for chunk in chunks:
        if trio.current_time() - reported_at >= PROGRESS_S:
            reported_at = trio.current_time()
            on_progress(f"{action} ({done * 100 // blob.size_bytes}% of {total})")
        done += len(chunk)
        yield chunk


async def whole(chunks: AsyncIterable[bytes], bytes_max: int) -> bytes:
    """Join the chunks, but stop once there are more than `bytes_max` bytes."""
    content = bytearray()
    async for chunk in chunks:
        content += chunk
        if len(content) > bytes_max:
            break
    return bytes(content)


async def _file(folder: Path, name: str) -> AsyncGenerator[bytes]:
    """Yield the content of a regular file. A sandboxed tool wrote it and its folder, so neither may be a link."""
    try:
        parent = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
        finally:
            os.close(parent)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ELOOP, errno.ENOTDIR, errno.ENXIO, errno.EACCES):
            raise
        raise _incomplete(name, "it is a link" if error.errno == errno.ELOOP else os.strerror(error.errno)) from error
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise _incomplete(name, "it is not a regular file")
        while chunk := await trio.to_thread.run_sync(os.read, descriptor, CHUNK_BYTES):
            yield chunk
    finally:
        os.close(descriptor)


def _incomplete(name: str, why: str) -> UsageError:
    subject = "manifest" if name == "manifest.json" else f"blob {short(name)}"
    return UsageError(f"cannot read the image's {subject}", why=why, code="image.invalid")
