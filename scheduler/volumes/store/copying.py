"""Catch-up: a copy of meta.db and of the chunks that changed since a position, made while the store is in use.

meta.db is copied as of its last commit, the *base*. Chunks are copied as they are, so some are ahead of the base, like
after a crash. The receiver is complete once it has the frames from the base to the sender's last one at the end.
An interrupted copy leaves only such changes behind, so it can be repeated from the same position.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from zlib import crc32

import msgpack

from mesh.errors import ProtocolError, UpgradeNeeded
from mesh.loop.linux_calls import sync_file_system
from scheduler.volumes.store import checksums, tables
from scheduler.volumes.store.checksums import CHUNK_BYTES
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
_BEGIN, _ROWS, _PRUNE, _CHUNKS, _END = range(5)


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

    def close(self) -> None:
        self._snapshot.close()

    def next_message(self) -> bytes | None:
        """Return the next message, or None after the last one.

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
        while True:
            chunks, last_key = self._changed_chunks(after)
            if last_key is None:
                break
            yield _CHUNKS, self._store.is_exact, chunks
            after = last_key
        yield _END, self._store.content_end

    def _changed_chunks(self, after: Row) -> tuple[list[Row], Row | None]:
        """Return some changed chunks, each with its checksums if they do not match, and the last key examined."""
        content = self._store.content
        content.save_checksums()
        chunks: list[Row] = []
        last_key, size = None, 0
        for row in content.meta.rows(tables.CHUNKS, after, tables.CHUNKS.rows_per_step):
            inode, chunk, sums, position, _ = content.meta.check(row)
            last_key = (inode, chunk)
            if position > self._since:
                data = content.read_chunk(inode, chunk)
                matches = checksums.of_chunk(data) == sums
                if not matches and self._store.is_exact:  # otherwise it may be ahead of its checksums
                    content.note_damage(inode, chunk)
                chunks.append((inode, chunk, data, None if matches else sums))
                size += len(data)
                if size >= tables.STEP_BYTES or len(chunks) == _CHUNKS_PER_MESSAGE:
                    break
        return chunks, last_key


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

    def receive(self, message: bytes) -> None:
        """Write one message to the store.

        Raises:
            ProtocolError: It is damaged or out of order, or the copy was made for another store.
        """
        body = memoryview(message)[4:]
        if len(message) > MESSAGE_BYTES_MAX or message[:4] != crc32(body).to_bytes(4):
            raise self._invalid("a message is too large, or has a wrong checksum")
        try:
            self._handle(*msgpack.unpackb(body, use_list=False))
        except (ValueError, TypeError, KeyError) as error:
            raise self._invalid(f"a message is malformed: {error!r}") from error
        except OSError as error:
            raise failure(f"cannot copy to {self._store.path}", error) from error

    def _invalid(self, why: str) -> ProtocolError:
        return ProtocolError(f"cannot copy to {self._store.path}", why=why)

    def _handle(self, kind: int, *fields: Any) -> None:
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
