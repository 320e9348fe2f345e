"""The case folding by which `citext` values are compared. Indexes store its result, so it must never change."""

from __future__ import annotations

from query.context import interrupts

_NEWER_CAPITALS = frozenset(
    (0x1C89, 0xA7CB, 0xA7CC, 0xA7CE, 0xA7D2, 0xA7D4, 0xA7DA, 0xA7DC, *range(0x10D50, 0x10D66), *range(0x16EA0, 0x16EB9))
)
"""Letters that are newer than Unicode 14. They are left alone, so that all versions of Python agree."""


def folded_case(text: str) -> str:
    """Lower each character by itself, as PostgreSQL does in the `C.UTF-8` locale."""
    if text.isascii():
        return text.lower()
    return "".join([each if ord(each) in _NEWER_CAPITALS else each.lower()[0] for each in interrupts.checked(text)])
