"""Multipart uploads through any node: the index holds the upload and its parts, so no node holds state of its own.

Imported on first use.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import AsyncIterable, Callable, Sequence
from contextlib import closing, suppress
from itertools import islice, pairwise

import trio

from consensus.proposals.refusal_texts import error_of, plain
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, MissingError, UsageError
from mesh.rpc.failures import sole_error
from storage.chunks.chunks import CHUNK_BYTES, Plain
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import Change, Content, StoredObject
from storage.index.index_rules import key_problem, unmet_condition, version_name
from storage.index.index_uploads import (
    ANY_REVISION,
    PART_NUMBER_MAX,
    PARTS_CHANGED,
    AbortUpload,
    CompleteUpload,
    OpenUpload,
    Part,
    PartPosition,
    PutPart,
    ReencryptPart,
    StartUpload,
    entry_for,
    no_upload,
)
from storage.objects.bucket_keys import BucketKey
from storage.objects.incoming import Upload, within_quota
from storage.objects.objects import Written
from storage.objects.service import Files

EXPIRES_AFTER_MS = 7 * 24 * 3600 * 1000

PART_BYTES_MIN = 5 * 1024 * 1024
"""For every part but the last, as in S3."""

PAGE = 200
"""Rows that are read in one turn of the event loop."""

COMPLETE_TRIES = 5
"""A part that arrives, or is re-encrypted, while an upload is being completed makes that start again."""

_UPLOAD_ID = re.compile(r"[0-9a-f]{32}")
_MD5 = re.compile(r"[0-9a-f]{32}")


@dataclass(frozen=True, slots=True)
class UploadName:
    bucket: str
    key: str
    upload_id: str


@dataclass(frozen=True, slots=True)
class Completion:
    """A request to complete a multipart upload: the parts to join, and the preconditions of the write."""

    parts: Sequence[tuple[int, str]]  # numbers and ETags
    if_match: tuple[str, ...] = ()
    if_none_match: tuple[str, ...] = ()
    check: Callable[[OpenUpload, Sequence[Part]], None] = lambda upload, parts: None  # raises to refuse these parts
    etag: str = ""  # the MD5 of the whole content, if the node has computed it


@dataclass(frozen=True, slots=True)
class Completed:
    etag: str
    version_id: str  # "" in a bucket that never kept versions


def multipart_etag(etags: Sequence[str]) -> str:
    """Return the ETag of an object as S3 computes it: the MD5 of its parts' MD5s, a hyphen, and their number."""
    return f"{hashlib.md5(bytes.fromhex(''.join(etags)), usedforsecurity=False).hexdigest()}-{len(etags)}"


