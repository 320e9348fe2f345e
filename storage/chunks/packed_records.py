"""The file format of a segment of small chunks: records followed by zeroes. A record, with sizes in bytes:

    magic 4, format 1, state 1, 0 2, length 4, unit start 4, generation 8, name 32, 0 4, crc 4 | ciphertext | zeroes

- Records are aligned to 64 bytes, so a header fits in one sector, which a disk writes atomically. A header can
  therefore be overwritten in place, to raise the chunk's generation or to delete it.
- The *crc* covers the header and its position. The ciphertext needs none, because the chunk's name is its hash.
- A *unit* is the batch of records that one fsync covered. Each record stores the start of its unit, and everything
  before that was already durable. So a crash can tear only the last unit of the last segment.
- After a corrupt header the reader searches for the next valid one, so bit rot loses only the affected chunk.
"""

from __future__ import annotations

import struct
import zlib
from enum import IntEnum

from mesh.dataclass import dataclass
from mesh.errors import UpgradeNeeded
from storage.chunks.chunks import CIPHERTEXT_BYTES_MAX, NAME_BYTES

ALIGNMENT = 64
_MAGIC = b"\xf5pck"
_FORMAT = 1
_HEADER = struct.Struct(f"<4sBB2xIIQ{NAME_BYTES}s4x")
_CRC = struct.Struct("<I")
_POSITION = struct.Struct("<II")  # segment, offset
HEADER_BYTES = _HEADER.size + _CRC.size


class State(IntEnum):
    """Whether a chunk's record in a segment file is in use or is garbage. Stored in one byte: never renumber."""

    ALIVE = 1
    DEAD = 2  # deleted, moved to another segment, or corrupt


@dataclass(frozen=True, slots=True)
class Record:
    """The header and offset of one chunk in a segment (a file shared by many small chunks)."""

    offset: int
    unit_start: int
    name: bytes
    stored_bytes: int
    generation: int
    state: State = State.ALIVE

    @property
    def end(self) -> int:
        """The offset of the next record."""
        return self.offset + record_bytes(self.stored_bytes)


def record_bytes(stored_bytes: int) -> int:
    """Return the space that a chunk takes in a segment."""
    return -(-(HEADER_BYTES + stored_bytes) // ALIGNMENT) * ALIGNMENT


def pack_header(record: Record, segment: int) -> bytes:
    packed = _HEADER.pack(
        _MAGIC, _FORMAT, record.state, record.stored_bytes, record.unit_start, record.generation, record.name
    )
    return packed + _CRC.pack(_crc(packed, segment, record.offset))


def parse_header(header: bytes, segment: int, offset: int) -> Record | None:
    """Return the record that has this header, or None if the header is invalid.

    Raises:
        UpgradeNeeded: A newer version wrote the record.
    """
    if len(header) != HEADER_BYTES or not header.startswith(_MAGIC):
        return None
    packed = header[: _HEADER.size]
    if _CRC.pack(_crc(packed, segment, offset)) != header[_HEADER.size :]:
        return None
    _, form, state, stored_bytes, unit_start, generation, name = _HEADER.unpack(packed)
    if form != _FORMAT or not 0 < state <= max(State):
        raise UpgradeNeeded("this node's chunks were written by a newer version of freecloud", hint="upgrade this node")
    if stored_bytes > CIPHERTEXT_BYTES_MAX or unit_start > offset:
        return None
    return Record(offset, unit_start, name, stored_bytes, generation, State(state))


def find_record(window: bytes, segment: int, offset: int) -> Record | None:
    """Return the first record whose header is in `window`.

    Args:
        window: Part of the segment. Its length is a multiple of `ALIGNMENT`.
        offset: The offset of `window`, also a multiple of `ALIGNMENT`.
    """
    at = window.find(_MAGIC)
    while at >= 0:
        if at % ALIGNMENT == 0:
            record = parse_header(window[at : at + HEADER_BYTES], segment, offset + at)
            if record is not None:
                return record
        at = window.find(_MAGIC, at + 1)
    return None


def _crc(packed: bytes, segment: int, offset: int) -> int:
    return zlib.crc32(packed, zlib.crc32(_POSITION.pack(segment, offset)))
