"""Catch-up: a copy of meta.db and of the chunks that changed since a position, made while the store is in use.

meta.db is copied as of its last commit, the *base*. Chunks are copied as they are, so some are ahead of the base, like
after a crash. The receiver is complete once it has the frames from the base to the sender's last one at the end.
An interrupted copy leaves only such changes behind, so it can be repeated from the same position. The sender first asks
for the digests of the receiver's chunks, and leaves out those that equal its own.
"""

from __future__ import annotations

from _blake2 import blake2b  # hashlib would load OpenSSL
from collections import deque
from collections.abc import Iterator
from typing import Any
from zlib import crc32

import msgpack

from mesh.errors import ProtocolError, UpgradeNeeded
from mesh.loop.linux_calls import sync_file_system
from scheduler.volumes.store import checksums, tables
from scheduler.volumes.store.checksums import BLOCK_BYTES, CHUNK_BYTES
from scheduler.volumes.store.data_files import SHARDS, inodes_in
from scheduler.volumes.store.failures import failure
from scheduler.volumes.store.frames import FrameId
from scheduler.volumes.store.log_file import VERSION, WHOLE
from scheduler.volumes.store.meta import Meta
from scheduler.volumes.store.store import META, NEW_META, Store
from scheduler.volumes.store.tables import Row

MESSAGE_BYTES_MAX = 2 << 20
_SHARDS_PER_MESSAGE = 2
_CHUNKS_PER_MESSAGE = 256
_QUESTIONS_MAX = 16
"""Each covers about 1 MiB, and this many may be unanswered."""
_DIGEST_BYTES = 16
_BEGIN, _ROWS, _PRUNE, _QUESTION, _CHUNKS, _END = range(6)

type _Key = tuple[int, int]
"""An inode, and the number of one of its chunks."""


def _digest(chunk: bytes) -> bytes:
    """Return a digest that no app can make collide, unlike a CRC. Trailing zeros do not count, as in a data file."""
    content = chunk.rstrip(b"\0")
    return blake2b(content, digest_size=_DIGEST_BYTES).digest() if content else b""


