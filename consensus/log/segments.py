"""The format of log segment files, and how recovery distinguishes a torn write from corruption.

A segment is a preallocated, zeroed file: a header page, then records, then zeroes. Each record is

    magic 4 | body length 4 | unit start 4 | previous crc 4 | kind 1 | version 1 | 0 2 | group 4 | index 8 | term 8 |
    nonce 12 | crc 4 | body: AES-256-GCM ciphertext and tag, padded to 8

- The *CRC* covers the record and its position (segment number, offset), which detects misdirected writes. Each record
  also holds the previous record's CRC, and this chain continues through the next segment's header.
- The *encryption* authenticates store, segment, offset, group, index, term and kind. Each segment has its own key,
  derived from the master key, store id and a random salt. A nonce is eight random bytes, chosen when the log is opened,
  plus a counter. So a record that is lost in a crash and written again never reuses a nonce.
- A *unit* is the records covered by one fsync, and never spans segments. Each record holds its unit's start offset.
  Suppose that valid records follow an invalid one. If they belong to the same unit, the disk reordered a write that a
  power cut interrupted. It was never acknowledged, so the tail is truncated. If they belong to a later unit, the broken
  unit had been synced and perhaps acknowledged, so recovery raises `DamagedError`.
- After the fsync, an unsynced *mark* is written after the unit, to be overwritten by the next unit. If it reaches the
  disk, it proves that the last unit was complete too. Units with entries get no mark, because their COMMIT record
  follows half a second later. For a segment's last unit, the CRC in the next header serves the same purpose.
- A last unit without a mark may still have been acknowledged. A single flipped bit in a record cannot come from a power
  cut, so it is corrected. Worse corruption within that half second looks like a torn write and is truncated.

Sources: OSDI'14 "All File Systems Are Not Created Equal"; FAST'18 "Protocol-Aware Recovery"; LogCabin's segments.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from collections.abc import Sequence
from enum import IntEnum

from nacl.exceptions import CryptoError

from consensus.log.flipped_bit import find_flipped
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, UpgradeNeeded
from mesh.security.aes import LightGcm

HEADER_BYTES = 4096
"""The header has a page of its own, so that writing a record never rewrites it."""

STORE_ID_BYTES = 16
SALT_BYTES = 16
NONCE_PREFIX_BYTES = 8
TAG_BYTES = 16
BODY_BYTES_MAX = 64 * 1024 * 1024
"""Size limit of a record body, far above any entry (1 MiB). A larger length is corruption and is never allocated."""

_SEGMENT_MAGIC = b"fclogseg"
_FORMAT = 1
_SEGMENT = struct.Struct("<8sHH4xQ16s16sI")  # magic, format, 0, number, store id, salt, previous crc
_CRC = struct.Struct("<I")
_RECORD_MAGIC = b"\xf5rec"
_FRAME = struct.Struct("<4sIIIBBHIQQ12s")
_POSITION = struct.Struct("<QQ")  # segment number, offset
FRAME_BYTES = _FRAME.size + _CRC.size
MARK_BYTES = FRAME_BYTES + TAG_BYTES
_ALIGNMENT = 8


class RecordKind(IntEnum):
    """The type of a log record. The values are stored on disk in one byte, so never renumber them."""

    ENTRY = 1
    CONFIG_ENTRY = 2
    HARD_STATE = 3
    TRUNCATE = 4  # entries from `index` on are gone
    COMPACT = 5  # entries up to `index` are obsolete: a snapshot covers them
    RESET = 6  # the log restarts after `index`: a snapshot was installed
    COMMIT = 7  # everything up to `index` is known to be committed
    EPOCH = 8  # `index` is the epoch, `term` the highest announced epoch number
    MARK = 9  # the unit before it was synced
    NOOP_ENTRY = 10
    ENTRIES = 11  # consecutive entries, the first at `index`
    CARRIED = 12  # an entry copied forward to free its segment; the body's first byte is its original kind


_KINDS = frozenset(kind.value for kind in RecordKind)


@dataclass(frozen=True, slots=True)
class Record:
    """One log record in plaintext, without its framing."""

    kind: RecordKind
    group: int
    index: int
    term: int
    body: bytes


@dataclass(frozen=True, slots=True)
class SegmentHeader:
    number: int
    store_id: bytes
    salt: bytes
    previous_crc: int  # of the last record in the segment before; 0 for the first

    @property
    def crc(self) -> int:
        """The header's CRC, which starts this segment's CRC chain."""
        return zlib.crc32(_pack_header(self))


@dataclass(frozen=True, slots=True)
class Scan:
    """The result of reading a segment: its valid records, where they end, and the extent of any torn write."""

    records: tuple[Record, ...]
    unit_start: int  # where the last unit begins; == `end`: there is none
    end: int  # where the next unit goes
    chain: int  # crc of the last record
    last_unit: bytes  # its raw bytes, after any bit repair, for rewriting
    torn_until: int  # bytes from `end` up to here are remains of an interrupted write; == `end`: none


def encode_header(header: SegmentHeader) -> bytes:
    """Encode a segment header with its CRC, padded to one page."""
    packed = _pack_header(header)
    return (packed + _CRC.pack(zlib.crc32(packed))).ljust(HEADER_BYTES, b"\0")


def decode_header(page: bytes, number: int) -> SegmentHeader:
    """Decode the header of segment `number`. It was synced before the file was renamed, so it cannot be torn.

    Raises:
        DamagedError: The header is corrupt or belongs to another segment.
        UpgradeNeeded: A newer version wrote it.
    """
    packed = page[: _SEGMENT.size]
    crc = page[_SEGMENT.size : _SEGMENT.size + _CRC.size]
    if len(page) < HEADER_BYTES or _CRC.pack(zlib.crc32(packed)) != crc:
        raise DamagedError(f"the header of log segment {number} is damaged", code="damaged.log")
    magic, version, _, written_number, store_id, salt, previous_crc = _SEGMENT.unpack(packed)
    if magic != _SEGMENT_MAGIC:  # the CRC is valid, so this is another format, not corruption
        raise UpgradeNeeded("the Raft log has a format that this version does not support", hint="upgrade this node")
    if written_number != number:
        raise DamagedError(
            f"log segment {number} has the wrong contents",
            why=f"its header names segment {written_number}",
            code="damaged.log",
        )
    if version > _FORMAT:
        raise UpgradeNeeded(
            f"the log has format {version} and this version supports format {_FORMAT}", hint="upgrade this node"
        )
    return SegmentHeader(number, store_id, salt, previous_crc)


class SegmentCipher:
    """Encrypts and decrypts the records of one segment, and holds its key and nonce counter.

    Args:
        master_key: 32 bytes, the node's key for data at rest.
        header: The segment's header.
        nonce_prefix: The nonce prefix: random bytes chosen each time the log is opened.
    """

    def __init__(self, master_key: bytes, header: SegmentHeader, nonce_prefix: bytes) -> None:
        assert len(master_key) == 32 and len(nonce_prefix) == NONCE_PREFIX_BYTES, "a key has 32 bytes, an opening 8"
        self.header = header
        self._nonce_prefix = nonce_prefix
        self._counter = 0
        key = hashlib.blake2b(
            header.store_id + header.salt, key=master_key, digest_size=32, person=b"freecloud-log-1"
        ).digest()
        self._cipher = LightGcm(key)

    def encrypt_unit(self, records: Sequence[Record], offset: int, chain: int) -> tuple[bytes, int]:
        """Frame and encrypt the records of one write at `offset`. Return the bytes and the last record's CRC.

        This is on the commit path, so the helpers are inlined: calls would cost as much as the work itself.
        """
        unit_start = offset
        header = self.header
        parts: list[bytes] = []
        for record in records:
            nonce = self._nonce_prefix + self._counter.to_bytes(4, "big")
            self._counter += 1
            placed = _POSITION.pack(header.number, offset) + _FRAME.pack(
                _RECORD_MAGIC,
                len(record.body) + TAG_BYTES,
                unit_start,
                chain,
                record.kind,
                _FORMAT,
                0,
                record.group,
                record.index,
                record.term,
                nonce,
            )
            body = self._cipher.encrypt(nonce, record.body, header.store_id + placed)
            chain = zlib.crc32(body, zlib.crc32(placed))
            padding = bytes(-(FRAME_BYTES + len(body)) % _ALIGNMENT)
            parts += (placed[_POSITION.size :], _CRC.pack(chain), body, padding)
            offset += FRAME_BYTES + len(body) + len(padding)
        return b"".join(parts), chain

    def scan(self, raw: bytes) -> Scan:
        """Read and decrypt a whole segment. Only the next segment's header can confirm that its end is complete.

        Raises:
            DamagedError: A synced record is missing or corrupt, or cannot be decrypted.
            UpgradeNeeded: A newer version wrote a record.
        """
        records: list[Record] = []
        offset, chain = HEADER_BYTES, self.header.crc
        unit_start = offset
        while True:
            frame = self._frame_at(raw, offset)
            if frame is None:
                self._check_not_corrupt(raw, offset)
                raw = self._repaired(raw, offset)
                frame = self._frame_at(raw, offset)
            if frame is None:
                break
            if frame.previous_crc != chain:
                raise self._damaged(offset, "its record does not follow the one before it")
            record = self._decrypt(raw, frame)
            if record.kind is RecordKind.MARK:
                self._check_not_corrupt(raw, offset)
                break
            records.append(record)
            chain = frame.crc
            unit_start = frame.unit_start
            offset = frame.end
        used = len(raw.rstrip(b"\0"))
        torn_until = offset if frame is not None and used <= frame.end else max(offset, used)
        return Scan(tuple(records), unit_start, offset, chain, raw[unit_start:offset], torn_until)

    def _repaired(self, raw: bytes, offset: int) -> bytes:
        """Return the segment with the record at `offset` repaired if exactly one bit is flipped, or else unchanged."""
        head = raw[offset : offset + FRAME_BYTES]
        if len(head) < FRAME_BYTES or not any(head):
            return raw
        flips = [(at, 1 << bit) for at in range(offset + 4, offset + 8) for bit in range(8)]  # the length
        length = _FRAME.unpack_from(head)[1]
        body = raw[offset + FRAME_BYTES : offset + FRAME_BYTES + min(length, BODY_BYTES_MAX)]
        if len(body) == length:
            difference = self._crc(head[: _FRAME.size], body, offset) ^ _CRC.unpack_from(head, _FRAME.size)[0]
            flips += [(offset + _FRAME.size + at, mask) for at, mask in enumerate(_CRC.pack(difference)) if mask]
            for at, mask in find_flipped(difference, _FRAME.size + length):
                flips.append((offset + at + (_CRC.size if at >= _FRAME.size else 0), mask))
        tried = bytearray(raw)
        for at, mask in flips:
            tried[at] ^= mask
            frame = self._frame_at(tried, offset) if mask.bit_count() == 1 else None
            if frame is not None and self._decrypts(frame):
                return bytes(tried)
            tried[at] ^= mask
        return raw

    def _decrypts(self, frame: _Frame) -> bool:
        """Return whether a log record decrypts. This confirms a one-bit repair, because a CRC can match by chance."""
        try:
            self._cipher.decrypt(frame.nonce, frame.body, self._associated_data(frame.packed, frame.offset))
        except CryptoError:
            return False
        return True

    def _check_not_corrupt(self, raw: bytes, hole: int) -> None:
        """Raise `DamagedError` if a later write follows the invalid record at offset `hole`.

        That record must then have been synced, so it is corruption and not a torn final write.
        """
        found = raw.find(_RECORD_MAGIC, hole)
        while found >= 0:
            frame = self._frame_at(raw, found) if found % _ALIGNMENT == 0 else None
            if frame is not None and frame.unit_start > hole:
                raise self._damaged(hole, f"a later record at byte {found} is intact")
            found = raw.find(_RECORD_MAGIC, found + 1)

    def _frame_at(self, raw: bytes | bytearray, offset: int) -> _Frame | None:
        """Return the record at `offset` if it is complete and its CRC is valid for that position, or else None."""
        if raw[offset : offset + 4] != _RECORD_MAGIC or offset + FRAME_BYTES > len(raw):
            return None
        packed = bytes(raw[offset : offset + _FRAME.size])
        _, length, unit_start, previous_crc, kind, version, _, group, index, term, nonce = _FRAME.unpack(packed)
        body_at = offset + FRAME_BYTES
        if not TAG_BYTES <= length <= min(BODY_BYTES_MAX, len(raw) - body_at):
            return None
        body = bytes(raw[body_at : body_at + length])
        crc = self._crc(packed, body, offset)
        if _CRC.pack(crc) != raw[offset + _FRAME.size : body_at]:
            return None
        return _Frame(
            offset, _aligned(body_at + length), packed, body, unit_start, previous_crc, crc,
            kind, version, group, index, term, nonce,
        )  # fmt: skip

    def _decrypt(self, raw: bytes, frame: _Frame) -> Record:
        if frame.version > _FORMAT or frame.kind not in _KINDS:
            raise UpgradeNeeded(
                "the Raft log contains a record that this version does not support", hint="upgrade this node"
            )
        try:
            body = self._cipher.decrypt(frame.nonce, frame.body, self._associated_data(frame.packed, frame.offset))
        except CryptoError as error:
            # The CRC is valid, so the key is wrong. The log is intact and must not be discarded as corrupt.
            raise DamagedError(
                "cannot decrypt the Raft log with this node's key",
                why=f"the record in segment {self.header.number} at byte {frame.offset} is intact",
                hint="the log was not modified; restore the key that belongs to this state directory",
                code="damaged.key",
            ) from error
        return Record(RecordKind(frame.kind), frame.group, frame.index, frame.term, body)

    def _associated_data(self, frame: bytes, offset: int) -> bytes:
        return self.header.store_id + _POSITION.pack(self.header.number, offset) + frame

    def _crc(self, frame: bytes, body: bytes, offset: int) -> int:
        return zlib.crc32(body, zlib.crc32(frame, zlib.crc32(_POSITION.pack(self.header.number, offset))))

    def _damaged(self, offset: int, why: str) -> DamagedError:
        return DamagedError(
            f"the log is damaged in segment {self.header.number} at byte {offset}",
            why=why,
            hint="the log was not modified; start with an empty log to resync from the other nodes",
            code="damaged.log",
        )


@dataclass(frozen=True, slots=True)
class _Frame:
    """A parsed record with a valid CRC, not yet decrypted."""

    offset: int
    end: int
    packed: bytes
    body: bytes
    unit_start: int
    previous_crc: int
    crc: int
    kind: int
    version: int
    group: int
    index: int
    term: int
    nonce: bytes


def _pack_header(header: SegmentHeader) -> bytes:
    return _SEGMENT.pack(_SEGMENT_MAGIC, _FORMAT, 0, header.number, header.store_id, header.salt, header.previous_crc)


def _aligned(size: int) -> int:
    return (size + _ALIGNMENT - 1) // _ALIGNMENT * _ALIGNMENT
