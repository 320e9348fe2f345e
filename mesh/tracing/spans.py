"""Spans, while they are recorded and when they are finished. Times are Unix nanoseconds."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Sequence

from mesh.dataclass import dataclass
from mesh.tracing.context import TraceContext

TEXT_CHARACTERS_MAX = 128
"""The maximum length of a span's name, and of each attribute's value."""

_HTTP_METHODS = frozenset(("CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"))


@dataclass(frozen=True, slots=True)
class Span:
    """One finished operation of a trace."""

    trace_id: bytes
    span_id: bytes
    parent_id: bytes  # empty for a root span
    name: str
    kind: str  # "server", "client" or "internal"
    start_ns: int
    end_ns: int
    attributes: tuple[tuple[str, str], ...]
    numbers: tuple[tuple[str, int], ...]  # the attributes whose values are integers
    is_error: bool


AddSpans = Callable[[Sequence[Span]], None]
"""Queues finished spans for export, without blocking."""


class OpenSpan:
    """A tracing span whose operation is still running.

    When it finishes, empty attributes are dropped, and an `error.type` attribute marks it as failed.
    """

    def __init__(self, parent: TraceContext, service: str, kind: str, start_ns: int | None = None) -> None:
        self.context = TraceContext(parent.trace_id, (1 + secrets.randbelow(2**64 - 1)).to_bytes(8), parent.flags)
        self.name = service
        self.attributes: dict[str, str | int] = {"service.name": service}
        self._parent_id = parent.span_id
        self._kind = kind
        self._start_ns = time.time_ns() if start_ns is None else start_ns

    def describe_http(self, method: str, target: str, status: int) -> None:
        """Name the span after an HTTP request's method and target, and record the method and status as attributes.

        `target` is a route template or an app name, never text from the client. `status` is 0 if there was no response.
        """
        is_known = method in _HTTP_METHODS
        self.name = f"{method if is_known else 'HTTP'} {target}".rstrip()
        self.attributes["http.request.method"] = method if is_known else "_OTHER"
        if status:
            self.attributes["http.response.status_code"] = status
        if status >= 500:
            self.attributes.setdefault("error.type", str(status))

    def finish(self) -> Span:
        items = sorted(self.attributes.items())
        return Span(
            self.context.trace_id,
            self.context.span_id,
            self._parent_id,
            self.name[:TEXT_CHARACTERS_MAX],
            self._kind,
            self._start_ns,
            max(self._start_ns, time.time_ns()),  # the clock may have been set back
            tuple((name, value[:TEXT_CHARACTERS_MAX]) for name, value in items if isinstance(value, str) and value),
            tuple((name, value) for name, value in items if isinstance(value, int)),
            bool(self.attributes.get("error.type")),
        )
