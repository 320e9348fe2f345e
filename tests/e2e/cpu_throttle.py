"""Limits a process to a tenth of a CPU, as a container's quota does: ten milliseconds in every hundred."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

PERIOD_S = 0.1


@contextmanager
def starved(pid: int, share: float = 0.1) -> Iterator[None]:
    """Stop the process for all but this share of the time."""
    ended = threading.Event()

    def hold() -> None:
        with suppress(ProcessLookupError):
            while not ended.is_set():
                os.kill(pid, signal.SIGSTOP)
                ended.wait((1 - share) * PERIOD_S)
                os.kill(pid, signal.SIGCONT)
                ended.wait(share * PERIOD_S)

    holder = threading.Thread(target=hold, name="starved")
    holder.start()
    try:
        yield
    finally:
        ended.set()
        holder.join()
