"""The checksums of a chunk of a file: a CRC-32 for each of its blocks.

A block of zeros has the checksum 0, and trailing zeros are left out, so a file's length does not affect them.
"""

from __future__ import annotations

import struct
from zlib import crc32

BLOCK_BYTES = 4096
BLOCKS = 16
CHUNK_BYTES = BLOCKS * BLOCK_BYTES

_SUMS = struct.Struct(f"<{BLOCKS}I")
_ZEROS = memoryview(bytes(BLOCK_BYTES))
_OF_ZEROS = crc32(_ZEROS)


def of_block(block: bytes | memoryview) -> int:
    if not block:
        return 0
    if len(block) == BLOCK_BYTES:
        return crc32(block) ^ _OF_ZEROS
    return crc32(_ZEROS[len(block) :], crc32(block)) ^ _OF_ZEROS


def of_blocks(data: bytes | memoryview, count: int) -> list[int]:
    """Return the checksums of `count` blocks, which hold `data` and then zeros."""
    view, whole = memoryview(data), len(data) - len(data) % BLOCK_BYTES
    sums = [crc32(view[start : start + BLOCK_BYTES]) ^ _OF_ZEROS for start in range(0, whole, BLOCK_BYTES)]
    if whole < len(data):
        sums.append(of_block(view[whole:]))
    return sums + [0] * (count - len(sums))


def of_chunk(data: bytes) -> bytes:
    return pack(of_blocks(data, BLOCKS))


def pack(sums: list[int]) -> bytes:
    return _SUMS.pack(*sums).rstrip(b"\0")


def unpack(sums: bytes) -> list[int]:
    return list(_SUMS.unpack(sums.ljust(_SUMS.size, b"\0")))


def block_count(sums: bytes) -> int:
    """Return the number of a chunk's blocks up to the last one that is not zero."""
    return -(-len(sums) * BLOCKS // _SUMS.size)


def wrong_blocks(sums: bytes, data: bytes) -> set[int]:
    found = of_chunk(data)
    if found == sums:
        return set()
    return {number for number, pair in enumerate(zip(unpack(sums), unpack(found), strict=True)) if pair[0] != pair[1]}


def block_of(data: bytes, number: int) -> bytes:
    return data[number * BLOCK_BYTES : (number + 1) * BLOCK_BYTES]


def best_blocks(sums: bytes, preferred: bytes, other: bytes) -> bytes:
    """Return a chunk with the blocks of `preferred`, except where only those of `other` match the checksums."""
    blocks = []
    for number, expected in enumerate(unpack(sums)):
        block = block_of(preferred, number)
        if of_block(block) != expected and of_block(block_of(other, number)) == expected:
            block = block_of(other, number)
        blocks.append(block.ljust(BLOCK_BYTES, b"\0"))
    return b"".join(blocks).rstrip(b"\0")
