"""The messages between the daemon and the child process that sends its telemetry. See also `daemon.base.child_job`.

    daemon   {"configure": [DESTINATION], "node": NAME, "mesh": ID, "logs": PATH, "cursors": PATH}    first
             {"items": [ITEM], "signal": SIGNAL, "to": [KEY]}
             {"attempt": NUMBER, "destination": DESTINATION, "signal": SIGNAL, "items": [ITEM]}
             {"stop": true}                                                                           last
    process  {"progress": PROGRESS, "key": KEY, "signal": SIGNAL}
             {"attempt": NUMBER, "delivery": DELIVERY} or {"attempt": NUMBER, "invalid": [WHAT, WHY, HINT]}
             {"result": {}} or {"error": …}                                                           last

An attempt bypasses the queues. Without items it only checks the destination's address.
"""

from __future__ import annotations

import json
from typing import Any

from daemon.monitoring.export.items import LogLine, Notice, Point, PointKind, Span

Item = Point | LogLine | Span | Notice
Message = dict[str, Any]

FLUSH_S = 3.0
"""The time that the process has to empty its queues after "stop"."""

CLASSES: dict[str, Any] = {"metrics": Point, "logs": LogLine, "traces": Span, "alerts": Notice}


def to_line(message: Message) -> bytes:
    return json.dumps(message, separators=(",", ":"), default=_plain).encode() + b"\n"


def to_item(signal: str, fields: list[Any]) -> Item:
    """Rebuild an item that `to_line` has encoded."""
    values = [_frozen(field) for field in fields]
    if signal == "metrics":
        values[1] = PointKind(values[1])
    elif signal == "traces":
        values[:3] = map(bytes.fromhex, values[:3])
    item: Item = CLASSES[signal](*values)
    return item


def _plain(value: Any) -> Any:
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, PointKind):
        return value.value
    return [getattr(value, name) for name in value.__slots__]


def _frozen(value: Any) -> Any:
    return tuple(map(_frozen, value)) if isinstance(value, list) else value
