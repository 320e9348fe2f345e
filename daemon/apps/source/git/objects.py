"""Reads one object from a git repository, loose or packed, within a size limit.

dulwich's object store inflates a packed object to any size that it declares, so the chain of deltas is followed here.
"""

from __future__ import annotations

import mmap
import struct
import zlib
from contextlib import closing
from pathlib import Path

from dulwich.errors import ApplyDeltaError, ChecksumMismatch, FileFormatException
from dulwich.object_format import SHA1, SHA256, ObjectFormat
from dulwich.objects import RawObjectID, ShaFile
from dulwich.pack import PackIndex, apply_delta, load_pack_index, take_msb_bytes_at, unpack_object_at

OBJECT_BYTES_MAX = 16 << 20
DELTA_DEPTH_MAX = 200
NUMBER_BYTES_MAX = 10

DAMAGE = (
    OSError, ValueError, LookupError, AssertionError, struct.error, zlib.error,
    ApplyDeltaError, ChecksumMismatch, FileFormatException,
)  # fmt: skip
"""The errors from an unreadable or damaged repository. dulwich raises AssertionError for some malformed files."""


def format_of(name: bytes) -> ObjectFormat:
    return SHA1 if len(name) == SHA1.oid_length else SHA256


def read_object(objects: Path, name: bytes) -> bytes | None:
    """Return an object's content, or None if it is not in this `objects` folder. Raises one of `DAMAGE`."""
    loose, kind = objects / name.hex()[:2] / name.hex()[2:], format_of(name)
    if loose.is_file():
        return ShaFile.from_path(str(loose), object_format=kind, max_size=OBJECT_BYTES_MAX).as_raw_string()
    for path in sorted(objects.glob("pack/*.idx")):
        with closing(load_pack_index(path, kind)) as index:
            try:
                offset = index.object_offset(RawObjectID(name))
            except KeyError:
                continue
            with path.with_suffix(".pack").open("rb") as file:
                pack = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
            return _unpack(index, pack, offset, kind, DELTA_DEPTH_MAX)
    return None


def _unpack(index: PackIndex, pack: mmap.mmap, offset: int, kind: ObjectFormat, depth: int) -> bytes:
    if _number(pack, offset)[0] >> 3 > OBJECT_BYTES_MAX:  # three of the low bits are the object's type
        raise ValueError(f"a packed object is larger than {OBJECT_BYTES_MAX} bytes")
    unpacked, _ = unpack_object_at(pack, offset, kind.hash_func)
    content, base = b"".join(unpacked.decomp_chunks), unpacked.delta_base
    if base is None:
        return content
    _, after_base_size = _number(content, 0)
    if depth == 0 or _number(content, after_base_size)[0] > OBJECT_BYTES_MAX:
        raise ValueError("a delta is too deep or too large")
    base_offset = offset - base if isinstance(base, int) else index.object_offset(RawObjectID(base))
    return b"".join(apply_delta(_unpack(index, pack, base_offset, kind, depth - 1), content))


def _number(data: mmap.mmap | bytes, position: int) -> tuple[int, int]:
    """Return the variable-length integer at a position, and the position after it."""
    digits, length, _ = take_msb_bytes_at(data[position : position + NUMBER_BYTES_MAX], 0)
    return sum((digit & 0x7F) << 7 * place for place, digit in enumerate(digits)), position + length
