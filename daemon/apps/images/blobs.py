"""Stores the blobs of images in a system bucket, so that a deploy can reuse one while the leader deletes others.

    blobs/HEX-NONCE   The content, verified before it is committed. No name is used twice.
    markers/HEX       Names the blob's content object. A blob exists only while its marker does.
    claims/HEX        Lists the blobs that a deploy in progress needs.

Every write of a marker gives it a new ETag, and every change of an existing one is conditional. A deploy writes its
claim and then rewrites the markers. The deleter reads the markers, then the claims, and deletes a marker only if its
ETag is unchanged. So either the deleter sees the claim, or its delete fails, or the deploy finds no marker and stores
the blob again under a new name, which a late deleter cannot hit.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import AsyncGenerator, AsyncIterable, Iterable
from contextlib import aclosing, suppress

import trio

from daemon.apps.images import BUCKET
from daemon.apps.images.retention import Claim, Marker
from daemon.cluster.system_objects import CONTENT_TYPE, SystemObjects
from mesh.errors import ConflictError, FailedError, UnavailableError
from scheduler.images.manifest import Blob, short
from storage.index.index_entries import StoredObject
from storage.objects.incoming import Upload, streamed
from storage.objects.service import Files

CONTENTS, MARKERS, CLAIMS = "blobs/", "markers/", "claims/"

ATTEMPTS = 20
"""Of a conditional write. Each failure means that another writer succeeded."""


class Blobs:
    """The mesh's blobs. Methods raise UnavailableError if the file store has no quorum."""

    def __init__(self, files: Files) -> None:
        self._objects = SystemObjects(files, BUCKET, "", "the mesh's images")

    async def claim(self, blobs: Iterable[Blob], name: str) -> None:
        """Record or renew that a deploy needs these blobs. Call it before `keep` and `put`."""
        content = " ".join([secrets.token_hex(16), *(blob.digest for blob in blobs)]).encode()
        await self._objects.put(CLAIMS + name, streamed(content), Upload(CONTENT_TYPE, size_bytes=len(content)))

    async def keep(self, digest: str, architecture: str = "") -> bool:
        """Make any delete of this blob fail that was planned before now. Return false if the blob does not exist."""
        for _ in range(ATTEMPTS):
            if (marker := await self.find(digest)) is None:
                return False
            if await self.rewrite(marker, is_unused=False, architecture=architecture):
                return True
        raise UnavailableError(f"cannot reserve blob {short(digest)}", why="other deploys keep changing it")

    async def put(self, blob: Blob, chunks: AsyncIterable[bytes], architecture: str = "") -> None:
        """Store a blob. `architecture` marks it as the manifest of an image.

        Raises:
            FailedError: The content does not match the digest; nothing is stored.
        """
        name = f"{blob.name}-{secrets.token_hex(8)}"
        async with aclosing(verified(blob, chunks)) as content:
            await self._objects.put(CONTENTS + name, content, Upload(CONTENT_TYPE, size_bytes=blob.size_bytes))
        # This may replace the marker of a concurrent upload, whose content is then deleted as an orphan.
        await self._write(Marker(blob.digest, name, blob.size_bytes, architecture), ())

    async def find(self, digest: str) -> Marker | None:
        stored = await self._objects.find(MARKERS + digest.removeprefix("sha256:"))
        marker = None if stored is None else _marker(stored)
        return marker if marker and await self._objects.find(CONTENTS + marker.content) else None

    def chunks(self, marker: Marker) -> AsyncGenerator[bytes]:
        """Yield the content of a blob that this node has found."""
        return self._objects.chunks(CONTENTS + marker.content, marker.size_bytes)

    # --- for the deleter ----------------------------------------------------------------------------------------

    async def contents(self) -> dict[str, int]:
        """Return the names of all content objects, each with the time at which it was stored."""
        return {path.removeprefix(CONTENTS): stored.modified_ms for path, stored in await self._list(CONTENTS)}

    async def markers(self) -> list[Marker]:
        return [_marker(stored) for _, stored in await self._list(MARKERS)]

    async def claims(self) -> list[Claim]:
        claims = []
        for path, _ in await self._list(CLAIMS):
            if (stored := await self._objects.find(path)) is not None:  # a listing lacks the bytes of small objects
                digests = (await self._objects.content(stored)).decode().split()[1:]
                claims.append(Claim(path.removeprefix(CLAIMS), frozenset(digests), stored.modified_ms, stored.etag))
        return claims

    async def rewrite(self, marker: Marker, *, is_unused: bool, architecture: str = "") -> bool:
        """Write a marker again, unless it has changed since it was read. Return whether it was written."""
        new = Marker(marker.digest, marker.content, marker.size_bytes, architecture or marker.architecture, is_unused)
        with suppress(ConflictError):
            await self._write(new, (marker.etag,))
            return True
        return False

    async def delete(self, marker: Marker) -> bool:
        """Delete a blob, unless its marker has changed since it was read. Return whether it was deleted."""
        if not await self._objects.delete_unchanged(MARKERS + marker.digest.removeprefix("sha256:"), marker.etag):
            return False
        await self.delete_content(marker.content)
        return True

    async def delete_content(self, name: str) -> None:
        await self._objects.delete(CONTENTS + name)

    async def delete_claim(self, claim: Claim) -> None:
        """Delete a claim, unless it was renewed since it was read."""
        await self._objects.delete_unchanged(CLAIMS + claim.name, claim.etag)

    async def _list(self, prefix: str) -> list[tuple[str, StoredObject]]:
        return [each async for page in self._objects.objects(prefix) for each in page]

    async def _write(self, marker: Marker, if_match: tuple[str, ...]) -> None:
        fields = (
            ("architecture", marker.architecture),
            ("content", marker.content),
            ("size", str(marker.size_bytes)),
            ("state", "unused" if marker.is_unused else "used"),
        )
        nonce = secrets.token_bytes(16)
        upload = Upload(CONTENT_TYPE, fields, if_match, size_bytes=len(nonce))
        await self._objects.put(MARKERS + marker.digest.removeprefix("sha256:"), streamed(nonce), upload)


def _marker(stored: StoredObject) -> Marker:
    fields = dict(stored.fields)
    return Marker(
        digest="sha256:" + stored.key.removeprefix(MARKERS),
        content=fields["content"],
        size_bytes=int(fields["size"]),
        architecture=fields["architecture"],
        is_unused=fields["state"] == "unused",
        modified_ms=stored.modified_ms,
        etag=stored.etag,
    )


async def verified(blob: Blob, chunks: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
    """Yield a blob's content, but raise FailedError before its last piece if it does not match the size or digest."""
    digest, size, held = hashlib.sha256(), 0, b""
    async for chunk in chunks:
        if (size := size + len(chunk)) > blob.size_bytes:
            raise damaged(blob, f"it is longer than {blob.size_bytes} bytes")
        if chunk:
            await trio.to_thread.run_sync(digest.update, chunk)
            if held:
                yield held
            held = chunk
    if size < blob.size_bytes:
        raise damaged(blob, f"it has {size} bytes instead of {blob.size_bytes}")
    if digest.hexdigest() != blob.name:
        raise damaged(blob, "its content does not match its digest")
    yield held


def damaged(blob: Blob, why: str) -> FailedError:
    # Not a DamagedError, which would stop the node in a background task.
    return FailedError(f"blob {short(blob.digest)} of the image is damaged", why=why, code="image.damaged")
