"""Splits the fast-changing fields (gauges) from an API response that is pushed to the dashboard.

A gauge is a field that changes all the time, such as an age. Sending a whole document for each such change would be a
constant stream, so a `gauges` message carries these values alone. A gauge is named by a dotted path. A `*` stands for
every item of a list, and the value is then a list: `{"nodes.*.heard_s": [0.0, 0.4, null]}`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any


def split_gauges(document: Mapping[str, Any], paths: Iterable[str]) -> tuple[Mapping[str, Any], dict[str, Any]]:
    """Return a copy of the document with its gauges set to None, and their values by path."""
    values = {}
    for path in paths:
        document, values[path] = _split(document, path.split("."))
    return document, values


def _split(value: Any, path: Sequence[str]) -> tuple[Any, Any]:
    if not path:
        return None, value
    if path[0] == "*":
        pairs = [_split(item, path[1:]) for item in value]
        return [rest for rest, _ in pairs], [gauge for _, gauge in pairs]
    rest, gauge = _split(value[path[0]], path[1:])
    return {**value, path[0]: rest}, gauge
