"""The interface that each telemetry sender (OTLP, InfluxDB, Slack and others) implements to deliver a batch."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Target:
    """A telemetry destination's URL and credentials. They must stay out of logs and errors."""

    url: str
    token: str = ""  # an API token, or a webhook's signing secret
    headers: tuple[tuple[str, str], ...] = ()

    def __repr__(self) -> str:
        return "Target(...)"


@dataclass(frozen=True, slots=True)
class Delivery:
    """The result of sending one batch of telemetry. Items that are neither rejected nor to be retried were accepted."""

    rejected: int = 0  # refused permanently; they count as dropped
    retry: tuple[int, ...] = ()  # positions in the batch
    retry_after_s: float = 0.0  # the shortest wait that the destination asked for
    is_too_large: bool = False  # nothing was accepted, and a smaller batch may be
    is_misconfigured: bool = False  # the credentials or the address are wrong, so retries should be rare
    error: str = ""  # one line for the user, without secrets


class Sink[Item](Protocol):
    """Sends batches of one kind of telemetry, such as log lines, to one external service, on a thread of its own."""

    items_max: int
    """The size of the largest batch."""

    def send(self, batch: Sequence[Item]) -> Delivery:
        """Make one attempt, within a time limit. A failure of the network or the destination is a result."""

    def close(self) -> None: ...
