"""The one shape of every protocol machine in this project.

A machine does no I/O. Inputs (`receive`, `propose`, `tick`, …) only change its state; `take_output()` drains what
it wants done as one frozen value; `next_deadline()` says when it wants to be woken. Time and randomness come in as
arguments, so that the same inputs in the same order give the same outputs, byte for byte.

Source: the shape of aioquic's `quic/connection.py` (`get_timer`, `handle_timer`, `datagrams_to_send`).
"""

from __future__ import annotations

from math import ceil, inf
from typing import Protocol, TypeVar

OutputT_co = TypeVar("OutputT_co", covariant=True)

ASLEEP = inf
"""What `next_deadline()` returns when only an input can make the machine act."""

BEAT_S = 1.0

PATIENCE_S = 0.2
"""So late may a shell be on purpose with a deadline that was far away. It is longer than the heartbeats of a leader are
apart, which wake every voter of an idle mesh."""


def on_beat(due: float) -> float:
    """The first beat from then on. What is not urgent is done on it, so that a node at rest wakes once for all."""
    return ceil(due / BEAT_S) * BEAT_S


class Machine(Protocol[OutputT_co]):
    """What `mesh.loop.driver.drive` and the simulator need of a machine; times are seconds on one monotonic clock."""

    def tick(self, now: float) -> None:
        """Take note of the time; fires every timer that is due. Calling it early or twice changes nothing."""

    def next_deadline(self) -> float:
        """The time of the next timer, or `ASLEEP`. Never earlier than the last `now` unless something is due."""

    def take_output(self) -> OutputT_co:
        """What is to be done since the last call, drained: a second call returns an empty output."""
