"""The ingress request log: a record of each request in bounded ring buffers, and totals since startup.

Each app has its own buffer, so that a busy app does not evict the requests of a quiet one. Failed requests are also
kept in a shared buffer, so that heavy successful traffic does not evict them.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Container
from enum import StrEnum

from mesh.dataclass import dataclass
from mesh.http.messages import Endpoints
from mesh.names import NodeId
from scheduler.ingress.traffic import Traffic

RECENT_MAX = 1_000
"""The records that are kept of one app, unless its equal share of `RECENT_TOTAL` is smaller."""

RECENT_TOTAL = 3_000
FAILED_MAX = 2_000
PATH_BYTES_MAX = 200


class End(StrEnum):
    """The outcome of a proxied request, from the client's point of view."""

    SERVED = "served"
    UPGRADED = "upgraded"  # a WebSocket or another protocol, and it is over
    NO_APP = "no-app"
    NO_REPLICA = "no-replica"
    BUSY = "busy"
    UNREACHABLE = "unreachable"  # no replica took the connection: nothing was done
    NO_ANSWER = "no-answer"  # sent, and nothing came back: it may have been done
    TIMED_OUT = "timed-out"
    BAD_ANSWER = "bad-answer"
    BROKEN = "broken"  # torn after the response had begun
    CLIENT_GONE = "client-gone"
    REFUSED = "refused"  # the client broke HTTP or a limit
    DENIED = "denied"  # by the app's `http.allow` or `http.password`
    NO_PASSWORD = "no-password"  # the secret of `http.password` cannot be read
    WITHHELD = "withheld"  # an outside visitor got a plain error in place of a debug page
    CUT = "cut"  # this ingress itself ended or failed


FINE = frozenset((End.SERVED, End.UPGRADED))

BY_CLIENT = frozenset((End.CLIENT_GONE, End.REFUSED, End.DENIED))
"""A request without a response counts as 4xx if it ended in one of these ways, and as 5xx otherwise."""


@dataclass(slots=True)
class RequestRecord:
    """The log record of one proxied request. It is not frozen, because that would cost 2 µs per request."""

    at_ms: int
    app: str
    method: str
    replica_id: str  # the last one asked; "" for none
    node: NodeId | None
    status: int  # as the client saw it; 0: it saw none
    bytes_sent: int  # of the response's body
    tries: int  # replicas it was sent to or tried to be
    retries: int  # of those, after bytes had been written
    duration_s: float
    end: End
    detail: str = ""
    request_id: str = ""  # the client's own X-Request-Id, by which it finds this account again
    path: bytes = b""  # its first `PATH_BYTES_MAX` bytes; the query is left out, because it often holds a secret
    endpoints: Endpoints | None = None  # their client is the visitor, if a trusted proxy has named one
    number: int = 0  # set by the log, which counts its records from 1


@dataclass(frozen=True, slots=True)
class IngressStatistics:
    """The ingress's request counters since startup, and the number of requests now in flight."""

    requests: int
    in_flight: int
    retries: int
    connect_failures: int
    bytes_sent: int
    ends: tuple[tuple[str, int], ...]


class RequestLog:
    """Records the ingress's recent and failed requests, and keeps running totals."""

    def __init__(self, *, recent_max: int = RECENT_MAX, failed_max: int = FAILED_MAX) -> None:
        self._recent: dict[str, deque[RequestRecord]] = {}  # by app, and under "" those that matched none
        self._recent_max = recent_max
        self.count = 0
        """The number of requests that have ended."""
        self._failed: deque[RequestRecord] = deque(maxlen=failed_max)
        self._ends: defaultdict[End, int] = defaultdict(int)  # a Counter takes three times as long
        self._bytes_sent = 0
        self._retries = 0
        self._connect_failures = 0
        self._in_flight = 0
        self.traffic = Traffic()

    def begin(self) -> None:
        self._in_flight += 1

    def begun(self) -> int:
        """How many requests have begun since the start."""
        return self.count + self._in_flight

    def end(self, record: RequestRecord) -> None:
        """Close one request's account."""
        self._in_flight -= 1
        self._ends[record.end] += 1
        self._bytes_sent += record.bytes_sent
        record.number = self.count = self.count + 1
        if record.tries > 1 or record.retries:
            self._retries += record.retries
            self._connect_failures += max(0, record.tries - record.retries - 1)
        app, status = record.app, record.status
        if record.end not in FINE or status >= 500:
            self._failed.append(record)
            if record.end is End.NO_APP:
                app = ""  # the client chose the name, so it must not become a label
        if status < 100:
            status = 499 if record.end in BY_CLIENT else 500
        self.traffic.add(app, record.replica_id, status, record.duration_s)
        try:
            self._recent[app].append(record)
        except KeyError:
            self._share({**self._recent, app: deque((record,))})

    def keep_only(self, apps: Container[str]) -> None:
        """Forget the recent requests of removed apps, so that a new app of the same name does not show them."""
        kept = {app: records for app, records in self._recent.items() if not app or app in apps}
        if len(kept) < len(self._recent):
            self._share(kept)

    def _share(self, recent: dict[str, deque[RequestRecord]]) -> None:
        """Give each of these apps an equal part of the room for recent records."""
        size = max(1, min(self._recent_max, RECENT_TOTAL // max(1, len(recent))))
        self._recent = {app: each if each.maxlen == size else deque(each, size) for app, each in recent.items()}

    def of_app(self, app: str, after: int = 0) -> tuple[list[RequestRecord], bool]:
        """Return an app's records with a number above `after`, oldest first, and whether some may have been evicted."""
        kept = self._recent.get(app, deque())
        records = [record for record in kept if record.number > after]
        return records, len(records) == kept.maxlen and records[0].number > after + 1

    def recent(self) -> tuple[RequestRecord, ...]:
        """The last requests, oldest first."""
        records = (record for kept in self._recent.values() for record in kept)
        return tuple(sorted(records, key=lambda record: record.number))

    def failed(self) -> tuple[RequestRecord, ...]:
        """The last that were not served, or served with an error of the app's own, oldest first."""
        return tuple(self._failed)

    def statistics(self) -> IngressStatistics:
        return IngressStatistics(
            requests=self.count,
            in_flight=self._in_flight,
            retries=self._retries,
            connect_failures=self._connect_failures,
            bytes_sent=self._bytes_sent,
            ends=tuple(sorted((end.value, count) for end, count in self._ends.items())),
        )