class Multipart:
    """The operations on multipart uploads.

    Methods raise MissingError for a bucket or upload that does not exist, and otherwise as `Files.put_version`.
    """

    def __init__(self, files: Files) -> None:
        self._files = files

    async def start(
        self,
        bucket_name: str,
        key: str,
        metadata: Upload,
        checksum: tuple[str, str] = ("", ""),
        *,
        deadline: float,
        nonce: str = "",
    ) -> str:
        """Start an upload and return its id. `checksum` is the algorithm and the type that the client chose.

        The id ends with `nonce`, which has 20 hexadecimal digits and is random by default.
        """
        if why := key_problem(key):
            raise UsageError("invalid object key", why=plain(why))
        await self._files.refresh(bucket_name)
        entry = StartUpload(key, nonce or secrets.token_hex(10), metadata.content_type, metadata.fields, *checksum)
        done = await self._files.change(bucket_name, entry_for(self._files.bucket(bucket_name), entry), deadline)
        return done.detail

    async def find(self, name: UploadName) -> tuple[BucketFacts, OpenUpload]:
        """Look up an upload, which may have been started through another node a moment ago."""
        await self._files.refresh(name.bucket)
        bucket, upload = self._files.bucket(name.bucket), None
        if _UPLOAD_ID.fullmatch(name.upload_id):
            with self._files.index(name.bucket) as index:
                upload = index.uploads.find(bucket, name.key, name.upload_id)
        if upload is None:
            raise error_of(no_upload())
        return bucket, upload

    def uploads(self, bucket: BucketFacts, *, after: tuple[str, str] = ("", ""), limit: int) -> list[OpenUpload]:
        """Return the uploads after this key and id, ordered by key and then by age."""
        with self._files.index(bucket.name) as index, closing(index.uploads.each(bucket, after)) as uploads:
            return list(islice(uploads, limit))

    def parts(self, bucket: BucketFacts, upload: OpenUpload, *, after: int = 0, limit: int) -> list[Part]:
        with self._files.index(bucket.name) as index:
            return index.uploads.parts(bucket, upload.upload_id, after=after, limit=limit)

    async def put_part(
        self,
        bucket: BucketFacts,
        upload: OpenUpload,
        number: int,
        stream: AsyncIterable[bytes],
        part: Upload,
        *,
        change_s: float,
    ) -> str:
        """Store a stream as a part, and return its ETag. The part is as safe as an object when this returns."""
        if not 1 <= number <= PART_NUMBER_MAX:
            raise UsageError(f"the part number must be 1 to {PART_NUMBER_MAX}")
        with self._files.index(bucket.name) as index:
            replaced = index.uploads.part(bucket, upload.upload_id, number)
        if self._files.wait_for_room is not None:
            await self._files.wait_for_room(part.size_bytes)

        async def write(key: BucketKey) -> Written:
            checked = within_quota(stream, bucket, replaced, part.size_bytes)
            written = await self._files.write_chunks(bucket, checked, key.cipher(), part.size_bytes)
            self._files.written_bytes += written.content.size_bytes
            return written

        def make_change(etag: str, content: Content) -> Change:
            return entry_for(
                bucket, PutPart(upload.start.key, upload.upload_id, number, etag, part.all_fields(), content)
            )

        etag, _ = await self._files.store(bucket, write, make_change, change_s=change_s)
        return etag

    async def abort(self, name: UploadName, *, deadline: float) -> None:
        """Delete an upload and its parts. The collector frees their chunks later."""
        bucket, _ = await self.find(name)
        await self._files.change(bucket.name, entry_for(bucket, AbortUpload(name.key, name.upload_id)), deadline)

    # --- completing -------------------------------------------------------------------------------------------

    async def complete(self, name: UploadName, completion: Completion, *, change_s: float) -> Completed:
        """Make an object of the listed parts. Repeating a request that succeeded gives the same result.

        Raises:
            UsageError: The list does not match the parts that were uploaded.
            ConflictError: A condition is not met. The upload stays as it is.
        """
        try:
            _check_list(completion.parts)
        except UsageError:
            await self.find(name)  # a missing upload is the more important error
            raise
        etag = completion.etag or multipart_etag([etag for _, etag in completion.parts])
        tries = 0
        while True:
            tries += 1
            try:
                return Completed(etag, await self._complete(name, completion, etag, change_s))
            except FreecloudError as error:
                # Whatever failed here, an earlier request may have succeeded, even while this one was running.
                if (version_id := self._completed_as(name, etag)) is not None:
                    return Completed(etag, version_id)
                # The second try of an upload that is gone catches up with the entry that removed it.
                if tries >= {PARTS_CHANGED: COMPLETE_TRIES, no_upload().code: 2}.get(error.stable_code, 1):
                    raise

    def _completed_as(self, name: UploadName, etag: str) -> str | None:
        """Return the version id of the object, if the upload has been completed with this ETag."""
        if not _UPLOAD_ID.fullmatch(name.upload_id):
            return None
        with self._files.index(name.bucket) as index:
            found = index.uploads.completed(index.known_bucket(name.bucket), name.key, name.upload_id)
        if found is None or found[0] != etag:
            return None
        return version_name(found[1]) if found[1] else ""

    async def _complete(self, name: UploadName, completion: Completion, etag: str, change_s: float) -> str:
        bucket, upload = await self.find(name)
        conditions = completion.if_match, completion.if_none_match
        parts = await self._listed_parts(bucket, upload, completion.parts)
        completion.check(upload, parts)
        if unmet := unmet_condition(self._files.known(bucket, name.key), *conditions):
            raise error_of(unmet)
        contents = [part.stored.content for part in parts]
        revision = upload.revision

        async def write(key: BucketKey) -> Written:
            nonlocal revision
            if _can_join(contents, key):
                joined = await self._files.objects.join(contents, key.cipher(), min_copies=bucket.min_copies)
                return Written(joined, etag)
            revision = ANY_REVISION  # the object has chunks of its own
            return await self._rewrite(bucket, contents, key)

        def make_change(_: str, content: Content) -> Change:
            return entry_for(bucket, CompleteUpload(name.key, name.upload_id, revision, etag, content, *conditions))

        _, done = await self._files.store(bucket, write, make_change, change_s=change_s)
        return self._files.version_id(bucket.name, done)

    async def _listed_parts(
        self, bucket: BucketFacts, upload: OpenUpload, listed: Sequence[tuple[int, str]]
    ) -> list[Part]:
        """Return the stored parts that a client listed, after checking their ETags and sizes."""
        parts: list[Part] = []
        for first in range(0, len(listed), PAGE):
            await trio.lowlevel.checkpoint()
            with self._files.index(bucket.name) as index:
                if index.uploads.find(bucket, upload.start.key, upload.upload_id) is None:
                    raise error_of(no_upload())
                for number, etag in listed[first : first + PAGE]:
                    stored = index.uploads.part(bucket, upload.upload_id, number)
                    parts.append(Part(number, _matching(number, etag, stored)))
        for part in parts[:-1]:
            if (size_bytes := part.stored.content.size_bytes) < PART_BYTES_MIN:
                why = f"it has {size_bytes} bytes, and every part but the last needs at least 5 MiB"
                raise UsageError(f"part {part.number} is too small", why=why, code="upload.part-too-small")
        return parts

    async def _rewrite(self, bucket: BucketFacts, contents: Sequence[Content], key: BucketKey) -> Written:
        """Read the parts and write their bytes as one object, a few chunks at a time."""
        ciphers = {
            generation: self._files.keyring.for_decryption(bucket, generation).cipher()
            for generation in {content.generation for content in contents}
        }
        send, receive = trio.open_memory_channel[bytes](0)

        async def emit(data: Plain) -> None:
            await send.send(bytes(data))

        async def read() -> None:
            for content in contents:
                await self._files.objects.read(content, ciphers[content.generation], emit)
            send.close()  # only after the last byte: a failure must not look like the end of the object

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                size_bytes = sum(content.size_bytes for content in contents)
                written = await self._files.write_chunks(bucket, receive, key.cipher(), size_bytes)
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error
        return written

    # --- maintenance ------------------------------------------------------------------------------------------

    async def reencrypt(
        self,
        bucket: BucketFacts,
        position: PartPosition,
        content: Content,
        *,
        change_s: float,
        pause_factor: float = 0.0,
    ) -> bool:
        """Re-encrypt a part with the newest key. Return False if it was replaced or removed meanwhile."""

        async def write(key: BucketKey) -> Written:
            old = self._files.keyring.for_decryption(bucket, content.generation)
            return await self._files.objects.rewrite(
                content, old.cipher(), key.cipher(), pause_factor=pause_factor, min_copies=bucket.min_copies
            )

        def make_change(_: str, now: Content) -> Change:
            return entry_for(bucket, ReencryptPart(*position, content, now))

        try:
            await self._files.store(bucket, write, make_change, change_s=change_s)
        except ConflictError, MissingError:
            return False
        return True

    async def expire(self, bucket: BucketFacts, now_ms: int, *, change_s: float) -> int:
        """Abort the uploads that were started `EXPIRES_AFTER_MS` ago or earlier, and return their number."""
        after, aborted = ("", ""), 0
        while page := self.uploads(bucket, after=after, limit=PAGE):
            for upload in page:
                if upload.created_ms + EXPIRES_AFTER_MS <= now_ms:
                    entry = entry_for(bucket, AbortUpload(upload.start.key, upload.upload_id))
                    with suppress(MissingError):  # it was completed or aborted meanwhile
                        await self._files.change(bucket.name, entry, trio.current_time() + change_s)
                        aborted += 1
            after = page[-1].start.key, page[-1].upload_id
            await trio.lowlevel.checkpoint()
        return aborted


def _can_join(contents: Sequence[Content], key: BucketKey) -> bool:
    """Tell whether the parts' chunks can be the object's: it has one key, and only its last chunk may be short."""
    if any(content.generation != key.generation for content in contents):
        return False
    return not any(content.size_bytes % CHUNK_BYTES for content in contents[:-1])


def _check_list(parts: Sequence[tuple[int, str]]) -> None:
    if not parts:
        raise UsageError("an upload needs at least one part")
    for (number, _), (following, _) in pairwise(parts):
        if following <= number:
            why = f"part {following} follows part {number}"
            raise UsageError("the parts must be listed in ascending order", why=why, code="upload.part-order")
    for number, etag in parts:
        if not (1 <= number <= PART_NUMBER_MAX and _MD5.fullmatch(etag)):
            _matching(number, etag, None)


def _matching(number: int, etag: str, stored: StoredObject | None) -> StoredObject:
    if stored is None or stored.etag != etag:
        raise UsageError(f"part {number} was not uploaded, or has another ETag", code="upload.invalid-part")
    return stored
