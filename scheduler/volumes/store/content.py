"""The committed content of files: the data files, together with their checksums and change positions in meta.db."""

from __future__ import annotations

from mesh.errors import DamagedError
from scheduler.volumes.store import checksums, tables
from scheduler.volumes.store.checksums import ALL_BLOCKS, BLOCK_BYTES, BLOCKS, CHUNK_BYTES
from scheduler.volumes.store.data_files import DataFiles, path_of
from scheduler.volumes.store.meta import Meta

DIRTY_CHUNKS_MAX = 128
"""Checksums are updated once this many chunks have changed, while their pages and descriptors are still cached."""
DAMAGED_CHUNKS_MAX = 1024


class Content:
    def __init__(self, files: DataFiles, meta: Meta) -> None:
        self.files = files
        self.meta = meta
        self.position = 0
        """Of the frame that is being applied, or was applied last."""
        self.damaged: set[tuple[int, int]] = set()
        """Inodes and numbers of chunks that were found damaged. Further ones are listed after these are repaired."""
        self._dirty: dict[tuple[int, int], int] = {}  # a bit for each block whose checksum is out of date

    def read(self, inode: int, offset: int, size: int) -> bytes:
        """Return up to `size` bytes; the rest are zeros.

        Raises:
            DamagedError: The data file is lost or cut short.
        """
        data = self.files.read(inode, offset, size) or b""
        if len(data) < size:
            self._check_end(inode, offset + len(data))
        return data

    def _check_end(self, inode: int, end: int) -> None:
        """Raise DamagedError if a file that ends here or earlier should have data in a later block."""
        chunk, block = divmod(-(-end // BLOCK_BYTES), BLOCKS)
        statement = "SELECT chunk, sums FROM chunks WHERE inode = ? AND chunk >= ? LIMIT 2"
        for number, sums in self.meta.query(statement, (inode, chunk)):
            is_expected = len(sums) > (4 * block if number == chunk else 0)
            if is_expected and (inode, number) not in self._dirty:
                self.note_damage(inode, number)
                raise DamagedError(f"cannot read {path_of(self.files.folder, inode)}", why="it is missing or cut short")

    def write(self, inode: int, offset: int, data: bytes) -> None:
        if not data:
            return
        self.files.write(inode, offset, data)
        chunk, first = divmod(offset // BLOCK_BYTES, BLOCKS)
        end = (offset + len(data) - 1) // BLOCK_BYTES + 1 - chunk * BLOCKS
        blocks = (1 << end) - (1 << first)
        while blocks:
            self._dirty[inode, chunk] = self._dirty.get((inode, chunk), 0) | blocks & ALL_BLOCKS
            blocks >>= BLOCKS
            chunk += 1
        if len(self._dirty) >= DIRTY_CHUNKS_MAX:
            self.update_checksums()

    def set_length(self, inode: int, length: int) -> None:
        self.files.shorten(inode, length)
        chunk, within = divmod(length, CHUNK_BYTES)
        self._forget_from(inode, chunk + 1 if within else chunk)
        self.meta.put(tables.TRUNCATIONS, (inode, self.position))
        if within and ((inode, chunk) in self._dirty or self.sums(inode, chunk) is not None):
            blocks = (1 << BLOCKS) - (1 << within // BLOCK_BYTES)
            self._dirty[inode, chunk] = self._dirty.get((inode, chunk), 0) | blocks
        if len(self._dirty) >= DIRTY_CHUNKS_MAX:
            self.update_checksums()

    def drop(self, inode: int) -> None:
        self.files.remove(inode)
        self._forget_from(inode, 0)
        self.meta.query("DELETE FROM truncations WHERE inode = ?", (inode,))

    def _forget_from(self, inode: int, first_chunk: int) -> None:
        self.meta.query("DELETE FROM chunks WHERE inode = ? AND chunk >= ?", (inode, first_chunk))
        for key in [key for key in self._dirty if key[0] == inode and key[1] >= first_chunk]:
            del self._dirty[key]
        if self.damaged:
            self.damaged -= {key for key in self.damaged if key[0] == inode and key[1] >= first_chunk}

    def update_checksums(self) -> None:
        """Read the changed blocks back, and record their checksums. Other blocks keep theirs, damaged or not."""
        rows = []
        for (inode, chunk), blocks in self._dirty.items():
            first = (blocks & -blocks).bit_length() - 1
            size = (blocks.bit_length() - first) * BLOCK_BYTES
            data = memoryview(self.files.read(inode, chunk * CHUNK_BYTES + first * BLOCK_BYTES, size) or b"")
            sums = checksums.unpack(b"" if blocks == ALL_BLOCKS else self.sums(inode, chunk) or b"")
            for start in range(0, size, BLOCK_BYTES):
                number = first + start // BLOCK_BYTES
                if blocks >> number & 1:
                    sums[number] = checksums.of_block(data[start : start + BLOCK_BYTES])
            rows.append(tables.with_checksum((inode, chunk, checksums.pack(sums), self.position)))
        if rows:
            self.meta.put_rows(tables.CHUNKS, tuple(rows))
            self._dirty.clear()

    def sums(self, inode: int, chunk: int) -> bytes | None:
        """Return a chunk's recorded checksums, or None if it is a hole."""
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
        self.update_checksums()
        sums = self.sums(inode, chunk)
        if sums is None:
            self.damaged.discard((inode, chunk))
            return True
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
