"""The interface between the export process's queues and the senders."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, TypeVar

from mesh.dataclass import dataclass

Item_contra = TypeVar("Item_contra", contravariant=True)


@dataclass(frozen=True, slots=True)
class Target:
    """A destination's address and credentials. They must stay out of logs and errors."""

    url: str
    token: str = ""  # an API token, or a webhook's signing secret
    headers: tuple[tuple[str, str], ...] = ()

    def __repr__(self) -> str:
        return "Target(...)"


@dataclass(frozen=True, slots=True)
class Delivery:
    """The result of sending one batch. Items that are neither rejected nor to be retried were accepted."""

    rejected: int = 0  # refused permanently; they count as dropped
    retry: tuple[int, ...] = ()  # positions in the batch
    retry_after_s: float = 0.0  # the shortest wait that the destination asked for
    is_too_large: bool = False  # nothing was accepted, and a smaller batch may be
    is_misconfigured: bool = False  # the credentials or the address are wrong, so retries should be rare
    error: str = ""  # one line for the user, without secrets


class Sink(Protocol[Item_contra]):
    """Sends one kind of item to one destination, on a thread of its own."""

    items_max: int
    """The size of the largest batch."""

    def send(self, batch: Sequence[Item_contra]) -> Delivery:
        """Make one attempt, within a time limit. A failure of the network or the destination is a result."""

    def close(self) -> None: ...
