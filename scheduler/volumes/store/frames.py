"""Frames: the checksummed batches of changes that members store in their rings and send to each other."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import NamedTuple
from zlib import crc32

import msgpack

from mesh.errors import DamagedError, ExhaustedError, UpgradeNeeded
from scheduler.volumes.store.changes import KINDS, Change

VERSION = 1
FRAME_BYTES_MAX = 4 << 20

_CHECKSUM = struct.Struct("<I")
_FIELDS = struct.Struct("<IIQQQQ")  # the version, and then the fields of FrameHeader
HEADER_BYTES = _CHECKSUM.size + _FIELDS.size
_KIND_NUMBERS: dict[type, int] = {kind: number for number, kind in enumerate(KINDS)}


class FrameId(NamedTuple):
    """Names a frame. The greater of two ids belongs to the log that is further ahead."""

    epoch: int
    position: int


START = FrameId(0, 0)
"""The predecessor of the first frame."""


class FrameHeader(NamedTuple):
    size: int
    """Of the encoded frame, with this header."""
    epoch: int
    position: int
    previous_epoch: int
    writer: int
    """A random 64-bit number that names the primary process."""

    @property
    def id(self) -> FrameId:
        return FrameId(self.epoch, self.position)

    @property
    def previous(self) -> FrameId:
        return FrameId(self.previous_epoch, self.position - 1)


class Term(NamedTuple):
    """The consecutive frames that one primary process wrote in one epoch."""

    first_position: int
    epoch: int
    writer: int


def encode(previous: FrameId, epoch: int, writer: int, changes: Iterable[Change]) -> bytes:
    """Return the frame that follows `previous`.

    Raises:
        ExhaustedError: The changes do not fit into a frame.
    """
    body: bytes = msgpack.packb([(_KIND_NUMBERS[type(change)], change) for change in changes])
    size = HEADER_BYTES + len(body)
    if size > FRAME_BYTES_MAX:
        why = f"it has {size} bytes, and the limit is {FRAME_BYTES_MAX}"
        raise ExhaustedError("cannot encode a volume's frame", why=why)
    fields = _FIELDS.pack(VERSION, size, epoch, previous.position + 1, previous.epoch, writer)
    return b"".join((_CHECKSUM.pack(crc32(body, crc32(fields))), fields, body))


def peek(frame: bytes) -> FrameHeader:
    """Parse the first `HEADER_BYTES` of a frame without checking them."""
    return FrameHeader._make(_FIELDS.unpack_from(frame, _CHECKSUM.size)[1:])


def verify(frame: bytes) -> FrameHeader:
    """Check a whole frame, and return its header.

    Raises:
        DamagedError: Its size or checksum is wrong.
        UpgradeNeeded: A newer version wrote it.
    """
    what = "cannot read a volume's frame"
    if not HEADER_BYTES <= len(frame) <= FRAME_BYTES_MAX:
        raise DamagedError(what, why=f"it has {len(frame)} bytes, not {HEADER_BYTES} to {FRAME_BYTES_MAX}")
    if _CHECKSUM.unpack_from(frame)[0] != crc32(memoryview(frame)[_CHECKSUM.size :]):
        raise DamagedError(what, why="its checksum is wrong")
    fields = _FIELDS.unpack_from(frame, _CHECKSUM.size)
    if fields[0] != VERSION:
        raise UpgradeNeeded(what, why=f"it has version {fields[0]}, and this program reads version {VERSION}")
    header = FrameHeader._make(fields[1:])
    if header.size != len(frame):
        raise DamagedError(what, why=f"it has {len(frame)} bytes, but its header says {header.size}")
    return header


def changes_of(frame: bytes) -> list[Change]:
    """Decode the changes of a verified frame.

    Raises:
        DamagedError: They are malformed.
    """
    try:
        pairs = msgpack.unpackb(memoryview(frame)[HEADER_BYTES:], use_list=False)
        return [KINDS[kind]._make(fields) for kind, fields in pairs]
    except (ValueError, TypeError, IndexError) as error:
        raise DamagedError("cannot decode a volume's frame", why=str(error)) from error
