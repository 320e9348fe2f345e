"""Send a read request to the servers that store a set of shards, and collect exactly one answer for each shard.

All replicas that are valid for the reader's snapshot give the same rows. So a request that fails, or is slow, is sent
to other replicas, and the first complete set of answers counts.

Source: Dean and Barroso, "The Tail at Scale" (2013), for hedged requests.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import replace
from queue import Empty, SimpleQueue

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from query.errors import SqlError, SqlUnavailable
from query.shards.messages import Holders, Scope, Unusable
from query.shards.reading.errors import SnapshotTooOld
from query.shards.shard_map import INSTANCE_PREFIX
from query.shards.snapshot import TableSnapshot
from query.store.refusals import sql_error

HEDGE_S = 0.3
"""After this long without a response, other holders get the same request."""

TIMEOUT_S = 30.0

OVERLOAD = 10
"""A busy holder may take this many times the expected time for its work."""

AVOID_S = 5.0
"""A holder that failed or was slow is asked last for this long."""

SETTLE_S = 3.0
"""Holders that respond without a valid copy are asked again for this long, because a move may be finishing."""

CHECK_S = 0.02
"""The longest time between two checks for cancellation."""

HOLDER_FAULTS = ("08", "40", "53", "57", "58", "XX")
"""SQLSTATE classes that describe the holder and not the request, so another holder may succeed."""

Request = Callable[[str, Scope], object]
"""Build the message for this holder and scope."""

Newest = Callable[[TableSnapshot], TableSnapshot]
"""Return a snapshot that shows the same rows, with the newest locations of the shards."""

_avoided: dict[str, float] = {}
"""The time until which each holder is asked last. All sessions of the process share it."""


@dataclass(frozen=True, slots=True)
class Answer:
    holder: str
    scope: Scope
    response: object


@dataclass(frozen=True, slots=True)
class Failure:
    """The reason why a server that stores shards gave no usable answer to a read request."""

    why: str
    has_responded: bool = False
    is_too_new: bool = False


class Router:
    """Sends read requests to shard holders (servers that store shards), with failover. For one thread at a time.

    Args:
        check: Called while waiting. It raises to end the wait.
        newest: Called when no holder of a shard has answered.
        before_call: Called before a request is sent. It raises if the current thread must not wait.
    """

    def __init__(
        self,
        holders: Holders,
        check: Callable[[], None] = lambda: None,
        newest: Newest | None = None,
        before_call: Callable[[], None] = lambda: None,
    ) -> None:
        self.before_call = before_call
        self.holders = holders
        self.newest: Newest = newest or (lambda snapshot: snapshot)
        self.check = check
        self._responses: SimpleQueue[None] = SimpleQueue()  # unlike an Event, it survives an asynchronous exception

    def ask_shards(
        self,
        snapshot: TableSnapshot,
        shards: Iterable[int],
        request: Request,
        *,
        hedge_s: float | None = None,
        timeout_s: float = TIMEOUT_S,
        without: Collection[str] = (),
    ) -> list[Answer]:
        """Return answers whose scopes partition those of the shards that are not wholly in the buffer.

        Raises:
            SqlError: 57P03, no holder of some shard has answered; 40001, the snapshot is too old; or the error that
                the request caused on a holder.
        """
        call = Call(self, snapshot, held(snapshot, shards), request, hedge_s, timeout_s, without)
        self.wait([call])
        return call.answers

    def cover(
        self, snapshot: TableSnapshot, shards: Iterable[int], without: Collection[str] = ()
    ) -> dict[str, tuple[int, ...]]:
        """Return the holders that `ask_shards` would ask first, each with its shards."""
        return _cover(snapshot, held(snapshot, shards), self.holders.local, without)[0]

    def wait(self, calls: Sequence[Call]) -> None:
        """Block until all calls have their answers. Raises like `ask_shards`."""
        while calls := [call for call in calls if not call.advance()]:
            self.check()
            try:
                self._responses.get(timeout=CHECK_S)
            except Empty:
                continue

    def is_responding(self, sent: Future[object]) -> bool:
        """Return whether the holder is known to be working on this request, which then needs no backup."""
        return False

    def wake(self, _future: object) -> None:
        if self._responses.empty():
            self._responses.put(None)


def held(snapshot: TableSnapshot, shards: Iterable[int]) -> list[int]:
    """Return those of the shards that may have rows outside the buffer."""
    place = snapshot.map.place
    return [shard for shard in shards if place(shard).floor] if snapshot.is_trimmed else []


class Call:
    """A read request in flight to the replicas of some shards. The constructor sends it; `Router.wait` completes it."""

    def __init__(
        self,
        router: Router,
        snapshot: TableSnapshot,
        shards: Sequence[int],
        request: Request,
        hedge_s: float | None = None,
        timeout_s: float = TIMEOUT_S,
        without: Collection[str] = (),
        work_s: float = 0.0,
    ) -> None:
        router.before_call()
        self.router, self.snapshot, self.request = router, snapshot, request
        self.hedge_s = (HEDGE_S if hedge_s is None else hedge_s) + work_s
        self.timeout_s = timeout_s + OVERLOAD * work_s
        self.answers: list[Answer] = []
        self.failures: dict[str, Failure] = {}
        self._shards, self._without = shards, frozenset(without)
        self._is_complete = False
        self._gives_up: float | None = None
        self._pause_s = self._resumes = 0.0
        self._attempt: _Attempt | None = _Attempt(self, shards, self._without)

    def advance(self) -> bool:
        """Act on the responses so far, and return whether `answers` is complete."""
        if self._is_complete:
            return True
        if self._attempt is None:
            if time.monotonic() < self._resumes:
                return False
            self.failures.clear()
            self._attempt = _Attempt(self, self._shards, self._without)
        self._attempt.advance()
        if self._attempt.answers is not None:
            self.answers = self._attempt.answers
            self._attempt, self._is_complete = None, True  # it refers back to this call, which would keep the pages
            return True
        if self._attempt.lost is not None:
            self._retry(self._attempt.lost)
        return False

    def _retry(self, shard: int) -> None:
        """Schedule another attempt after all holders of this shard have failed, or raise if none can succeed."""
        now, before = time.monotonic(), self.snapshot
        self._gives_up = self._gives_up or now + SETTLE_S
        self.snapshot = self.router.newest(before)
        asked = _holders_of(before, shard)
        failures = {holder: self.failures[holder] for holder in asked if holder in self.failures}
        is_too_old = any(each.is_too_new for each in failures.values())
        has_moved = not set(_holders_of(self.snapshot, shard)) <= set(asked)
        if is_too_old:
            may_succeed = has_moved or self.snapshot.index > before.index
        else:
            may_succeed = has_moved or any(each.has_responded for each in failures.values())
        if not may_succeed or now > self._gives_up:
            raise SnapshotTooOld if is_too_old else _unavailable(shard, failures)
        self._attempt, self._resumes = None, now + self._pause_s
        self._pause_s = 2 * self._pause_s + CHECK_S


class _Attempt:
    """One attempt to read a set of shards: it picks a replica for each, and sends one request per chosen server."""

    def __init__(self, call: Call, shards: Sequence[int], without: frozenset[str]) -> None:
        self.answers: list[Answer] | None = None
        chosen, self.lost = _cover(call.snapshot, shards, call.router.holders.local, without)
        self._legs = [] if self.lost is not None else [_Leg(call, *each, without) for each in chosen.items()]

    def advance(self) -> None:
        if self.answers is not None or self.lost is not None:
            return
        for leg in self._legs:
            leg.advance()
            if leg.lost is not None:
                self.lost = leg.lost
                return
        if all(leg.answers is not None for leg in self._legs):
            self.answers = [answer for leg in self._legs for answer in leg.answers or ()]


class _Leg:
    """A shard read sent to one server, with the backup attempt on other replicas that starts if it fails or is slow."""

    def __init__(self, call: Call, holder: str, shards: tuple[int, ...], without: frozenset[str]) -> None:
        self.answers: list[Answer] | None = None
        self.lost: int | None = None  # a shard for which no holder is left
        self._call, self._holder, self._without = call, holder, without | {holder}
        self._scope = call.snapshot.scope(shards)
        self._backup: _Attempt | None = None
        self._has_failed = False
        self._hedges = time.monotonic() + call.hedge_s
        self._future = call.router.holders.ask(holder, call.request(holder, self._scope), call.timeout_s)
        self._future.add_done_callback(call.router.wake)

    def advance(self) -> None:
        if self.answers is None and not self._has_failed and self._future.done():
            self._receive()
        if self.answers is not None:
            return
        if self._backup is None:
            is_early = time.monotonic() < self._hedges
            if not self._has_failed and (is_early or self._call.router.is_responding(self._future)):
                return
            self._backup = _Attempt(self._call, self._scope.shards, self._without)
        self._backup.advance()
        self.answers = self._backup.answers
        if self._has_failed:
            self.lost = self._backup.lost
        elif self.answers is not None:
            avoid(self._holder)

    def _receive(self) -> None:
        try:
            response = self._future.result()
        except FreecloudError as raised:
            error = raised if isinstance(raised, SqlError) else sql_error(raised)
            if isinstance(error, SqlError) and not error.sqlstate.startswith(HOLDER_FAULTS):
                raise error.again() from None
            avoid(self._holder)
            failure = Failure(error.what)
        else:
            if not isinstance(response, Unusable):
                self.answers = [Answer(self._holder, self._scope, response)]
                return
            failure = Failure(response.why, has_responded=True, is_too_new=response.is_too_new)
        self._has_failed, self._call.failures[self._holder] = True, failure


def avoid(holder: str) -> None:
    """Ask this holder last for a while."""
    _avoided[holder] = time.monotonic() + AVOID_S


def _holders_of(snapshot: TableSnapshot, shard: int) -> list[str]:
    return snapshot.map.ids(snapshot.map.place(shard).holders)


def _cover(
    snapshot: TableSnapshot, shards: Iterable[int], local: str, without: Collection[str]
) -> tuple[dict[str, tuple[int, ...]], int | None]:
    """Assign the shards to few holders, greedily. Also return a shard that has no holder left, if there is one."""
    groups: dict[tuple[int, ...], list[int]] = {}
    place, holders, now = snapshot.map.place, snapshot.map.holders, time.monotonic()
    for shard in shards:
        groups.setdefault(place(shard).holders, []).append(shard)
    counts: Counter[int] = Counter()

    def rank(position: int) -> tuple[bool, bool, bool, int]:
        name = holders[position].id
        return _avoided.get(name, 0.0) > now, name.startswith(INSTANCE_PREFIX), name != local, -counts[position]

    chosen: dict[str, tuple[int, ...]] = {}
    while groups:
        counts.clear()
        for positions, members in groups.items():
            counts.update({position: len(members) for position in positions if holders[position].id not in without})
        if not counts:
            left = [shard for members in groups.values() for shard in members]
            if local in without or local in chosen or all(one.id != local for one in snapshot.map.extras):
                return chosen, left[0]
            return chosen | {local: tuple(sorted(left))}, None  # a part-time node's last resort is its extra copy
        best = min(counts, key=rank)
        taken = [groups.pop(positions) for positions in list(groups) if best in positions]
        chosen[holders[best].id] = tuple(sorted(shard for members in taken for shard in members))
    return chosen, None


def _unavailable(shard: int, failures: dict[str, Failure]) -> SqlError:
    reasons = " ".join(f"{holder}: {failure.why.rstrip('.')}." for holder, failure in sorted(failures.items()))
    hint = 'Start one of its holders. "freecloud db shards" lists them.'
    return SqlUnavailable("57P03", f"no holder of shard {shard} is available", detail=reasons, hint=hint)


def relocated(snapshot: TableSnapshot, newest: TableSnapshot) -> TableSnapshot:
    """Return the snapshot with the holders of a newer one. Its own floors and index still decide which copies count."""
    old, new = snapshot.map, newest.map
    places = tuple(replace(now, floor=was.floor) for was, now in zip(old.places, new.places, strict=True))
    named = {one.number: one for one in new.named}
    kept = tuple(
        replace(one, place=replace(one.place, holders=named[one.number].place.holders if one.number in named else ()))
        for one in old.named
    )
    return replace(snapshot, map=replace(old, holders=new.holders, places=places, named=kept))
