"""Finds where the WAL in a segment file ends, so that copies can be compared without starting them.

PostgreSQL reuses old segment files under new names, so only a page that has its own address belongs to the WAL.

Source: PostgreSQL 18, `xlog_internal.h` (XLogPageHeaderData) and `xlogrecord.h` (XLogRecord).
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Iterator

from mesh.dataclass import dataclass
from scheduler.postgres.archive import SEGMENT_BYTES, segment_number

PAGE_BYTES = 8192

PAGE = struct.Struct("=8xQI4x")
"""A page's address, and the remaining length of the record that continues on it."""

FIRST_PAGE_HEADER_BYTES = 40

RECORD = struct.Struct("=I4xQ")
"""A record's length, and the position of the record before it."""

RECORD_BYTES_MIN = 24
CHECKPOINT_BYTES = 120


@dataclass(frozen=True, slots=True)
class WalDigest:
    """Identifies a copy's history by the beginning of its last segment."""

    segment: int
    length: int
    digest: bytes


def pages_of(name: str, read: Callable[[int], bytes]) -> Iterator[bytes]:
    """Yield the pages of a segment that belong to the WAL."""
    address = segment_number(name) * SEGMENT_BYTES
    while len(page := read(PAGE_BYTES)) == PAGE_BYTES and PAGE.unpack_from(page)[0] == address:
        yield page
        address += PAGE_BYTES


def end_of_segment(name: str, read: Callable[[int], bytes]) -> int:
    """Return the position after the last record that begins or continues in a segment, or 0 if it has none."""
    return _scan(name, read)[1]


def received_bytes(name: str, read: Callable[[int], bytes]) -> int:
    """Count the bytes at the beginning of a segment that are certainly WAL. A replica may lack the rest of a record."""
    return max(0, _scan(name, read)[0] - segment_number(name) * SEGMENT_BYTES)


def digest_of(name: str, length: int, read: Callable[[int], bytes]) -> WalDigest:
    digest = hashlib.sha256()
    for offset in range(0, length, PAGE_BYTES):
        digest.update(read(min(PAGE_BYTES, length - offset)))
    return WalDigest(segment_number(name), length, digest.digest())


def _scan(name: str, read: Callable[[int], bytes]) -> tuple[int, int]:
    """Return the positions after the last header of a page or a record, and after the last record."""
    start = segment_number(name) * SEGMENT_BYTES
    address, last = start, b""
    for page in pages_of(name, read):
        address, last = address + PAGE_BYTES, page
    if not last:
        return 0, 0
    address -= PAGE_BYTES
    header_end = FIRST_PAGE_HEADER_BYTES if address == start else PAGE.size
    at: int = header_end + _aligned(PAGE.unpack_from(last)[1])
    while at + RECORD.size <= PAGE_BYTES:
        length, previous = RECORD.unpack_from(last, at)
        if length < RECORD_BYTES_MIN or not 0 < address + at - previous < SEGMENT_BYTES:
            break
        header_end = min(at + RECORD_BYTES_MIN, PAGE_BYTES)
        at += _aligned(length)
    return address + header_end, address + min(at, PAGE_BYTES)


def end_of_commits(end: int) -> int:
    """Return a position that follows every commit of a primary that was shut down cleanly with this end of its WAL.

    An archiving primary ends its segment with up to 8 MB of padding, and writes its last checkpoint to the next one. A
    replica is at the start of that segment as soon as it has replayed the record before the padding.
    """
    start = end - FIRST_PAGE_HEADER_BYTES - CHECKPOINT_BYTES
    return start if start > 0 and start % SEGMENT_BYTES == 0 else end


def _aligned(length: int) -> int:
    return (length + 7) & ~7
