"""Formats sizes for people."""

from __future__ import annotations


def format_size(size_bytes: int) -> str:
    """Format a size for people: 512 B, 3.4 KiB, 12 MiB."""
    value, unit = float(size_bytes), "B"
    for larger in ("KiB", "MiB", "GiB", "TiB"):
        if value < 1000:
            break
        value, unit = value / 1024, larger
    return f"{value:.0f} {unit}" if unit == "B" or value >= 9.95 else f"{value:.1f} {unit}"
