"""The common interface of all protocol state machines.

A state machine does no I/O. Inputs (`receive`, `propose`, `tick`, …) only change its state, `take_output()` returns the
pending effects as one frozen value, and `next_deadline()` says when to wake it. Time and randomness are arguments, so
the same inputs in the same order give byte-identical outputs.

Source: the shape of aioquic's `quic/connection.py` (`get_timer`, `handle_timer`, `datagrams_to_send`).
"""

from __future__ import annotations

from math import ceil, inf
from typing import Protocol

NO_DEADLINE = inf
"""The value of `next_deadline()` when no timer is pending, so that only an input can make the state machine act."""

TIMER_GRID_S = 1.0

TIMER_SLACK_S = 0.2
"""How late a driver may fire a distant timer in order to share a wake-up. It exceeds the leader's heartbeat
interval, at which every voter of an idle mesh wakes anyway.
"""


def align_to_grid(due: float) -> float:
    """Round a time up to a multiple of `TIMER_GRID_S`, so that an idle node wakes once for all non-urgent timers."""
    return ceil(due / TIMER_GRID_S) * TIMER_GRID_S


class Machine[OutputT](Protocol):
    """An I/O-free state machine that `mesh.loop.driver` or the simulator runs. Times are monotonic seconds."""

    def tick(self, now: float) -> None:
        """Advance the time and fire every timer that is due. Calling this early or twice is harmless."""

    def next_deadline(self) -> float:
        """Return the time at which `tick` must next be called, or `NO_DEADLINE` (infinity) if no timer is pending.

        The time is in the past only if a timer is overdue.
        """

    def take_output(self) -> OutputT:
        """Return and clear the effects that have accumulated since the last call."""