class CopySender:
    """Produces the messages of one copy. Between two messages, the store may change in any way.

    The caller has checked that the receiver's frames up to `since` are in this store's history.
    """

    def __init__(self, store: Store, since: int) -> None:
        assert store.is_complete
        self._store = store
        self._since = since if since > 0 else WHOLE
        self._snapshot = Meta(store.path / META)  # its open transaction keeps seeing the last commit
        self.base = self._snapshot.last_applied
        """The frame after which the receiver continues."""
        self._messages = self._all_messages()
        self._unanswered: deque[list[_Key]] = deque()
        self._answered: deque[list[tuple[_Key, bytes]]] = deque()
        self._has_asked_all = False

    def close(self) -> None:
        self._snapshot.close()

    @property
    def is_waiting(self) -> bool:
        """Whether the next message needs an answer first."""
        if self._answered or not self._unanswered:
            return False
        return self._has_asked_all or len(self._unanswered) == _QUESTIONS_MAX

    def take_answer(self, answer: bytes) -> None:
        """Take the next answer that `CopyReceiver.receive` has returned.

        Raises:
            ProtocolError: It is malformed, or no question is open.
        """
        try:
            digests = msgpack.unpackb(answer)
            self._answered.append(list(zip(self._unanswered.popleft(), digests, strict=True)))
        except (ValueError, TypeError, IndexError) as error:
            raise ProtocolError(f"cannot copy {self._store.path}", why=f"an answer does not fit: {error!r}") from error

    def next_message(self) -> bytes | None:
        """Return the next message, or None after the last one. The sender must not be waiting.

        Raises:
            DamagedError: meta.db is damaged. A damaged chunk is sent as such, and listed by both stores.
        """
        message = next(self._messages, None)
        if message is None:
            return None
        body: bytes = msgpack.packb(message)
        return crc32(body).to_bytes(4) + body

    def _all_messages(self) -> Iterator[Row]:
        yield _BEGIN, VERSION, self._store.log.state.group, self._since, *self.base
        for table in tables.TABLES.values():
            after: Row = ()
            while rows := self._snapshot.rows(table, after, table.rows_per_step):
                yield _ROWS, table.name, [self._snapshot.check(row) for row in rows]
                after = rows[-1][: len(table.key)]
        self._snapshot.close()
        for shard in range(0, SHARDS, _SHARDS_PER_MESSAGE):
            yield _PRUNE, shard
        after = ()
        while self._answered or self._unanswered or not self._has_asked_all:
            assert not self.is_waiting
            self._store.content.save_checksums()
            if self._answered:
                yield _CHUNKS, self._store.is_exact, self._differing_chunks(self._answered.popleft())
            else:
                keys, after = self._changed_keys(after)
                self._has_asked_all = not after
                if keys:
                    self._unanswered.append(keys)
                yield _QUESTION, keys  # also an empty one, so that each step is short
        yield _END, self._store.content_end

    def _changed_keys(self, after: Row) -> tuple[list[_Key], Row]:
        """Return some changed chunks, and the last key examined. That is empty at the end of the table."""
        meta = self._store.meta
        rows = meta.rows(tables.CHUNKS, after, tables.CHUNKS.rows_per_step)
        keys, size = [], 0
        for inode, chunk, sums, position, _ in map(meta.check, rows):
            if position > self._since:
                keys.append((inode, chunk))
                size += checksums.block_count(sums) * BLOCK_BYTES
                if size >= tables.STEP_BYTES or len(keys) == _CHUNKS_PER_MESSAGE:
                    return keys, (inode, chunk)
        return keys, rows[-1][:2] if rows else ()

    def _differing_chunks(self, digests: list[tuple[_Key, bytes]]) -> list[Row]:
        """Return the chunks that have another digest here, each with its checksums if they do not match."""
        content = self._store.content
        chunks: list[Row] = []
        size = 0
        for index, (key, digest) in enumerate(digests):
            if size >= tables.STEP_BYTES:  # they have grown since the question
                self._answered.appendleft(digests[index:])
                break
            sums = content.sums(*key)
            if sums is None:  # a frame after the base discards it
                continue
            data = content.read_chunk(*key)
            size += len(data)
            if checksums.of_chunk(data) != sums:
                if self._store.is_exact:  # otherwise it may be ahead of its checksums
                    content.note_damage(*key)
                chunks.append((*key, data, sums))
            elif not digest or digest != _digest(data):
                chunks.append((*key, data, None))
        return chunks


