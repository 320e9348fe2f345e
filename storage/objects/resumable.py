"""Multipart uploads that a client can continue without keeping any state. Imported on first use.

The node finds such an upload again by its key, size and metadata. The object gets the MD5 of its content as its ETag,
exactly as if it had been sent in one request.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from consensus.proposals.refusal_texts import error_of
from mesh.errors import ConflictError, MissingError
from storage.chunks.chunks import CHUNK_BYTES, Plain
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import StoredObject
from storage.index.index_rules import is_over_quota, over_quota
from storage.index.index_uploads import PART_NUMBER_MAX, PARTS_CHANGED, OpenUpload, Part
from storage.objects.incoming import Upload
from storage.objects.multipart import PAGE, Completion, Multipart, UploadName, multipart_etag
from storage.objects.service import Files

PART_BYTES = 16 * CHUNK_BYTES

MARK = "fc000000"
"""Begins the nonce in the upload's id, and the size follows. The uploads of S3 clients have random nonces."""


def part_bytes_for(size_bytes: int) -> int:
    """Choose a part size of whole chunks, so that the object can take over its parts' chunks."""
    return max(PART_BYTES, -(-size_bytes // (PART_NUMBER_MAX * CHUNK_BYTES)) * CHUNK_BYTES)


class Resumable:
    """Starts, finds and completes resumable uploads. Methods raise as those of `Multipart` do."""

    def __init__(self, files: Files) -> None:
        self._files, self._multipart = files, Multipart(files)

    async def open(
        self,
        bucket_name: str,
        key: str,
        wanted: Upload,
        check_room: Callable[[int], Awaitable[None]],
        *,
        deadline: float,
    ) -> tuple[str, list[Part]]:
        """Return the id and the parts of this file's upload, which may be new. Abort the key's other resumable ones."""
        await self._files.refresh(bucket_name)
        bucket, nonce, found = self._files.bucket(bucket_name), f"{MARK}{wanted.size_bytes:012x}", None
        for upload in self._multipart.uploads(bucket, after=(key, ""), limit=PAGE):
            start = upload.start
            if start.key != key or not start.nonce.startswith(MARK):
                continue
            is_same = (start.nonce, start.content_type, start.fields) == (nonce, wanted.content_type, wanted.fields)
            if is_same and found is None and _fits(bucket, wanted.size_bytes - upload.size_bytes):
                found = upload
                continue
            with suppress(MissingError):  # it has ended meanwhile
                await self._multipart.abort(UploadName(bucket_name, key, upload.upload_id), deadline=deadline)
            await self._files.refresh(bucket_name)
            bucket = self._files.bucket(bucket_name)
        if found is not None:
            await check_room(wanted.size_bytes - found.size_bytes)
            return found.upload_id, await self._parts(bucket, found)
        if not _fits(bucket, wanted.size_bytes):
            raise error_of(over_quota(bucket.name, bucket.quota_bytes))
        await check_room(wanted.size_bytes)
        return await self._multipart.start(bucket_name, key, wanted, deadline=deadline, nonce=nonce), []

    async def complete(
        self, name: UploadName, parts_etag: str, progress: Callable[[int], Awaitable[None]], *, change_s: float
    ) -> tuple[OpenUpload, str]:
        """Join all parts, if they have this multipart ETag. Return the upload and the object's ETag.

        `progress` gets the number of bytes that have been read to compute the MD5.
        """
        bucket, upload = await self._multipart.find(name)
        parts = await self._parts(bucket, upload)
        if multipart_etag([part.stored.etag for part in parts]) != parts_etag:
            why = "its parts are not those that the request describes"
            raise ConflictError("cannot complete the upload", why=why, hint="upload it again", code=PARTS_CHANGED)
        etag = await self._md5(bucket, [part.stored for part in parts], progress)
        completion = Completion([(part.number, part.stored.etag) for part in parts], etag=etag)
        await self._multipart.complete(name, completion, change_s=change_s)
        return upload, etag

    async def _parts(self, bucket: BucketFacts, upload: OpenUpload) -> list[Part]:
        parts: list[Part] = []
        while page := self._multipart.parts(bucket, upload, after=parts[-1].number if parts else 0, limit=PAGE):
            parts += page
            await trio.lowlevel.checkpoint()
        return parts

    async def _md5(
        self, bucket: BucketFacts, parts: list[StoredObject], progress: Callable[[int], Awaitable[None]]
    ) -> str:
        digest, read_bytes = hashlib.md5(usedforsecurity=False), 0

        async def take(data: Plain) -> None:
            await trio.to_thread.run_sync(digest.update, data)

        for part in parts:
            cipher = self._files.keyring.for_decryption(bucket, part.content.generation).cipher()
            await self._files.objects.read(part.content, cipher, take)
            read_bytes += part.content.size_bytes
            await progress(read_bytes)
        return digest.hexdigest()


def _fits(bucket: BucketFacts, size_bytes: int) -> bool:
    """Check the quota. Parts count in addition to the object that they will replace."""
    return not is_over_quota(bucket.quota_bytes, bucket.size_bytes, None, size_bytes)
