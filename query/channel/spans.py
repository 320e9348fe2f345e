"""Queue the tracing spans of SQL statements, and send them from the SQL process to the daemon.

The process sends one batch at a time, and only after the socket has taken the previous one. While the queue is full it
samples no further statement, so a daemon that does not read costs the process no memory.
"""

from __future__ import annotations

import random

import trio

from mesh.dataclass import dataclass
from mesh.tracing.context import TraceContext
from mesh.tracing.sampling import Sampler
from mesh.tracing.spans import Span
from mesh.versioned import Codec, Limits
from query.channel.endpoint import NodeChannel
from query.channel.messages import SpanBatch

STATEMENTS_PER_SECOND_MAX = 500
QUEUED_MAX = 512
BATCH_S = 0.25

_SPANS = Codec(Limits(total_bytes_max=1024 * 1024))


@_SPANS.message("spans")
@dataclass(frozen=True, slots=True)
class _Spans:
    spans: tuple[Span, ...]


def read_batch(batch: SpanBatch) -> tuple[Span, ...]:
    """Decode a batch. Raises ProtocolError if it is malformed."""
    return _SPANS.decode(batch.payload, _Spans).spans


class SpanQueue:
    """A bounded queue of finished tracing spans that the SQL process has yet to send to the daemon."""

    def __init__(self) -> None:
        self._sampler = Sampler(random.Random(), per_second_max=STATEMENTS_PER_SECOND_MAX)
        self._spans: list[Span] = []
        self._added = trio.Event()

    def admits(self, now: float, parent: TraceContext) -> bool:
        """Decide whether to trace a statement with this context."""
        return len(self._spans) < QUEUED_MAX and self._sampler.sample(now, parent) is not None

    def add(self, span: Span) -> None:
        if len(self._spans) < 2 * QUEUED_MAX:  # room for the statements that were admitted before the queue filled
            self._spans.append(span)
            self._added.set()

    async def send_batches(self, line: NodeChannel) -> None:
        """Send the spans to the daemon until cancelled, and then those that are left."""
        try:
            while True:
                if not self._spans:
                    self._added = trio.Event()
                    await self._added.wait()
                await trio.sleep(BATCH_S)
                self._send(line)
        finally:
            self._send(line)

    def _send(self, line: NodeChannel) -> None:
        if self._spans and not line.has_backlog:
            batch, self._spans = self._spans[:QUEUED_MAX], self._spans[QUEUED_MAX:]
            line.say(SpanBatch(_SPANS.encode(_Spans(tuple(batch)))))
