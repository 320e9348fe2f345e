"""Reads one object from a git repository, loose or packed.

Source: gitformat-pack(5).
"""

from __future__ import annotations

import bisect
import mmap
import struct
import zlib
from pathlib import Path

OBJECT_BYTES_MAX = 16 << 20
DELTA_DEPTH_MAX = 200
OFFSET_DELTA, NAME_DELTA = 6, 7


def read_object(objects: Path, name: bytes) -> bytes | None:
    """Return an object's content, or None if it is not in this `objects` folder.

    Raises:
        OSError, ValueError, IndexError, struct.error, zlib.error: The repository is unreadable or damaged.
    """
    loose = objects / name.hex()[:2] / name.hex()[2:]
    if loose.is_file():
        return zlib.decompressobj().decompress(loose.read_bytes(), OBJECT_BYTES_MAX).partition(b"\0")[2]
    for path in sorted(objects.glob("pack/*.idx")):
        with _mapped(path) as index:
            if (offset := _find(index, name)) is not None:
                with _mapped(path.with_suffix(".pack")) as pack:
                    return _unpack(index, pack, offset, len(name), DELTA_DEPTH_MAX)
    return None


def _mapped(path: Path) -> mmap.mmap:
    with path.open("rb") as file:
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


def _find(index: mmap.mmap, name: bytes) -> int | None:
    """Return an object's offset in the pack."""
    if index[:8] != b"\xfftOc\0\0\0\2":
        raise ValueError("unknown version of a pack index")
    size, names = len(name), 8 + 256 * 4
    (count,) = struct.unpack_from(">I", index, names - 4)
    place = bisect.bisect_left(range(count), name, key=lambda at: index[names + at * size : names + (at + 1) * size])
    if place == count or index[names + place * size : names + (place + 1) * size] != name:
        return None
    offsets = names + count * (size + 4)
    (offset,) = struct.unpack_from(">I", index, offsets + 4 * place)
    if offset >> 31:
        (offset,) = struct.unpack_from(">Q", index, offsets + 4 * count + 8 * (offset & 0x7FFFFFFF))
    return int(offset)


def _unpack(index: mmap.mmap, pack: mmap.mmap, offset: int, name_bytes: int, depth: int) -> bytes:
    kind, position = pack[offset] >> 4 & 7, _after_number(pack, offset)
    base: int | None = None
    if kind == OFFSET_DELTA:
        distance, end = -1, _after_number(pack, position)
        for byte in pack[position:end]:
            distance = (distance + 1) << 7 | byte & 0x7F
        base, position = offset - distance, end
    elif kind == NAME_DELTA:
        base, position = _find(index, pack[position : position + name_bytes]), position + name_bytes
    inflater, content = zlib.decompressobj(), b""
    while not inflater.eof:
        if position >= len(pack) or len(content) > OBJECT_BYTES_MAX:
            raise ValueError("a packed object is cut off or too large")
        content += inflater.decompress(pack[position : position + 4096])
        position += 4096
    if kind not in (OFFSET_DELTA, NAME_DELTA):
        return content
    if base is None or depth == 0:
        raise ValueError("a delta has no base")
    return _apply(_unpack(index, pack, base, name_bytes, depth - 1), content)


def _after_number(data: mmap.mmap | bytes, position: int) -> int:
    while data[position] & 0x80:
        position += 1
    return position + 1


def _apply(base: bytes, delta: bytes) -> bytes:
    position, result = _after_number(delta, _after_number(delta, 0)), bytearray()
    while position < len(delta):
        if len(result) > OBJECT_BYTES_MAX:
            raise ValueError("a packed object is too large")
        instruction, position = delta[position], position + 1
        if not instruction & 0x80:
            result += delta[position : position + instruction]
            position += instruction
            continue
        fields = 0  # four bytes of offset, then three of size
        for bit in range(7):
            if instruction >> bit & 1:
                fields, position = fields | delta[position] << 8 * bit, position + 1
        start = fields & 0xFFFFFFFF
        result += base[start : start + (fields >> 32 or 0x10000)]
    return bytes(result)
