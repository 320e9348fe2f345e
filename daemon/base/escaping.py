"""Escapes the control characters in text that may be shown on a terminal."""

from __future__ import annotations

import unicodedata


def clean(text: str) -> str:
    """Escape control characters other than line breaks and tabs, so that no name or log line commands a terminal."""
    if text.isprintable():
        return text
    return "".join(char if char in "\n\t" or is_harmless(char) else escape(char) for char in text)


def one_line(text: str) -> str:
    """Escape control characters and line breaks, so that a name cannot pass for another line of output."""
    return clean(text).replace("\n", "\\n")


def is_harmless(char: str) -> bool:
    # Persian, Indic scripts and emoji need the two joiners. Unassigned characters (Cn) include newer emoji.
    return char in "\u200c\u200d" or unicodedata.category(char) not in ("Cc", "Cf", "Cs", "Co", "Zl", "Zp")


def escape(char: str) -> str:
    number = ord(char)
    if number < 256:
        return f"\\x{number:02x}"
    return f"\\u{number:04x}" if number < 65_536 else f"\\U{number:08x}"
