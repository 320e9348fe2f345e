"""PostgreSQL's hash functions, from which programs derive the keys of advisory locks.

Source: PostgreSQL 15, `hashfn.c` (Jenkins's lookup3) on a little-endian machine.
"""

from __future__ import annotations

import struct

from query.context import interrupts
from query.functions.library import Library

LIBRARY = Library()

WORD = 2**32 - 1


def _rotated(word: int, bits: int) -> int:
    """Rotate the low 32 bits to the left."""
    return (word << bits | (word & WORD) >> 32 - bits) & WORD


def _mixed(a: int, b: int, c: int) -> tuple[int, int, int]:
    for bits in (4, 6, 8, 16, 19, 4):
        a, b, c = b, c + b & WORD, (a - c ^ _rotated(c, bits)) & WORD
    return a, b, c


def hash_bytes(data: bytes, seed: int = 0) -> int:
    """Return the unsigned 64-bit hash. Without a seed, its low half is the 32-bit hash."""
    a = b = c = 0x9E3779B9 + len(data) + 3923095
    if seed:
        a, b, c = _mixed(a + (seed >> 32 & WORD), b + (seed & WORD), c)
    whole = len(data) - len(data) % 12
    for x, y, z in interrupts.checked(struct.iter_unpack("<3I", data[:whole])):
        a, b, c = _mixed(a + x, b + y, c + z)
    x, y, z = struct.unpack("<3I", data[whole:].ljust(12, b"\0"))
    a, b, c = a + x, b + y, c + (z << 8)
    for bits in (14, 11, 25, 16, 4, 14, 24):
        a, b, c = b, (c ^ b) - _rotated(b, bits) & WORD, a
    return int(a << 32 | b)


def _signed(number: int, bits: int) -> int:
    half = 1 << bits - 1
    return (number + half) % (2 * half) - half


@LIBRARY.scalar("hashtext", "hashname")
def hash_text(text: str) -> int:
    return _signed(hash_bytes(text.encode()), 32)


@LIBRARY.scalar("hashtextextended", "hashnameextended")
def hash_text_extended(text: str, seed: int) -> int:
    return _signed(hash_bytes(text.encode(), seed), 64)


@LIBRARY.scalar("hashint2", "hashint4", "hashint8")
def hash_integer(number: int) -> int:
    high = number >> 32
    return _signed(hash_bytes(struct.pack("<I", (number ^ (~high if number < 0 else high)) & WORD)), 32)
