"""What a proposer remembers of each request, and the queue of those that wait for a session."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Iterator

from mesh.dataclass import dataclass
from mesh.machine import ASLEEP
from mesh.names import NodeId


@dataclass(slots=True)
class OwnSession:
    session_id: bytes
    sequence: int = 0  # of the last request


@dataclass(slots=True, eq=False)
class Request:
    """One request on its way; `token` None: it opens a session."""

    token: int | None
    entry: bytes
    needs_session: bool
    deadline: float
    session: OwnSession | None = None
    attempt: int | None = None
    asked: NodeId | None = None
    attempt_until: float = ASLEEP
    next_at: float = 0.0
    tries: int = 0
    may_have_arrived: bool = False
    reason: str = "no leader is known"
    was_sent: bool = False
    is_queued: bool = False

    def __lt__(self, other: Request) -> bool:
        return self.deadline < other.deadline


class RequestQueue:
    """Requests in the order in which they get a session.

    The first deadline is known without a look at each: it is asked for after every input, and a node that gets slower
    as its queue grows does not catch up with a flood.
    """

    def __init__(self) -> None:
        self._requests: deque[Request] = deque()
        self._by_deadline: list[Request] = []  # a heap; one that has left stays in it until it is the first

    def __len__(self) -> int:
        return len(self._requests)

    def __iter__(self) -> Iterator[Request]:
        return iter(self._requests)

    def insert(self, place: int, request: Request) -> None:
        request.is_queued = True
        self._requests.insert(place, request)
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
        return self._by_deadline[0].deadline if self._by_deadline else ASLEEP
