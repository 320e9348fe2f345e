"""The committed content of files: the data files, together with their checksums and change positions in meta.db."""

from __future__ import annotations

from mesh.errors import DamagedError
from scheduler.volumes.store import checksums, tables
from scheduler.volumes.store.checksums import BLOCK_BYTES, BLOCKS, CHUNK_BYTES
from scheduler.volumes.store.data_files import DataFiles, path_of
from scheduler.volumes.store.meta import Meta

CHANGED_CHUNKS_MAX = 128
"""The checksums of this many chunks wait in memory, so that many writes to a chunk change its row once."""
DAMAGED_CHUNKS_MAX = 1024


class Content:
    def __init__(self, files: DataFiles, meta: Meta) -> None:
        self.files = files
        self.meta = meta
        self.position = 0
        """Of the frame that is being applied, or was applied last."""
        self.is_exact = True
        """False while that frame is applied to files that may be ahead of their checksums."""
        self.damaged: set[tuple[int, int]] = set()
        """Inodes and numbers of chunks that were found damaged. Further ones are listed after these are repaired."""
        self._changed: dict[tuple[int, int], list[int]] = {}  # the checksums that are not in meta.db yet
        self._highest_saved_inode: int = meta.query("SELECT max(inode) FROM chunks")[0][0] or 0

    def read(self, inode: int, offset: int, size: int) -> bytes:
        """Return up to `size` bytes; the rest are zeros.

        Raises:
            DamagedError: A block does not match its checksum.
        """
        skipped = offset % BLOCK_BYTES
        first, end = offset // BLOCK_BYTES, -(-(offset + size) // BLOCK_BYTES)
        data = self.files.read(inode, offset - skipped, (end - first) * BLOCK_BYTES) or b""
        found = checksums.of_blocks(data, end - first)
        expected = []
        for chunk in range(first // BLOCKS, -(-end // BLOCKS)):
            expected += self._changed.get((inode, chunk)) or self._saved_sums(inode, chunk)
        del expected[: first % BLOCKS], expected[len(found) :]
        if found != expected:
            wrong = [first + index for index, each in enumerate(found) if each != expected[index]]
            for block in wrong:
                self.note_damage(inode, block // BLOCKS)
            raise self._damage(inode, wrong[0])
        return data[skipped : skipped + size]

    def check_block(self, inode: int, number: int) -> None:
        """Raise DamagedError as a read of this block would, in half its time."""
        chunk, block = divmod(number, BLOCKS)
        sums = self._changed.get((inode, chunk)) or self._saved_sums(inode, chunk)
        if self._block_and_error(inode, chunk, block, sums[block])[1]:
            raise self._damage(inode, number)

    def _damage(self, inode: int, block: int) -> DamagedError:
        why = f"the block at byte {block * BLOCK_BYTES} is missing or has a wrong checksum"
        return DamagedError(f"cannot read {path_of(self.files.folder, inode)}", why=why)

    def write(self, inode: int, offset: int, data: bytes) -> None:
        if not data:
            return
        view, done = memoryview(data), 0
        while done < len(data):
            chunk, within = divmod(offset + done, CHUNK_BYTES)
            self._sum_write(inode, chunk, within, view[done : done + CHUNK_BYTES - within])
            done += CHUNK_BYTES - within
        self.files.write(inode, offset, data)
        if len(self._changed) >= CHANGED_CHUNKS_MAX:
            self.save_checksums()

    def _sum_write(self, inode: int, chunk: int, offset: int, data: memoryview) -> None:
        """Update a chunk's checksums for data that is about to be written at an offset in it."""
        is_hole = self.is_exact and inode > self._highest_saved_inode and (inode, chunk) not in self._changed
        if offset == 0 and (is_hole or len(data) == CHUNK_BYTES):
            self._changed[inode, chunk] = checksums.of_blocks(data, BLOCKS)
            return
        sums = self._changing_sums(inode, chunk)
        block, within = divmod(offset, BLOCK_BYTES)
        while data:
            piece, data = data[: BLOCK_BYTES - within], data[BLOCK_BYTES - within :]
            if len(piece) == BLOCK_BYTES:
                sums[block] = checksums.of_block(piece)
            else:
                old, error = self._block_and_error(inode, chunk, block, sums[block])
                new = b"".join((old[:within].ljust(within, b"\0"), piece, old[within + len(piece) :]))
                sums[block] = checksums.of_block(new) ^ error
            block, within = block + 1, 0

    def _block_and_error(self, inode: int, chunk: int, block: int, recorded: int) -> tuple[bytes, int]:
        """Return a block of which a part will change, and the bits in which its checksum differs from the record.

        The new checksum must differ in the same bits. A CRC is linear, so it is then that of the undamaged block, which
        a repair can find. If the change itself replaces damaged bytes, no block matches, and the damage stays known.
        """
        data = self.files.read(inode, chunk * CHUNK_BYTES + block * BLOCK_BYTES, BLOCK_BYTES) or b""
        error = checksums.of_block(data) ^ recorded if self.is_exact else 0
        if error:
            self.note_damage(inode, chunk)
        return data, error

    def set_length(self, inode: int, length: int) -> None:
        chunk, offset = divmod(length, CHUNK_BYTES)
        self._forget_from(inode, chunk + 1 if offset else chunk)
        self.meta.put(tables.TRUNCATIONS, (inode, self.position))
        if offset and ((inode, chunk) in self._changed or self.sums(inode, chunk) is not None):
            sums = self._changing_sums(inode, chunk)
            block, within = divmod(offset, BLOCK_BYTES)
            if within:
                old, error = self._block_and_error(inode, chunk, block, sums[block])
                sums[block] = checksums.of_block(old[:within]) ^ error
                block += 1
            sums[block:] = [0] * (BLOCKS - block)
        self.files.shorten(inode, length)
        if len(self._changed) >= CHANGED_CHUNKS_MAX:
            self.save_checksums()

    def drop(self, inode: int) -> None:
        self.files.remove(inode)
        self._forget_from(inode, 0)
        self.meta.query("DELETE FROM truncations WHERE inode = ?", (inode,))

    def _forget_from(self, inode: int, first_chunk: int) -> None:
        self.meta.query("DELETE FROM chunks WHERE inode = ? AND chunk >= ?", (inode, first_chunk))
        for key in [key for key in self._changed if key[0] == inode and key[1] >= first_chunk]:
            del self._changed[key]
        if self.damaged:
            self.damaged -= {key for key in self.damaged if key[0] == inode and key[1] >= first_chunk}

    def _changing_sums(self, inode: int, chunk: int) -> list[int]:
        sums = self._changed.get((inode, chunk))
        if sums is None:
            sums = self._changed[inode, chunk] = self._saved_sums(inode, chunk)
        return sums

    def _saved_sums(self, inode: int, chunk: int) -> list[int]:
        return checksums.unpack(self.sums(inode, chunk) or b"")

    def save_checksums(self) -> None:
        """Put the checksums of the changed chunks into meta.db."""
        if self._changed:
            rows = [(*key, checksums.pack(sums), self.position) for key, sums in self._changed.items()]
            self.meta.put_rows(tables.CHUNKS, tuple(map(tables.with_checksum, rows)))
            self._highest_saved_inode = max(self._highest_saved_inode, max(self._changed)[0])
            self._changed.clear()

    def sums(self, inode: int, chunk: int) -> bytes | None:
        """Return a chunk's saved checksums, or None if it is a hole."""
        row = self.meta.checked_row("SELECT * FROM chunks WHERE inode = ? AND chunk = ?", (inode, chunk))
        return None if row is None else row[2]

    def read_chunk(self, inode: int, chunk: int) -> bytes:
        """Return a chunk as it is on disk, unchecked."""
        return self.files.read(inode, chunk * CHUNK_BYTES, CHUNK_BYTES) or b""

    def check_chunk(self, inode: int, chunk: int, sums: bytes, data: bytes) -> bool:
        """Return whether a chunk's data matches its checksums, and keep `damaged` up to date."""
        if checksums.of_chunk(data) == sums:
            self.damaged.discard((inode, chunk))
            return True
        self.note_damage(inode, chunk)
        return False

    def note_damage(self, inode: int, chunk: int) -> None:
        if len(self.damaged) < DAMAGED_CHUNKS_MAX:
            self.damaged.add((inode, chunk))

    def repair(self, inode: int, chunk: int, data: bytes) -> bool:
        """Replace damaged blocks with those of another member's chunk, and return whether the chunk is whole now.

        A block is taken only if it matches this store's checksum, so the other member may be at any position.
        """
        self.save_checksums()
        sums = self.sums(inode, chunk) or b""
        self.replace_chunk(inode, chunk, checksums.best_blocks(sums, self.read_chunk(inode, chunk), data))
        return self.check_chunk(inode, chunk, sums, self.read_chunk(inode, chunk))

    def replace_chunk(self, inode: int, chunk: int, data: bytes) -> None:
        """Make a chunk read as `data` followed by zeros, without recording a change. Equal blocks are not written."""
        self.files.mark_unsynced(inode)  # an earlier process may have written them without a sync
        present = self.read_chunk(inode, chunk)
        if present == data:
            return
        data = data.ljust(len(present), b"\0")
        present = present.ljust(len(data), b"\0")
        run_start = None
        for start in range(0, len(data) + BLOCK_BYTES, BLOCK_BYTES):
            differs = data[start : start + BLOCK_BYTES] != present[start : start + BLOCK_BYTES]
            if differs and run_start is None:
                run_start = start
            elif not differs and run_start is not None:
                self.files.write(inode, chunk * CHUNK_BYTES + run_start, data[run_start:start])
                run_start = None
