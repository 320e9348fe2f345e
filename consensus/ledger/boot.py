"""Identifies each boot of a node, to detect Raft state that was lost, cloned or rolled back.

The evidence is: the `store_id`, created with the log; a boot counter, synced before anything is sent; a random nonce
per boot; the chain of boots, whose end is both on disk and in the cluster state; and a fingerprint of the state
directory, which differs in any copy.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable

from consensus.ledger.records import BootMark
from consensus.log.disk import Disk, read_file, replace_file
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, UpgradeNeeded

BOOT_FILE = "boot"
NONCE_BYTES = 8
FOLLOWS_MAX = 16
"""The most boots remembered while it is unknown which was registered. If that one is forgotten, the node resyncs."""

_MAGIC_STEM = b"fc-boot"
_MAGIC = b"fc-boot2"
_STORED = struct.Struct("<8sQQB")
_MARK = struct.Struct("<16sQ8s")
_CRC = struct.Struct("<I")


@dataclass(frozen=True, slots=True)
class BootRecord:
    """Identifies one start of a node and the earlier starts recorded on its disk, to detect cloned or old state."""

    boot: BootMark
    follows: tuple[BootMark, ...]  # includes the last registered boot, unless this state is stale
    copied: bool  # the state directory is a copy, so it lacks the original's later votes and entries


def begin_boot(
    disk: Disk, store_id: bytes, random_bytes: Callable[[int], bytes], *, fingerprint: int = 0
) -> BootRecord:
    """Durably increment the boot counter and return the identity of this boot.

    Args:
        disk: The state directory, not the log's directory.
        store_id: The id of the Raft log store.
        random_bytes: The source of the nonce.
        fingerprint: A fingerprint of the state directory that differs in any copy.

    Raises:
        DamagedError: The counter is unreadable. It is not reset, because a lower one would look like an old copy.
        UpgradeNeeded: A newer version wrote the file.
    """
    counter, saved_fingerprint, follows = _load(disk) if BOOT_FILE in disk.list() else (0, fingerprint, ())
    saved_fingerprint = saved_fingerprint or fingerprint  # an untrusted node records none
    boot = BootMark(store_id, counter + 1, random_bytes(NONCE_BYTES))
    # Always keep the first, which is known to be registered; the others may or may not be.
    kept = (*follows[:1], *follows[1:][-(FOLLOWS_MAX - 2) :], boot)
    _save(disk, boot.counter, saved_fingerprint, kept)
    return BootRecord(boot, follows, copied=saved_fingerprint != fingerprint)


def boot_counter(disk: Disk) -> int:
    """Return how many times this node has started, according to its disk. Raises as `begin_boot` does."""
    return _load(disk)[0] if BOOT_FILE in disk.list() else 0


def next_boot(disk: Disk, store_id: bytes, random_bytes: Callable[[int], bytes]) -> BootMark:
    """Durably count a new start of this node, and return its identity: log store id, start counter and nonce."""
    return begin_boot(disk, store_id, random_bytes).boot


def note_registered(disk: Disk, boot: BootMark, *, fingerprint: int = 0) -> None:
    """Record on disk that the cluster has accepted this start of the node, and forget the earlier starts.

    The state directory's fingerprint `fingerprint` is saved too, so that only later copies of it count as clones.
    """
    _save(disk, boot.counter, fingerprint, (boot,))


def _load(disk: Disk) -> tuple[int, int, tuple[BootMark, ...]]:
    payload = read_file(disk, BOOT_FILE)
    packed, crc = payload[: -_CRC.size], payload[-_CRC.size :]
    if crc == _CRC.pack(zlib.crc32(packed)):
        if packed.startswith(_MAGIC_STEM) and packed[:8] != _MAGIC:
            raise UpgradeNeeded(
                "the boot counter was written by a newer version of freecloud, or by a development build",
                hint="install the version that last ran in this state directory",
            )
        if packed[:8] == _MAGIC and len(packed) >= _STORED.size:
            _, counter, fingerprint, count = _STORED.unpack_from(packed)
            if len(packed) == _STORED.size + count * _MARK.size:
                marks = _MARK.iter_unpack(packed[_STORED.size :])
                return counter, fingerprint, tuple(BootMark(*mark) for mark in marks)
    raise DamagedError(
        "the boot counter is damaged",
        why=f"file {BOOT_FILE}",
        hint="move this file and the log directory away; the node will resync from the other nodes",
        code="damaged.boot",
    )


def _save(disk: Disk, counter: int, fingerprint: int, follows: tuple[BootMark, ...]) -> None:
    packed = _STORED.pack(_MAGIC, counter, fingerprint, len(follows))
    packed += b"".join(_MARK.pack(mark.store_id, mark.counter, mark.nonce) for mark in follows)
    replace_file(disk, BOOT_FILE, packed + _CRC.pack(zlib.crc32(packed)))
