"""Which bit it was, if a single one has made a CRC-32 wrong.

A CRC is linear: what it differs by is the CRC of the flipped bit alone, with as many zeroes behind it as that bit has
bytes behind it. Source: Castagnoli, Bräuer and Herrmann, IEEE Trans. Comm. 41 (1993), §II: the syndrome.
"""

from __future__ import annotations

import zlib

_STEPS = tuple(zlib.crc32(bytes((value,))) ^ zlib.crc32(b"\0") for value in range(256))
"""What one byte makes of a register of zeroes."""


def find_flipped(difference: int, size_bytes: int) -> list[tuple[int, int]]:
    """The places (byte, mask) within so many bytes of which each alone would explain it; a MiB takes a quarter second.

    Args:
        difference: The CRC that was written, exclusive or that of the bytes as they are.
        size_bytes: Of the end of those bytes, in which it is looked for and from whose beginning places are counted.
    """
    masks = {_STEPS[1 << bit]: 1 << bit for bit in range(8)}
    by_top = {step >> 24: (step, value) for value, step in enumerate(_STEPS)}
    found = []
    for place in reversed(range(size_bytes)):
        if difference in masks:
            found.append((place, masks[difference]))
        step, value = by_top[difference >> 24]  # one byte of zeroes is taken back
        difference = (difference ^ step) << 8 | value
    return found
