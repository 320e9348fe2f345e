"""The `traceparent` header of W3C Trace Context."""

from __future__ import annotations

import re
from collections.abc import Iterable

from mesh.dataclass import dataclass

HEADER = b"traceparent"
STATE_HEADER = b"tracestate"

SAMPLED = 0x01
RANDOM_ID = 0x02

_TRACEPARENT = re.compile(rb"([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?")


@dataclass(frozen=True, slots=True)
class TraceContext:
    """The trace id, span id and flags that a W3C `traceparent` header carries."""

    trace_id: bytes
    span_id: bytes  # empty before a new trace's first span
    flags: int

    @property
    def is_sampled(self) -> bool:
        return bool(self.flags & SAMPLED)

    def traceparent(self) -> bytes:
        return f"00-{self.trace_id.hex()}-{self.span_id.hex()}-{self.flags:02x}".encode()


def parse_traceparent(value: bytes) -> TraceContext | None:
    """Parse the header's value, or return None if it is malformed. Later versions may append fields."""
    found = _TRACEPARENT.fullmatch(value)
    if found is None or found[1] == b"ff" or (found[1] == b"00" and found[5] is not None):
        return None
    trace_id, span_id = bytes.fromhex(found[2].decode()), bytes.fromhex(found[3].decode())
    if not any(trace_id) or not any(span_id):
        return None
    return TraceContext(trace_id, span_id, int(found[4], 16) & (SAMPLED | RANDOM_ID))


def context_of(headers: Iterable[tuple[bytes, bytes]]) -> TraceContext | None:
    """Return the caller's context, or None unless the request has exactly one valid `traceparent`."""
    values = [value for name, value in headers if name == HEADER]
    return parse_traceparent(values[0]) if len(values) == 1 else None
