"""Mutations of inputs: of bits, of the parser's keywords and of lengths, and the splicing of two inputs.

Source: Zalewski, "Binary fuzzing strategies: what works, what doesn't" (2014).
"""

from __future__ import annotations

import random
from collections.abc import Sequence

BYTES_MAX = 4096
SWOLLEN_BYTES = 64 * 1024
"""What one read brings, and the longest manifest."""

ROUNDS_MAX = 6
TELLING = (b"\0", b"\1", b"\x7f", b"\x80", b"\xff", b"\0\0", b"\xff\xff", b"\x7f\xff\xff\xff", b"\x80\0\0\0")
"""Where signs, lengths and counters turn over."""


def changed(raw: bytes, others: Sequence[bytes], words: Sequence[bytes], rng: random.Random) -> bytes:
    """This input after one to six changes; never longer than `BYTES_MAX`."""
    for _ in range(rng.randint(1, ROUNDS_MAX)):
        raw = _once(raw, others, words, rng)
    return raw[:BYTES_MAX]


def swollen(raw: bytes, size_bytes: int, rng: random.Random) -> bytes:
    """A few of its bytes again and again, up to this size: what costs most is mostly much of something small."""
    at = int(rng.random() * len(raw))
    part = raw[at : at + 1 + int(rng.random() ** 2 * 24)] or b"\0"
    return raw[:at] + part * (max(0, size_bytes - len(raw)) // len(part)) + raw[at:]


def _once(raw: bytes, others: Sequence[bytes], words: Sequence[bytes], rng: random.Random) -> bytes:
    at = int(rng.random() * (len(raw) + 1))
    until = min(len(raw), at + int(rng.random() ** 3 * 40))
    match int(rng.random() * 9):
        case 0 if at < len(raw):
            return raw[:at] + bytes((raw[at] ^ 1 << int(rng.random() * 8),)) + raw[at + 1 :]
        case 1 if at < len(raw):
            return raw[:at] + bytes(((raw[at] + int(rng.random() * 16) - 8) % 256,)) + raw[at + 1 :]
        case 2:
            word = rng.choice(words)
            return raw[:at] + word + raw[at:]
        case 3:
            word = rng.choice(words)
            return raw[:at] + word + raw[at + len(word) :]
        case 4:
            word = rng.choice(TELLING)
            return raw[:at] + word + raw[at + len(word) :]
        case 5:
            return raw[:at] + raw[until:]
        case 6:
            return raw[:until] + raw[at:until] * int(1 + rng.random() ** 4 * 60) + raw[until:]
        case 7:
            return raw[:at]
        case _:
            other = rng.choice(others)
            return raw[:at] + other[int(rng.random() * len(other)) :]