class CopyReceiver:
    """Takes the messages of one copy. From the first one on, the store is incomplete and refuses frames.

    No checkpoint of the store may be in progress.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._meta: Meta | None = None
        self._base = store.checkpoint_id
        self._since = store.copy_since
        self._end = 0
        self.is_received = False
        self._is_flushed = False

    def close(self) -> None:
        """Give up an unfinished copy. The store then needs another one."""
        if self._meta is not None:
            self._meta.close()
            self._meta = None
            (self._store.path / NEW_META).unlink(missing_ok=True)

    def receive(self, message: bytes) -> bytes | None:
        """Write one message to the store, and return the answer for the sender if it asks for digests.

        Raises:
            ProtocolError: It is damaged or out of order, or the copy was made for another store.
        """
        body = memoryview(message)[4:]
        if len(message) > MESSAGE_BYTES_MAX or message[:4] != crc32(body).to_bytes(4):
            raise self._invalid("a message is too large, or has a wrong checksum")
        try:
            return self._handle(*msgpack.unpackb(body, use_list=False))
        except (ValueError, TypeError, KeyError) as error:
            raise self._invalid(f"a message is malformed: {error!r}") from error
        except OSError as error:
            raise failure(f"cannot copy to {self._store.path}", error) from error

    def _invalid(self, why: str) -> ProtocolError:
        return ProtocolError(f"cannot copy to {self._store.path}", why=why)

    def _handle(self, kind: int, *fields: Any) -> bytes | None:
        if self.is_received or (kind == _BEGIN) != (self._meta is None):
            raise self._invalid("a message is out of order")
        if self._meta is None:
            self._begin(*fields)
        elif kind == _ROWS:
            self._meta.put_rows(tables.TABLES[fields[0]], fields[1])
        elif kind == _PRUNE:
            for shard in range(fields[0], fields[0] + _SHARDS_PER_MESSAGE):
                for inode in inodes_in(self._store.content.files.folder, shard):
                    self._prune(self._meta, inode)
        elif kind == _QUESTION:
            digests = [_digest(self._store.content.read_chunk(*key)) for key in fields[0]]
            return msgpack.packb(digests) if digests else None
        elif kind == _CHUNKS:
            is_exact, chunks = fields
            for inode, chunk, data, sums in chunks:
                self._write_chunk(inode, chunk, data, sums, is_exact=is_exact)
        elif kind == _END:
            self._meta.query("COMMIT")
            self._meta.close()
            (self._end,) = fields
            self.is_received = True
        else:
            raise self._invalid(f"a message has the unknown kind {kind}")
        return None

    def _begin(self, version: int, group: str, since: int, epoch: int, position: int) -> None:
        store = self._store
        if version != VERSION:
            why = f"the copy has version {version}, and this program reads version {VERSION}"
            raise UpgradeNeeded(f"cannot copy to {store.path}", why=why)
        if group != store.log.state.group:
            raise self._invalid(f"the copy is of group {group}, not {store.log.state.group}")
        if since > store.copy_since:
            raise self._invalid(f"the copy has the changes since {since}, not since {store.copy_since}")
        self._base, self._since = FrameId(epoch, position), since
        store.log.save(store.log.state._replace(copy_since=since))
        (store.path / NEW_META).unlink(missing_ok=True)
        self._meta = Meta(store.path / NEW_META, is_new=True)

    def _prune(self, meta: Meta, inode: int) -> None:
        """Delete a data file if it has no content at the base, or clear what truncations have discarded."""
        files = self._store.content.files
        ((last_chunk,),) = meta.query("SELECT max(chunk) FROM chunks WHERE inode = ?", (inode,))
        if last_chunk is None:
            files.remove(inode)
            return
        truncated = "SELECT 1 FROM truncations WHERE inode = ? AND position > ?"
        if self._since != WHOLE and not meta.query(truncated, (inode, self._since)):
            return
        files.shorten(inode, (last_chunk + 1) * CHUNK_BYTES)
        offset = files.next_data(inode, 0)
        while offset is not None:
            chunk = offset // CHUNK_BYTES
            if not meta.query("SELECT 1 FROM chunks WHERE inode = ? AND chunk = ?", (inode, chunk)):
                files.clear_chunk(inode, chunk)
            offset = files.next_data(inode, (chunk + 1) * CHUNK_BYTES)

    def _write_chunk(
        self, inode: int, chunk: int, data: bytes, unmatched_sums: bytes | None, *, is_exact: bool
    ) -> None:
        content = self._store.content
        if len(data) > CHUNK_BYTES:
            raise self._invalid(f"a chunk has {len(data)} bytes, and the limit is {CHUNK_BYTES}")
        content.damaged.discard((inode, chunk))
        if unmatched_sums is not None:  # this store may have the only good copy of a block
            data = checksums.best_blocks(unmatched_sums, data, content.read_chunk(inode, chunk))
            if is_exact:
                content.check_chunk(inode, chunk, unmatched_sums, data)
        content.replace_chunk(inode, chunk, data)

    def flush(self) -> None:
        """Wait until the received copy is durable. It may run in a thread."""
        assert self.is_received
        try:
            sync_file_system(self._store.path)
        except OSError as error:
            raise failure(f"cannot flush {self._store.path}", error) from error
        self._is_flushed = True

    def finish(self) -> None:
        """Switch to the flushed copy. The store then expects the frames after the sender's `base`."""
        assert self._is_flushed
        self._meta = None
        self._store.install_copy(self._base, self._end)
