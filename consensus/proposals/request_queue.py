"""The proposer's per-request state, and the queue of requests that wait for a client session."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Iterator

from mesh.dataclass import dataclass
from mesh.machine import NO_DEADLINE
from mesh.names import NodeId


@dataclass(slots=True)
class OwnSession:
    session_id: bytes
    sequence: int = 0  # of the last request


@dataclass(slots=True, eq=False)
class Request:
    """The state of one pending proposal. `token` is None for an internal request that opens a session."""

    token: int | None
    entry: bytes
    needs_session: bool
    deadline: float
    session: OwnSession | None = None
    attempt: int | None = None
    target: NodeId | None = None
    attempt_until: float = NO_DEADLINE
    next_at: float = 0.0
    tries: int = 0
    may_have_arrived: bool = False
    reason: str = "no leader is known"
    was_sent: bool = False
    is_queued: bool = False

    def __lt__(self, other: Request) -> bool:
        return self.deadline < other.deadline


class RequestQueue:
    """Proposals that wait for a client session, in FIFO order.

    A heap provides the earliest deadline, which is needed after every input. A linear scan would slow the node down as
    the queue grows, so it could not recover from a burst.
    """

    def __init__(self) -> None:
        self._requests: deque[Request] = deque()
        self._by_deadline: list[Request] = []  # a heap with lazy deletion

    def __len__(self) -> int:
        return len(self._requests)

    def __iter__(self) -> Iterator[Request]:
        return iter(self._requests)

    def insert(self, position: int, request: Request) -> None:
        request.is_queued = True
        self._requests.insert(position, request)
        heapq.heappush(self._by_deadline, request)

    def remove(self, request: Request) -> None:
        request.is_queued = False
        self._requests.remove(request)
        if len(self._by_deadline) > 2 * len(self._requests):
            self._by_deadline = sorted(self._requests)
        while self._by_deadline and not self._by_deadline[0].is_queued:
            heapq.heappop(self._by_deadline)

    def take(self) -> Request:
        self.remove(request := self._requests[0])
        return request

    def first_deadline(self) -> float:
        return self._by_deadline[0].deadline if self._by_deadline else NO_DEADLINE
