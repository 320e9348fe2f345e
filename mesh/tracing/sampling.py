"""The decision whether to trace an operation. No I/O."""

from __future__ import annotations

import random
from collections import deque

from mesh.tracing.context import SAMPLED, TraceContext

REQUESTS_PER_SECOND_MAX = 100
"""The most requests that one node traces per second. Its ingress and its API are counted separately."""


class Sampler:
    """Decides which operations to trace, up to a limit per second.

    It follows the sampled flag of an incoming trace context, and samples the fraction `rate` of operations without one.
    """

    def __init__(self, rng: random.Random, rate: float = 0.0, per_second_max: int = REQUESTS_PER_SECOND_MAX) -> None:
        self.rate = rate
        self._rng = rng
        self._sampled_at: deque[float] = deque(maxlen=per_second_max)

    def sample(self, now: float, caller: TraceContext | None) -> TraceContext | None:
        """Decide whether to trace an operation. Return the trace context for its span, or None to skip tracing.

        That is the caller's context if there is one, and otherwise a new trace.
        """
        if not (self._rng.random() < self.rate if caller is None else caller.is_sampled):
            return None
        recent = self._sampled_at
        if len(recent) == recent.maxlen and now - recent[0] < 1.0:
            return None
        recent.append(now)
        return caller or TraceContext(self._rng.randrange(1, 1 << 128).to_bytes(16), b"", SAMPLED)
