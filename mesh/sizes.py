"""Sizes as users write them in app.yaml, settings and command-line flags."""

from __future__ import annotations

import re

DIGITS_MAX = 15
"""Longest whole part of a number. Every such number is exact as a float."""

_SIZE = re.compile(r"(?P<whole>[0-9]+)(?P<fraction>\.[0-9]+)?\s*(?P<unit>[A-Za-z]*)")
_UNIT = re.compile(r"(?:(?P<prefix>[kmgt])(?P<binary>i)?)?b?")
_POWERS = {None: 0, "k": 1, "m": 2, "g": 3, "t": 4}
_UNITS = (
    ("Ti", 1 << 40), ("T", 10**12), ("Gi", 1 << 30), ("G", 10**9), ("Mi", 1 << 20), ("M", 10**6), ("Ki", 1 << 10),
    ("K", 10**3), ("B", 1),
)  # fmt: skip


def parse_size(text: str) -> int:
    """Convert a size such as "512MB", "1.5 GiB" or "4096" to bytes.

    K, M, G and T are powers of 1000; Ki, Mi, Gi and Ti are powers of 1024. A final B, a space before the unit and
    letter case make no difference. A number without a unit is a count of bytes. A fraction of a byte is dropped.

    Raises:
        ValueError: The text is not a size. The message gives the cause and leaves it to the caller to name the value.
    """
    text = text.strip()
    found = _SIZE.fullmatch(text)
    if found is None:
        raise ValueError(_syntax_error(text))
    unit = _UNIT.fullmatch(found["unit"].lower())
    if unit is None:
        raise ValueError(f"unknown unit {found['unit'][:20]!r}; use B, KB, MB, GB, TB, KiB, MiB, GiB or TiB")
    if len(found["whole"]) > DIGITS_MAX:
        raise ValueError(f"the number has more than {DIGITS_MAX} digits")
    factor: int = (1024 if unit["binary"] else 1000) ** _POWERS[unit["prefix"]]
    if found["fraction"] is None:
        return int(found["whole"]) * factor
    if factor == 1:
        raise ValueError("a size in bytes must be a whole number; add a unit, as in 1.5GB")
    return int(float(found["whole"] + found["fraction"]) * factor)


def manifest_size(size_bytes: int) -> str:
    """Write a size exactly, as app.yaml gives it: 128Mi, 500M."""
    if size_bytes == 0:
        return "0B"
    return next(f"{size_bytes // factor}{unit}" for unit, factor in _UNITS if size_bytes % factor == 0)


def format_decimal_size(size: float) -> str:
    """Write a number of bytes in powers of 1000, as hosting providers state their allowances."""
    power = sum(size >= 999.5 * 1000**step for step in range(5))
    return f"{size / 1000**power:.3g} {('B', 'kB', 'MB', 'GB', 'TB', 'PB')[power]}"


def _syntax_error(text: str) -> str:
    if re.match(r"-[0-9]", text):
        return "a size cannot be negative"
    if re.match(r"[0-9]+,[0-9]", text):
        return "a size cannot contain a comma; write 1.5GB or 1500MB"
    return "expected a number and a unit, such as 512MB or 1.5GiB"
