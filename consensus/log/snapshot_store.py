"""Stores the snapshots of the Raft groups' state machines as encrypted files.

    snapshots/0000-000000000000270f-0000000000000003.snapshot    group, index, term

    magic 8 | format 2 | 0 2 | group 4 | index 8 | term 8 | payload length 8 | configuration length 4 | salt 16 | crc 4
    configuration (encrypted), then the payload in encrypted chunks of 1 MiB

Each file has its own key, derived from the master key and a random salt. A chunk's nonce is its number. The number and
the header, which includes the total length, are authenticated, so chunks cannot be dropped, swapped or moved to another
file.

A snapshot is created atomically: temporary file, fsync, rename, fsync of the directory. One that fails to decrypt is
reported as damaged, and never causes the log to be truncated.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from collections.abc import Callable, Iterator

from nacl.exceptions import CryptoError

from consensus.log.disk import Disk, NoSpace
from consensus.raft.messages import RAFT, Configuration, SnapshotMeta
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError, UpgradeNeeded
from mesh.levels import GATE
from mesh.security.aes import LightGcm

SUFFIX = ".snapshot"
TEMPORARY = ".new"
CHUNK_BYTES = 1024 * 1024
PAYLOAD_BYTES_MAX = 1024 * 1024 * 1024
"""Size limit of a snapshot. The cluster state may not grow beyond this, so a larger length means corruption."""

KEPT = 2
"""Snapshots kept per group. If the newest is corrupt, the previous one plus the log may still restore the state."""

_MAGIC = b"fcsnap01"
_FORMAT = 1
_HEADER = struct.Struct("<8sHHIQQQI16s")
_CRC = struct.Struct("<I")
_TAG_BYTES = 16


@dataclass(frozen=True, slots=True)
class SnapshotName:
    """Identifies a snapshot file by group, last index and term."""

    group: int
    index: int
    term: int

    def file(self) -> str:
        return f"{self.group:04x}-{self.index:016x}-{self.term:016x}{SUFFIX}"


class SnapshotStore:
    """The encrypted snapshot files of all Raft groups, in one directory.

    Args:
        disk: A directory that contains only snapshots.
        key: 32 bytes, the node's key for data at rest.
        random_bytes: The source of salts.
    """

    def __init__(self, disk: Disk, key: bytes, *, random_bytes: Callable[[int], bytes]) -> None:
        self._disk = disk
        self._key = key
        self._random_bytes = random_bytes
        for name in disk.list():
            if name.endswith(TEMPORARY):
                disk.remove(name)
        disk.sync_folder()  # a save may have crashed between its rename and the directory sync

    def names(self, group: int) -> tuple[SnapshotName, ...]:
        """Return the names of the group's snapshots, newest first."""
        found = [name for text in self._disk.list() if (name := _parsed(text)) is not None and name.group == group]
        return tuple(sorted(found, key=lambda name: (name.index, name.term), reverse=True))

    def save(self, group: int, meta: SnapshotMeta, payload: bytes) -> None:
        """Write a snapshot durably, replacing one at the same index, and delete all but the group's newest `KEPT`.

        Raises:
            NoSpace: Nothing was changed.
            DiskError: The process must end.
        """
        name = SnapshotName(group, meta.index, meta.term).file()
        temporary = name + TEMPORARY
        self._disk.remove(temporary)
        file = self._disk.create(temporary)
        try:
            offset = 0
            for part in self._encrypt(group, meta, payload):
                self._disk.pwrite(file, offset, part)
                offset += len(part)
            self._disk.fsync(file)
        except NoSpace:
            self._disk.remove(temporary)
            raise
        finally:
            self._disk.close(file)
        self._disk.rename(temporary, name)
        self._disk.sync_folder()
        self._prune(group)

    def load(self, name: SnapshotName) -> tuple[SnapshotMeta, bytes]:
        """Read and decrypt a snapshot, and return its metadata and payload.

        Raises:
            MissingError: There is no such snapshot.
            DamagedError: The file is corrupt.
            UpgradeNeeded: A newer version wrote it.
        """
        file = self._disk.open(name.file())
        try:
            return self._decrypt(name, lambda offset, size_bytes: self._disk.read(file, offset, size_bytes))
        finally:
            self._disk.close(file)

    def newest(self, group: int, *, covering: int) -> tuple[SnapshotMeta, bytes] | None:
        """Return the group's newest readable snapshot, or None if it never had one.

        Args:
            group: The Raft group's id.
            covering: The log starts after this index, so an older snapshot would leave a gap.

        Raises:
            DamagedError: Only snapshots that are damaged or too old are left.
        """
        damage: DamagedError | None = None
        for name in self.names(group):
            if name.index < covering:
                break
            try:
                return self.load(name)
            except DamagedError as error:
                damage = error
        if damage is not None:
            raise damage
        if covering:
            raise DamagedError(
                f"no snapshot of group {group} is recent enough for the Raft log",
                why=f"the log starts after entry {covering}",
                hint="start with an empty log to resync from the other nodes",
                code="damaged.snapshot",
            )
        return None

    def _prune(self, group: int) -> None:
        for name in self.names(group)[KEPT:]:
            self._disk.remove(name.file())

    def _encrypt(self, group: int, meta: SnapshotMeta, payload: bytes) -> Iterator[bytes]:
        salt = self._random_bytes(16)
        configuration = GATE.lifted(RAFT.encode, meta.configuration)
        header = _HEADER.pack(
            _MAGIC, _FORMAT, 0, group, meta.index, meta.term, len(payload), len(configuration) + _TAG_BYTES, salt
        )
        cipher = self._cipher(salt)
        yield header + _CRC.pack(zlib.crc32(header))
        yield cipher.encrypt(_nonce(0), configuration, _associated_data(header, 0))
        for number, start in enumerate(range(0, len(payload), CHUNK_BYTES), 1):
            yield cipher.encrypt(_nonce(number), payload[start : start + CHUNK_BYTES], _associated_data(header, number))

    def _decrypt(self, name: SnapshotName, read: Callable[[int, int], bytes]) -> tuple[SnapshotMeta, bytes]:
        page = read(0, _HEADER.size + _CRC.size)
        header = page[: _HEADER.size]
        if len(page) != _HEADER.size + _CRC.size or page[_HEADER.size :] != _CRC.pack(zlib.crc32(header)):
            raise _damaged(name, "its header is corrupt")
        magic, version, _, group, index, term, length, configuration_bytes, salt = _HEADER.unpack(header)
        if version > _FORMAT:
            raise UpgradeNeeded(f"{name.file()} was written by a newer version of freecloud", hint="upgrade this node")
        if magic != _MAGIC or SnapshotName(group, index, term) != name or length > PAYLOAD_BYTES_MAX:
            raise _damaged(name, "its contents do not match its name")
        cipher = self._cipher(salt)
        offset = len(page)
        try:
            encrypted = read(offset, configuration_bytes)
            configuration = RAFT.decode(
                cipher.decrypt(_nonce(0), encrypted, _associated_data(header, 0)), Configuration
            )
            offset += configuration_bytes
            chunks: list[bytes] = []
            for number, start in enumerate(range(0, length, CHUNK_BYTES), 1):
                encrypted = read(offset, min(CHUNK_BYTES, length - start) + _TAG_BYTES)
                chunks.append(cipher.decrypt(_nonce(number), encrypted, _associated_data(header, number)))
                offset += len(encrypted)
        except (CryptoError, ProtocolError, ValueError) as error:
            raise _damaged(name, f"decryption failed at byte {offset}") from error
        return SnapshotMeta(index, term, configuration), b"".join(chunks)

    def _cipher(self, salt: bytes) -> LightGcm:
        return LightGcm(hashlib.blake2b(salt, key=self._key, digest_size=32, person=b"freecloud-snap-1").digest())


def _parsed(text: str) -> SnapshotName | None:
    """Parse a snapshot's file name. Return None for any other file."""
    parts = text.removesuffix(SUFFIX).split("-")
    if not text.endswith(SUFFIX) or len(parts) != 3:
        return None
    try:
        return SnapshotName(*(int(part, 16) for part in parts))
    except ValueError:
        return None


def _nonce(number: int) -> bytes:
    return number.to_bytes(12, "big")


def _associated_data(header: bytes, number: int) -> bytes:
    """Return a chunk's AAD. The header includes the payload length, so a missing last chunk is detected too."""
    return header + number.to_bytes(8, "big")


def _damaged(name: SnapshotName, why: str) -> DamagedError:
    return DamagedError(f"the snapshot {name.file()} is damaged", why=why, code="damaged.snapshot")
