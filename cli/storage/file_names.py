"""Differences between operating systems in which file names are valid and which are the same."""

from __future__ import annotations

import re
import sys
import unicodedata
from pathlib import PurePath

SYSTEM: str = sys.platform

_NOT_ON_WINDOWS = re.compile(
    r'[\x00-\x1f\\:*?"<>|]|[. ]\Z|\A(?:CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|(?:COM|LPT)[0-9¹²³]) *(?:\.|\Z)', re.IGNORECASE
)
"""Separators, drives and streams, wildcards, endings that Windows drops, and the names of devices."""


def is_valid(name: str) -> bool:
    """Return whether this part of a key names an ordinary entry of a folder on this system."""
    return name != ".." and "\0" not in name and not (SYSTEM == "win32" and _NOT_ON_WINDOWS.search(name))


def folded(path: PurePath | str) -> str:
    """Return a text that is equal for paths that this system's default file system treats as the same file."""
    if SYSTEM == "darwin":
        return unicodedata.normalize("NFD", str(path).lower())
    return str(path).lower() if SYSTEM == "win32" else str(path)
