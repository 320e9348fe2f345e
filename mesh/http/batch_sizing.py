"""Adapts how many ready connections the HTTP server's epoll loop serves in a batch before it lets other tasks run.

Large batches are efficient, because their responses are written together. But an RPC from another node waits for the
current batch, and an API request costs four times as much as a proxied one. So a batch is sized to fit a time budget.
"""

from __future__ import annotations

BATCH_S = 0.0007
LENGTH_MIN, LENGTH_MAX = 4, 24

YIELD_ITERATIONS = 3
"""Event-loop iterations left to other tasks after a full batch of connections.

An RPC needs several iterations, and would otherwise wait for one batch in each.
"""


class BatchSizer:
    """Adapts how many ready HTTP connections the epoll loop serves in one batch, so that other tasks are not delayed.

    `length` is the current batch size. `iterations_to_yield` is the number of event-loop iterations that other tasks
    get before the next batch.

    Args:
        batch_s: The time budget for one batch.
    """

    def __init__(self, batch_s: float = BATCH_S) -> None:
        self._batch_s = batch_s
        self.length = LENGTH_MAX
        self.iterations_to_yield = 0
        self._began = self._ended = 0.0

    def note_full(self, began: float) -> None:
        """Reserve the next event-loop iterations for other tasks, after a full batch of HTTP connections was served.

        `began` is the time at which that batch started.
        """
        self._began = began
        self.iterations_to_yield = YIELD_ITERATIONS

    def note_yield(self, now: float) -> None:
        """Record that the HTTP server skipped an event-loop iteration to let other tasks run.

        It skips a few after each full batch of connections. The first call records when the batch ended, including the
        tasks that it woke. The last call adjusts the batch size to fit the time budget.
        """
        if self.iterations_to_yield == YIELD_ITERATIONS:
            self._ended = now
        self.iterations_to_yield -= 1
        if not self.iterations_to_yield:
            # If the other tasks are slow, a batch may take as long as they do, so that they cannot starve it.
            fits = self._ended - self._began <= max(self._batch_s, now - self._ended)
            self.length = min(LENGTH_MAX, self.length + 1) if fits else max(LENGTH_MIN, self.length - 1)
