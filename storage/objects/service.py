"""The client-facing operations on buckets and objects, available through any node.

A read first gets a read index from the leader, so it sees writes made through other nodes. Without a quorum it
fails, unless the caller accepts the local replica and its age.

System buckets hold the mesh's own data. To every operation that takes a bucket's name they do not exist, except through
`Files.with_system_buckets`. Lists of all buckets include them, because maintenance must never overlook one, so code
that shows such a list to users leaves them out.
"""

from __future__ import annotations

import random
import secrets
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractContextManager, aclosing, suppress
from copy import copy
from dataclasses import replace
from functools import partial

import trio

from consensus.ledger.ledger import Ledger
from consensus.proposals.outcomes import Committed
from consensus.proposals.refusal_texts import error_of, plain
from mesh.errors import (
    ConflictError,
    DeadlineError,
    FreecloudError,
    MissingError,
    NoQuorumError,
    OutcomeUnknown,
    RefusedError,
    UnavailableError,
    UsageError,
)
from storage.chunks.chunks import CHUNK_BYTES, ChunkCipher, Plain
from storage.index.content import INLINE_OBJECT_BYTES_MAX
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import (
    Change,
    Content,
    DeleteObject,
    Fields,
    MakeBucket,
    MakeSystemBucket,
    PutObject,
    ReencryptObject,
    ReencryptVersion,
    RemoveBucket,
    SetMetadata,
    SetQuota,
    StoredObject,
    Versioning,
)
from storage.index.index_objects import Page
from storage.index.index_rules import (
    WEIGHT_MAX,
    is_old_copy,
    is_system_bucket,
    key_problem,
    next_version,
    no_bucket,
    unmet_condition,
    version_name,
)
from storage.index.index_tables import KEYS_MAX, IndexTables
from storage.index.indexes import FRESH_S, Indexes
from storage.objects.bloom import PAGE, ReferencedChunks, chunks_estimate, needed_by, pages_of
from storage.objects.bucket_keys import BucketKey, BucketKeys, Keyring
from storage.objects.incoming import Upload, peek, streamed, within_quota
from storage.objects.objects import Emit, Objects, Written, encrypt_inline
from storage.objects.uploads import UPLOAD_S_MAX, Uploads
from storage.replication.placement import WRITE_QUORUM
from storage.replication.write_quorum import StoreFullError, advice_for_one_copy

INLINE_WEIGHT_MAX = WEIGHT_MAX // 4
"""Beyond this size of the index, small objects are stored in chunks too, to leave room for keys."""

CATCH_UP_S = 10.0

OLD_KEY = "key.old"
"""The error code for data encrypted with a key that a removed node may know (`ForPart`)."""

Put = tuple[StoredObject, str]
"""An object that was stored, and its version id; the id is "" in a bucket that never kept versions."""


