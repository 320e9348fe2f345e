"""Anonymous encrypted temporary files, and the limit on their disk space.

Each file has its own key, which is never stored. A block is encrypted with AES-GCM, with a write counter as the nonce.
The nonces stay in memory, so an altered, moved or replayed block is detected.
"""

from __future__ import annotations

import errno
import os
import shutil
import tempfile
import threading
from array import array
from pathlib import Path
from typing import Protocol
from weakref import WeakSet, finalize

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.limits import Limit

MIB = 1 << 20

BLOCK_BYTES = 4096
"""A page of SQLite."""

SEALED_BYTES = BLOCK_BYTES + 16
NONCE_BYTES = 12
EMPTY = bytes(BLOCK_BYTES)

SORT_BYTES = 64 * MIB
SORTS = 16
"""One sort takes no more than this part of the process's memory."""


@dataclass(frozen=True, slots=True)
class SpillLimits:
    """One process's limits on sort memory and on temporary disk space."""

    sort_bytes: int = SORT_BYTES  # of memory, for each sort or table of a statement
    bytes_max: int = 1024 * MIB  # of the disk, for all of them
    free_bytes_min: int = 0  # that are left there for the ledger


class Spilled(Protocol):
    """A temporary file that counts towards the limit on spill space."""

    room_bytes: int


class Spill:
    """Accounts for the disk space of the temporary files in one folder. Thread-safe."""

    def __init__(self, folder: Path, limits: SpillLimits) -> None:
        self.folder = folder
        self.limits = limits
        self._files: WeakSet[Spilled] = WeakSet()
        self._lock = threading.RLock()

    @property
    def used_bytes(self) -> int:
        with self._lock:
            return sum(file.room_bytes for file in self._files)

    def make_room(self, file: Spilled, size_bytes: int) -> None:
        """Let a file become so large; raises 53400 or 53100 if it may not."""
        more = -(-size_bytes // MIB) * MIB - file.room_bytes
        if shutil.disk_usage(self.folder).free - more < self.limits.free_bytes_min:
            raise _disk_full()
        with self._lock:
            if self.used_bytes + more > self.limits.bytes_max:
                what = f"temporary file size exceeds sql_spill_mib ({self.limits.bytes_max // MIB} MiB)"
                raise SqlError(
                    "53400", what, detail="All statements on this node share this limit.", hint=Limit.SPILL.hint
                )
            self._files.add(file)
            file.room_bytes += more


class SpillFile:
    """A random-access encrypted temporary file, for one thread at a time. Unwritten ranges read as zeros.

    Args:
        spill: Provides the folder and the space limit.
        memory_bytes: The size of the prefix that stays in memory. A file within it never touches the disk.

    Raises:
        SqlError: 53400 at the space limit, 53100 if the disk is full, 58030 on an I/O error, XX001 on corruption.
    """

    def __init__(self, spill: Spill, memory_bytes: int) -> None:
        self._spill = spill
        self._first_sealed = memory_bytes // BLOCK_BYTES
        self._plain: dict[int, bytes] = {}
        self._sealed: _EncryptedBlocks | None = None
        self.size_bytes = 0
        self.room_bytes = 0
        """That it was given of the disk."""

    def read(self, count: int, offset: int) -> bytes:
        first, skipped = divmod(offset, BLOCK_BYTES)
        if skipped + count <= BLOCK_BYTES:
            return self._block(first)[skipped : skipped + count]
        blocks = range(first, -(-(offset + count) // BLOCK_BYTES))
        return b"".join(map(self._block, blocks))[skipped : skipped + count]

    def write(self, payload: bytes, offset: int) -> None:
        number, skipped = divmod(offset, BLOCK_BYTES)
        done, count = 0, len(payload)
        while done < count:
            part = bytes(payload[done : done + BLOCK_BYTES - skipped])  # SQLite only lends its page
            done += len(part)
            if len(part) < BLOCK_BYTES:
                before = self._block(number)
                part = before[:skipped] + part + before[skipped + len(part) :]
            if number < self._first_sealed:
                self._plain[number] = part
            else:
                self._seal(number - self._first_sealed, part)
            number, skipped = number + 1, 0
        self.size_bytes = max(self.size_bytes, offset + count)

    def clear(self) -> None:
        """Be empty, and take nothing."""
        sealed, self._sealed = self._sealed, None
        self._plain, self.size_bytes, self.room_bytes = {}, 0, 0
        if sealed is not None:
            sealed.close()

    def _block(self, number: int) -> bytes:
        if number < self._first_sealed or self._sealed is None:
            return self._plain.get(number, EMPTY)
        try:
            return self._sealed.read(number - self._first_sealed)
        except OSError as error:
            raise SqlError("58030", f"could not read from temporary file: {error.strerror}") from error

    def _seal(self, number: int, block: bytes) -> None:
        try:
            if (end := (number + 1) * SEALED_BYTES) > self.room_bytes:
                self._spill.make_room(self, end)
            if self._sealed is None:
                self._sealed = _EncryptedBlocks(self._spill.folder)
            self._sealed.write(number, block)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise _disk_full() from error
            raise SqlError("58030", f"could not write to temporary file: {error.strerror}") from error


class _EncryptedBlocks:
    """The encrypted on-disk part of a spill file. It is deleted on close, garbage collection or process exit."""

    def __init__(self, folder: Path) -> None:
        from cryptography.exceptions import InvalidTag  # some MiB, which most processes never need
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._cipher, self._invalid = AESGCM(AESGCM.generate_key(256)), InvalidTag
        self._writes = 0
        self._nonces = array("Q")  # by block; 0: never written
        file = tempfile.TemporaryFile(dir=folder, buffering=0)  # noqa: SIM115 (it lives as long as this does)
        self._descriptor = file.fileno()
        self.close = finalize(self, file.close)

    def write(self, number: int, block: bytes) -> None:
        self._writes += 1
        sealed = self._cipher.encrypt(self._writes.to_bytes(NONCE_BYTES), block, None)
        if os.pwrite(self._descriptor, sealed, number * SEALED_BYTES) < SEALED_BYTES:
            raise _disk_full()
        if number >= len(self._nonces):
            self._nonces.extend([0] * (number + 1 - len(self._nonces)))
        self._nonces[number] = self._writes

    def read(self, number: int) -> bytes:
        if number >= len(self._nonces) or not self._nonces[number]:
            return EMPTY
        sealed = os.pread(self._descriptor, SEALED_BYTES, number * SEALED_BYTES)
        try:
            return self._cipher.decrypt(self._nonces[number].to_bytes(NONCE_BYTES), sealed, None)
        except self._invalid as error:
            raise SqlError("XX001", "a temporary file is corrupt") from error


def _disk_full() -> SqlError:
    return SqlError("53100", "could not write to temporary file: No space left on device", hint=Limit.DISK.hint)
