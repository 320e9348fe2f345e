"""Writes a YAML value on one line.

Releases store this text, and nodes compare it to see whether an app has changed, so its spelling must never change.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable

_UNSAFE_IN_YAML = re.compile("[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")


def quoted(text: str) -> str:
    """Write a JSON string, in which the characters that YAML refuses or reads as line breaks are escaped too."""
    return _UNSAFE_IN_YAML.sub(lambda found: f"\\u{ord(found[0]):04x}", json.dumps(text, ensure_ascii=False))


def flow_list(items: Iterable[str]) -> str:
    """Join items that are already written as YAML."""
    return "[" + ", ".join(items) + "]"


def flow_mapping(entries: Iterable[tuple[str, str]]) -> str:
    """Join keys and values that are already written as YAML."""
    return "{" + ", ".join(f"{key}: {value}" for key, value in entries) + "}"