class Files:
    """This node's entry point for operations on buckets and objects.

    Args:
        ledger: The cluster state, with the mesh's keys.
        indexes: The replicated object indexes.
        keys: The bucket keys.
        objects: Writes and reads the contents of objects.
        uploads: Tracks the uploads in progress.
        boottime: Returns monotonic seconds that include system suspend.
    """

    def __init__(
        self,
        ledger: Ledger,
        indexes: Indexes,
        keys: BucketKeys,
        objects: Objects,
        uploads: Uploads,
        *,
        boottime: Callable[[], float],
    ) -> None:
        self._boottime = boottime
        self._ledger = ledger
        self.indexes = indexes
        self._keys = keys
        self.keyring = Keyring(ledger, keys)
        self.objects = objects
        self._uploads = uploads
        self.read_bytes = self.written_bytes = 0  # of objects, for this node's clients since its start
        self.on_hidden: Callable[[str, float], Awaitable[None]] | None = None
        """Is called with the id of a removed bucket whose keys stay for its old copies, and with a deadline."""
        self.wait_for_room: Callable[[int], Awaitable[None]] | None = None
        """Delays an upload of this size while old copies give way to it. Once it runs, it holds back their chunks."""
        self._opens_system_buckets = False
        self._is_local = False

    def with_system_buckets(self) -> Files:
        """Return a view that also reaches system buckets. Never pass it a bucket name that a client chose."""
        view = copy(self)
        view._opens_system_buckets = True
        return view

    def as_stored_here(self) -> Files:
        """Return a view that takes this node's index for current. A takeover plans with it, before it has a quorum."""
        view = copy(self)
        view._is_local = True
        return view

    def _check_open(self, bucket_name: str) -> None:
        if is_system_bucket(bucket_name) and not self._opens_system_buckets:
            raise error_of(no_bucket(bucket_name))

    def index(self, bucket_name: str) -> AbstractContextManager[IndexTables]:
        """Open this node's copy of the index that holds a bucket; see `Indexes.of`."""
        self._check_open(bucket_name)
        return self.indexes.of(bucket_name)

    async def refresh(self, bucket_name: str, *, allow_stale: bool = False) -> float:
        """Bring this node's copy of a bucket and its keys up to date; see `Indexes.refresh`."""
        if self._is_local:
            return 0.0
        age_s = await self.indexes.refresh(bucket_name, allow_stale=allow_stale)
        if (bucket := self._if_known(bucket_name)) is not None and not self.keyring.has_all(bucket):
            await self.indexes.refresh_ledger()
        return age_s

    async def refresh_for_read(self, bucket_name: str, *, allow_stale: bool = False) -> float:
        """Refresh a bucket for a client's read. Return 0, or the time for which this node has had no quorum.

        Raises:
            NoQuorumError: Other nodes may have changed the bucket in that time, and `allow_stale` is not set.
        """
        age_s = await self.refresh(bucket_name, allow_stale=True)
        if age_s and not allow_stale:
            self.indexes.check_current(bucket_name)
        return age_s

    def warnings(self) -> list[str]:
        """Return a warning for `status` while uploads are refused, or stored files may have a single copy."""
        if (redundancy := self.indexes.redundancy) is None:
            return []
        if (refusal := redundancy.refusal_warning()) and self.indexes.available_buckets():
            return [refusal]
        warning = redundancy.warning()
        has_files = bool(warning) and any(bucket.size_bytes for bucket in self.indexes.available_buckets())
        return [warning] if has_files else []

    # --- buckets ----------------------------------------------------------------------------------------------

    async def make_bucket(self, name: str, quota_bytes: int = 0, *, deadline: float) -> None:
        """Create an empty bucket with its own key.

        Args:
            name: The bucket's name.
            quota_bytes: The limit on the total size of its objects; 0 for none.

        Raises:
            UsageError: The name or the quota is invalid.
            ConflictError: The bucket exists.
        """
        await self._make(MakeBucket(name, secrets.token_hex(16), quota_bytes), deadline)

    async def ensure_system_bucket(self, name: str, *, deadline: float) -> None:
        """Create a system bucket unless it exists."""
        self._check_open(name)
        if self._if_known(name) is None:
            await self.refresh(name)
        if self._if_known(name) is None:
            with suppress(ConflictError):  # another task or node was first
                await self._make(MakeSystemBucket(name, secrets.token_hex(16)), deadline)
            await self.refresh(name)

    async def _make(self, change: MakeBucket, deadline: float) -> None:
        bucket_id = change.bucket_id
        await self._keys.make(bucket_id, deadline=deadline)
        try:
            await self.indexes.change(change.name, change, deadline=deadline)
        except ConflictError, UsageError, RefusedError:
            # Only these errors prove that the bucket was not created. After any other, a client may be using it
            # already, and an unused key is harmless.
            with suppress(FreecloudError):
                await self._keys.drop(bucket_id, deadline=deadline)
            raise

    async def set_quota(self, name: str, quota_bytes: int, *, deadline: float) -> None:
        """Change how much a bucket may hold; what is in it stays. Raises as `make_bucket`, MissingError without it."""
        await self.change(name, SetQuota(name, quota_bytes), deadline)

    async def remove_bucket(self, name: str, *, deadline: float) -> None:
        """Delete a bucket, but not its old copies. Raises ConflictError unless it is empty."""
        bucket = self._if_known(name)
        unused_ids = (await self.change(name, RemoveBucket(name), deadline)).detail.split()
        await self.drop_keys(unused_ids, deadline=deadline)
        if bucket is not None and not unused_ids and self.on_hidden is not None:
            with suppress(FreecloudError):  # what belongs to its id serves no later bucket, and goes with its keys
                await self.on_hidden(bucket.bucket_id, deadline)

    async def drop_keys(self, bucket_ids: Iterable[str], *, deadline: float) -> None:
        """Delete the keys of buckets that an entry has just deleted."""
        for bucket_id in bucket_ids:
            with suppress(FreecloudError):  # the bucket is gone all the same
                await self._keys.drop(bucket_id, deadline=deadline)

    def buckets(self, *, or_removed: bool = False) -> list[BucketFacts]:
        """Return all buckets by name, system buckets too. Raises UnavailableError while any index is being fetched."""
        found: list[BucketFacts] = []
        for opened in self.indexes.each():
            with opened() as index:
                found += index.buckets(or_removed=or_removed)
        return sorted(found, key=lambda bucket: bucket.name)

    def bucket(self, name: str) -> BucketFacts:
        """Return the bucket of this name. Raises MissingError if there is none."""
        with self.index(name) as index:
            return index.known_bucket(name)

    def incomplete_uploads(self, bucket: BucketFacts) -> tuple[int, int]:
        """Return the number of a bucket's incomplete multipart uploads, and the size of their parts in bytes."""
        with self.indexes.of(bucket.name) as index:
            uploads, _, size_bytes = index.uploads.totals(bucket) if index.has_uploads else (0, 0, 0)
        return uploads, size_bytes

    def _if_known(self, name: str) -> BucketFacts | None:
        try:
            return self.bucket(name)
        except MissingError, UnavailableError:
            return None

    # --- objects ----------------------------------------------------------------------------------------------

    async def put(
        self, bucket_name: str, key: str, stream: AsyncIterable[bytes], upload: Upload, *, change_s: float
    ) -> StoredObject:
        """Store a stream as this object; see `put_version`."""
        return (await self.put_version(bucket_name, key, stream, upload, change_s=change_s))[0]

    async def put_version(
        self, bucket_name: str, key: str, stream: AsyncIterable[bytes], upload: Upload, *, change_s: float
    ) -> Put:
        """Store a stream as an object. When this returns, the object is durable and visible on every node.

        Args:
            change_s: The timeout for the index entry, after all chunks are stored.

        Raises:
            UsageError: The key is invalid.
            ConflictError: A condition of `upload` is not met.
            ExhaustedError: The object would exceed the bucket's quota.
            UnavailableError: Too few nodes can store chunks; nothing changed.
        """
        if why := key_problem(key):
            raise UsageError("invalid object key", why=plain(why))
        stored, version_id = await self._put(bucket_name, key, stream, upload, change_s)
        self.written_bytes += stored.content.size_bytes
        return stored, version_id

    async def set_metadata(
        self, bucket_name: str, stored: StoredObject, content_type: str, fields: Fields, *, deadline: float
    ) -> Put:
        """Put an object again without moving its bytes. Raises ConflictError if it was replaced meanwhile."""
        change = SetMetadata(bucket_name, stored.key, stored.etag, content_type, fields, in_place=False)
        done = await self.change(bucket_name, change, deadline)
        wanted = replace(stored, content_type=content_type, fields=fields, modified_ms=0)
        return self.as_indexed(self.bucket(bucket_name), wanted), self.version_id(bucket_name, done)

    async def _put(
        self, bucket_name: str, key: str, stream: AsyncIterable[bytes], upload: Upload, change_s: float
    ) -> Put:
        if upload.size_bytes <= INLINE_OBJECT_BYTES_MAX and await self.has_inline_room(bucket_name):
            first, stream = await peek(stream, INLINE_OBJECT_BYTES_MAX + 1)
            if 0 < len(first) <= INLINE_OBJECT_BYTES_MAX:
                with suppress(MissingError):  # else this copy may not know the bucket yet, or know the one before it
                    return await self._put_inline(bucket_name, key, first, upload, change_s)
                await self.refresh(bucket_name)
                return await self._put_inline(bucket_name, key, first, upload, change_s)
        elif self._fast_path_bucket(bucket_name, upload) is not None:
            whole = b"".join([data async for data in stream])
            if (bucket := self._fast_path_bucket(bucket_name, upload)) is not None:  # it may have taken long
                # This copy may know the bucket before the one that has its name now, or lack its new `min_copies`.
                with suppress(MissingError, StoreFullError):
                    return await self._put_chunks(bucket, key, streamed(whole), upload, change_s)
            stream = streamed(whole)
        await self.refresh(bucket_name)
        return await self._put_chunks(self.bucket(bucket_name), key, stream, upload, change_s)

    def _fast_path_bucket(self, bucket_name: str, upload: Upload) -> BucketFacts | None:
        """Return the bucket if the upload can skip the read barrier, or else None.

        It can if the local index has no reason to refuse it, and it is one chunk, which can be held for a retry.
        """
        if not 0 < upload.size_bytes <= CHUNK_BYTES or upload.if_match or upload.if_none_match:
            return None
        if self._ledger.age() > FRESH_S:  # its chunk placement may be outdated
            return None
        bucket = self._if_known(bucket_name)
        if bucket is None or bucket.quota_bytes or bucket.min_copies < WRITE_QUORUM:
            return None
        return bucket if self.keyring.has_all(bucket) else None

    async def _put_chunks(
        self, bucket: BucketFacts, key: str, stream: AsyncIterable[bytes], upload: Upload, change_s: float
    ) -> Put:
        """Store the chunks on their holders, and then commit the object to the index."""
        known = self.known(bucket, key)
        if unmet := unmet_condition(known, upload.if_match, upload.if_none_match):
            # The condition might hold once the upload ends, but a client wants to know before it sends the data.
            raise error_of(unmet)
        if self.wait_for_room is not None:
            await self.wait_for_room(upload.size_bytes)
        with self._uploads.running() as running:
            with running.unproposed():
                began = self._boottime()
                bucket_key = await self.keyring.for_encryption(bucket, wait_s=change_s)
                gone = None if bucket.settings.versioning is Versioning.ON else known
                checked = within_quota(stream, bucket, gone, upload.size_bytes)
                write = partial(self.write_chunks, bucket, checked, bucket_key.cipher(), upload.size_bytes)
                written = await self._in_time(bucket, began, write)
            return await self._put_written(bucket, key, written, bucket_key, upload, began=began, change_s=change_s)

    async def store(
        self,
        bucket: BucketFacts,
        write: Callable[[BucketKey], Awaitable[Written]],
        make_change: Callable[[str, Content], Change],
        *,
        change_s: float,
    ) -> tuple[str, Committed]:
        """Write chunks under the newest key and commit the entry that `make_change` makes of their ETag and content.

        The collector spares the chunks meanwhile. Returns the ETag and the result. Raises as `put_version`.
        """
        with self._uploads.running() as running:
            with running.unproposed():
                began = self._boottime()
                bucket_key = await self.keyring.for_encryption(bucket, wait_s=change_s)
                written = await self._in_time(bucket, began, partial(write, bucket_key))
            entry = partial(make_change, written.etag)
            _, done = await self._commit(bucket, written.content, bucket_key, entry, began=began, change_s=change_s)
        return written.etag, done

    async def write_chunks(
        self, bucket: BucketFacts, stream: AsyncIterable[bytes], cipher: ChunkCipher, size_bytes: int
    ) -> Written:
        """Store the chunks. If a second node joins meanwhile, also give it those that were stored with one copy."""
        write = partial(self.objects.write, stream, cipher, size_bytes=size_bytes, min_copies=bucket.min_copies)
        if (redundancy := self.indexes.redundancy) is None:
            return await write()
        needed = redundancy.copies_needed()
        try:
            written = await write()
            if redundancy.copies_needed() > needed:
                await self.objects.replicate(written.content, cipher, min_copies=bucket.min_copies)
        except UnavailableError as error:
            raise redundancy.explain(error) from None
        return written

    async def has_inline_room(self, bucket_name: str) -> bool:
        """Return whether small objects may be stored inline in this bucket's index."""
        if (bucket := self._if_known(bucket_name)) is None or not self.keyring.has_all(bucket):
            await self.refresh(bucket_name)
        with self.index(bucket_name) as index:
            return index.weight < INLINE_WEIGHT_MAX

    async def _put_inline(self, bucket_name: str, key: str, plaintext: bytes, upload: Upload, change_s: float) -> Put:
        """Commit an inline object in one entry. Its conditions and the quota are checked when that is applied."""
        bucket = self.bucket(bucket_name)
        bucket_key = await self.keyring.for_encryption(bucket, wait_s=change_s)
        written = encrypt_inline(plaintext, bucket_key.cipher())
        return await self._put_written(
            bucket, key, written, bucket_key, upload, began=self._boottime(), change_s=change_s
        )

    async def _put_written(
        self,
        bucket: BucketFacts,
        key: str,
        written: Written,
        bucket_key: BucketKey,
        upload: Upload,
        *,
        began: float,
        change_s: float,
    ) -> Put:
        """Commit an object whose data is durable or inline to the index."""
        fields = upload.all_fields()

        def make_change(content: Content) -> PutObject:
            metadata = upload.content_type, fields, content, upload.if_match, upload.if_none_match
            return PutObject(
                bucket.name, bucket.bucket_id, key, written.etag, *metadata, upload.moved_from, upload.moved_etag
            )

        content, done = await self._commit(
            bucket, written.content, bucket_key, make_change, began=began, change_s=change_s
        )
        stored = StoredObject(key, written.etag, upload.content_type, fields, content, 0)
        return self.as_indexed(bucket, stored), self.version_id(bucket.name, done)

    def version_id(self, bucket_name: str, done: Committed) -> str:
        """Return the id of the version that a committed entry made, or "" if the bucket never kept versions."""
        bucket = self._if_known(bucket_name)
        if bucket is None or bucket.settings.versioning is Versioning.NEVER:
            return ""
        return version_name(next_version(bucket.settings, done.index))

    def as_indexed(self, bucket: BucketFacts, stored: StoredObject) -> StoredObject:
        """Return an object that was just committed, with its time if this node's index has it."""
        # The local index may lag, or another client may have changed the object again. Neither is a failure.
        now = self.known(bucket, stored.key)
        return now if now is not None and (now.content, now.fields) == (stored.content, stored.fields) else stored

    async def reencrypt(
        self, bucket_name: str, stored: StoredObject, number: int = 0, *, change_s: float, pause_factor: float = 0.0
    ) -> bool:
        """Re-encrypt an object with the newest key. Return False if it has that key already, or was replaced meanwhile.

        Args:
            number: The object's version number.
            pause_factor: The pause after each chunk, as a multiple of its duration.

        Raises:
            UnavailableError: A temporary failure; the object is unchanged.
        """
        bucket = self.bucket(bucket_name)
        began = self._boottime()
        bucket_key = await self.keyring.for_encryption(bucket, wait_s=change_s)
        if stored.content.generation == bucket_key.generation:
            return False
        old = self.keyring.for_decryption(bucket, stored.content.generation)

        def make_change(content: Content) -> Change:
            if bucket.settings.versioning is Versioning.NEVER and not is_old_copy(number):
                return ReencryptObject(bucket_name, bucket.bucket_id, stored.key, stored.content, content)
            return ReencryptVersion(bucket_name, bucket.bucket_id, stored.key, number, stored.content, content)

        try:
            with self._uploads.running():
                content = await self._rewritten(bucket, stored.content, old, bucket_key, began, pause_factor)
                await self._commit(bucket, content, bucket_key, make_change, began=began, change_s=change_s)
        except ConflictError, MissingError:
            return False
        return True

    async def _commit(
        self,
        bucket: BucketFacts,
        content: Content,
        bucket_key: BucketKey,
        make_change: Callable[[Content], Change],
        *,
        began: float,
        change_s: float,
    ) -> tuple[Content, Committed]:
        """Commit content that was written with this key to the index, and return the committed content.

        A node that was removed meanwhile knows the key. The bytes are then re-encrypted before anything references
        them.
        """
        content = Content(content.size_bytes, content.depth, content.refs, bucket_key.generation)
        while True:
            stored_at = await self._renew(bucket, content, bucket_key, began)
            change, deadline = make_change(content), trio.current_time() + change_s
            try:
                done = await self.indexes.change(
                    bucket.name, change, key_generation=bucket_key.generation, deadline=deadline
                )
            except ConflictError as error:
                if error.stable_code != OLD_KEY:
                    raise
            else:
                await self._renew(bucket, content, bucket_key, stored_at, is_committed=True)
                return content, done
            old, bucket_key = (
                bucket_key,
                await self.keyring.for_encryption(bucket, wait_s=change_s, after=bucket_key.generation),
            )
            content = await self._rewritten(bucket, content, old, bucket_key, began)

    async def _renew(
        self,
        bucket: BucketFacts,
        content: Content,
        bucket_key: BucketKey,
        stored_at: float,
        *,
        is_committed: bool = False,
    ) -> float:
        """Renew the chunks of a slow upload through a part-time node, and return when they were last stored.

        Collectors do not wait for such a node. Renewing before the commit keeps the old object if chunks are gone, and
        renewing after it covers a node that slept in between. Missing chunks come from this node's own copies.
        """
        if not self._uploads.may_be_collected(stored_at):
            return stored_at
        began = self._boottime()
        try:
            await self.objects.renew(content, bucket_key.cipher(), min_copies=bucket.min_copies)
        except UnavailableError as error:
            if not is_committed:
                raise
            what = "the object was written, but the always-on nodes may lack some of its chunks"
            raise OutcomeUnknown(what, why=str(error), hint="upload it again") from error
        return began

    async def _rewritten(
        self,
        bucket: BucketFacts,
        content: Content,
        old: BucketKey,
        new: BucketKey,
        began: float,
        pause_factor: float = 0.0,
    ) -> Content:
        rewrite = partial(self.objects.rewrite, pause_factor=pause_factor, min_copies=bucket.min_copies)
        written = await self._in_time(bucket, began, partial(rewrite, content, old.cipher(), new.cipher()))
        return replace(written.content, generation=new.generation)

    async def _in_time(self, bucket: BucketFacts, began: float, write: Callable[[], Awaitable[Written]]) -> Written:
        """Run `write`, failing it before garbage collection could mistake it for a failed upload."""
        with trio.move_on_after(max(0.0, UPLOAD_S_MAX - (self._boottime() - began))):
            try:
                written = await write()
            except StoreFullError as error:
                if error.has_one_copy and bucket.min_copies >= WRITE_QUORUM:
                    error.hint = advice_for_one_copy(bucket.name)
                raise error if self.indexes.redundancy is None else self.indexes.redundancy.explain(error) from None
            # A laptop may have slept meanwhile, while other nodes collected the unreferenced chunks.
            if self._boottime() - began <= UPLOAD_S_MAX:
                return written
        raise DeadlineError("the upload timed out", why=f"the limit is {UPLOAD_S_MAX / 3600:g} h")

    def find(self, bucket_name: str, key: str) -> StoredObject:
        """Return an object from this node's index. Raises MissingError if there is none."""
        with self.index(bucket_name) as index:
            stored = index.find(index.known_bucket(bucket_name), key)
        if stored is None:
            raise MissingError(f"no object {key!r} in {bucket_name}", code="object.missing")
        return stored

    def known(self, bucket: BucketFacts, key: str) -> StoredObject | None:
        """Return an object from this node's index, or None."""
        with self.index(bucket.name) as index:
            return index.find(bucket, key)

    async def read(
        self,
        bucket_name: str,
        stored: StoredObject,
        emit: Emit,
        *,
        first: int = 0,
        end: int | None = None,
    ) -> None:
        """Emit the bytes of an object that `find` returned. Raises as `Objects.read`."""
        cipher = self.keyring.for_decryption(self.bucket(bucket_name), stored.content.generation).cipher()

        def count_and_emit(data: Plain) -> Awaitable[None]:
            self.read_bytes += len(data)
            return emit(data)

        await self.objects.read(stored.content, cipher, count_and_emit, first=first, end=end)

    async def delete(self, bucket_name: str, key: str, if_match: tuple[str, ...] = (), *, deadline: float) -> str:
        """Delete an object and return the version id of its delete marker, or "" if the bucket keeps no versions.

        Raises MissingError if there is none, ConflictError if it is another one.
        """
        return self.version_id(
            bucket_name, await self.change(bucket_name, DeleteObject(bucket_name, key, if_match), deadline)
        )

    def page(self, bucket_name: str, *, prefix: str, delimiter: str, after: str, limit: int) -> Page:
        """List one page of a bucket's objects; see `IndexTables.list_page`."""
        if "\U0010ffff" in delimiter:
            raise UsageError("invalid delimiter", why="it cannot contain U+10FFFF")
        bucket, limit = self.bucket(bucket_name), min(limit, KEYS_MAX)
        with self.index(bucket_name) as index:
            return index.list_page(bucket, prefix=prefix, delimiter=delimiter, after=after, limit=limit)

    async def needed_chunks(self, *, is_fresh: bool = True, with_old_copies: bool = True) -> ReferencedChunks:
        """Return the names of all chunks that the indexes reference. Call it after a ledger read barrier.

        Args:
            is_fresh: False gives an estimate from this node's copies, which wakes no group. Delete nothing by it.

        Raises:
            FreecloudError: The copy of a group may be behind, or a list of chunks could not be read.
        """
        if is_fresh:
            await self.indexes.catch_up_groups(deadline=trio.current_time() + CATCH_UP_S)
        return await needed_by(
            self.buckets(or_removed=True), self.indexes.each(), self.chunks_of, with_old_copies=with_old_copies
        )

    async def chunks_allowing_one_copy(self) -> ReferencedChunks:
        """Estimate the chunks of the buckets that allow one copy. Raises if a list of chunks cannot be read."""
        buckets = [each for each in self.indexes.available_buckets() if each.min_copies < WRITE_QUORUM]
        found = ReferencedChunks(chunks_estimate(buckets), random.Random())
        for bucket in buckets:
            async for names in self._chunks_in(bucket, PAGE):
                for name in names:
                    found.add(name)
        return found

    async def list_chunks_allowing_one_copy(self, limit: int) -> AsyncGenerator[list[bytes]]:
        """Yield the names of the chunks of the buckets that allow one copy, up to `limit` at a time.

        The bucket's setting is read again, after a read barrier, before each list.

        Raises:
            FreecloudError: The bucket's group has no quorum, or a list of chunks could not be read.
        """
        for bucket in self.indexes.available_buckets():
            if bucket.min_copies >= WRITE_QUORUM:
                continue
            async with aclosing(self._chunks_in(bucket, limit)) as batches:
                async for names in batches:
                    if await self.indexes.refresh(bucket.name):
                        raise NoQuorumError("cannot read the settings of a bucket", why="its group has no quorum")
                    with self.indexes.of(bucket.name) as index:
                        now = index.bucket(bucket.name)
                    if now is None or now.bucket_id != bucket.bucket_id or now.min_copies >= WRITE_QUORUM:
                        break
                    yield names

    async def _chunks_in(self, bucket: BucketFacts, limit: int) -> AsyncGenerator[list[bytes]]:
        names: list[bytes] = []
        async with aclosing(pages_of(partial(self.indexes.of, bucket.name))) as pages:
            async for page in pages:
                for owner, version in page:
                    if owner.bucket_id == bucket.bucket_id and isinstance(version.record, StoredObject):
                        names += [name async for name in self.chunks_of(owner, version.record.content)]
                    while len(names) >= limit:
                        yield names[-limit:]
                        del names[-limit:]
        if names:
            yield names

    async def chunks_of(self, bucket: BucketFacts, content: Content) -> AsyncIterator[bytes]:
        """Yield the names of all chunks of one object, including its list chunks."""
        cipher = self.keyring.for_decryption(bucket, content.generation).cipher()
        async for ref in self.objects.refs_of(content, cipher):
            yield ref.name

    # --- agreement --------------------------------------------------------------------------------------------

    async def change(self, bucket_name: str, change: Change, deadline: float) -> Committed:
        """Commit a change to a bucket's index. Raises as `Ledger.propose`."""
        self._check_open(bucket_name)
        return await self.indexes.change(bucket_name, change, deadline=deadline)
