"""Hedged requests: if a replica is slow to respond, the proxy sends the same request to a second replica.

The proxy first waits for as long as that second replica usually takes to respond.

Without hedging, one slow replica out of three delays a third of the requests until the balancer learns that it is slow,
and one in a hundred after that. The first replica to begin responding wins. Connecting is part of the race, because a
slow node is also slow to connect. The loser is awaited in the background, so that the balancer learns its latency. A
fast-path request to a local replica is hedged only after a second.

Source: Dean and Barroso, "The Tail at Scale" (2013): hedged requests, sent after the 95th percentile.
"""

from __future__ import annotations

import contextlib
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import trio

from mesh.errors import FreecloudError
from mesh.faults import Isolation, report_logged
from mesh.http.disconnects import cancel_on_disconnect
from mesh.http.exchange import Exchange
from mesh.http.relay import RelayLimits, Upstream
from mesh.http.streams import BROKEN, receive_until, send_within
from scheduler.ingress.balance import Balancer
from scheduler.ingress.routes import Target
from scheduler.ingress.upstreams import UpstreamPool

logger = logging.getLogger(__name__)

PATIENCE_S_MAX = 1.0
"""Nobody else is asked where even quick replicas take longer: such requests are costly, and their clients patient."""

HEDGES_LEAVE = 10.0
"""The retries that a hedged request must leave in the budget, because a response is worth more than a quick one."""

LEARN_S = 2.0
"""So long is a loser waited for; a replica that leaves waits for it, too."""


@dataclass(slots=True, eq=False)
class HedgeAttempt:
    """One attempt to send a hedged request to a replica. `upstream` is None until the connection is open."""

    target: Target
    head: bytes  # the request, as this replica gets it
    connect_until: float
    upstream: Upstream | None = None
    detail: str = ""  # why it could not be reached
    since: float = field(default_factory=trio.current_time)  # it was asked; before that, connecting began
    asked: bool = False
    heard_at: float | None = None  # when its answer began; of one that had lost by then, when it was reached
    lost: bool = False
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    over: trio.Event = field(default_factory=trio.Event)  # nothing more comes of it by itself

    @property
    def merit(self) -> tuple[bool, bool, bool]:
        """Who is to be heard: one that answers, before one that may, before one that was asked."""
        return self.heard_at is not None, self.asked and not self.over.is_set(), self.asked


class _Race:
    """The competing attempts of one hedged request, and an event that signals their progress."""

    def __init__(self) -> None:
        self.runners: list[HedgeAttempt] = []
        self._moved = trio.Event()

    def moved(self) -> None:
        self._moved.set()

    async def wait(self, reached: Callable[[], bool], until: float) -> None:
        with trio.move_on_at(until):
            while not reached():
                await self._moved.wait()
                self._moved = trio.Event()

    def is_decided(self) -> bool:
        """Does anybody answer, or nobody ever?"""
        heard = any(runner.heard_at is not None for runner in self.runners)
        return heard or all(runner.over.is_set() for runner in self.runners)


class Hedging:
    """Races two replicas for a request, and awaits the loser in the background to measure its latency."""

    def __init__(self, pool: UpstreamPool, balancer: Balancer, limits: RelayLimits) -> None:
        self._pool = pool
        self._balancer = balancer
        self._limits = limits
        self._tasks: trio.Nursery | None = None

    async def run(self) -> None:
        """Carry the runners until cancelled."""
        async with trio.open_nursery() as self._tasks:
            await trio.sleep_forever()

    async def quickest(
        self, exchange: Exchange, first: HedgeAttempt, patience_s: float, second: Callable[[], HedgeAttempt | None]
    ) -> HedgeAttempt:
        """Send the request to the first, and to the second if there is no answer in time.

        Returns the one to go on with; what it has said so far is in its reader. Its `upstream` is None if nobody was
        reached. The balancer is told by the caller about the one returned, or about the first after an exception.

        Args:
            second: Called when the first takes too long; it returns None when there shall be no second.

        Raises:
            PeerGone: The client left.
        """
        if first.upstream is not None and await self._answers_soon(first, first.upstream, patience_s):
            return first
        race, winner = _Race(), None
        try:
            self._start(first, race)
            if not first.asked:
                await race.wait(first.over.is_set, first.since + patience_s)
            if not first.over.is_set() and (other := second()) is not None:
                self._balancer.begin(other.target)
                self._start(other, race)
                until = trio.current_time() + self._limits.response_s
                await cancel_on_disconnect(exchange, partial(race.wait, race.is_decided, until))
            else:
                await race.wait(lambda: first.asked or first.over.is_set(), math.inf)  # connecting has its deadline
            best = max(race.runners, key=lambda runner: runner.merit)
            best.scope.cancel()  # the caller reads on
            await best.over.wait()
            winner = best
        except BaseException:
            self._balancer.begin(first.target)
            raise
        finally:
            for runner in race.runners:
                if runner is not winner:
                    self._leave(runner, LEARN_S if winner is not None else 0.0)
        return winner

    async def _answers_soon(self, runner: HedgeAttempt, upstream: Upstream, patience_s: float) -> bool:
        """The same for a connection at rest, which mostly needs no race; True as well if it has ended."""
        try:
            await self._ask(runner, upstream)
            await self._listen(runner, upstream, runner.since + patience_s)
        except BaseException:
            await upstream.aclose()
            raise
        return runner.heard_at is not None or upstream.reader.ended

    def _start(self, runner: HedgeAttempt, race: _Race) -> None:
        assert self._tasks is not None, "it runs as long as the ingress serves"
        race.runners.append(runner)
        self._tasks.start_soon(self._run, runner, race)

    async def _run(self, runner: HedgeAttempt, race: _Race) -> None:
        try:
            with runner.scope:
                if runner.upstream is None:
                    runner.upstream = await self._pool.open(runner.target, deadline=runner.connect_until)
                if runner.lost:
                    runner.heard_at = trio.current_time()
                    return
                await self._ask(runner, runner.upstream)
                race.moved()
                await self._listen(runner, runner.upstream, math.inf)
        except (FreecloudError, *BROKEN) as error:
            runner.detail = str(error) or "the replica is unreachable"
        except Exception as error:
            logger.exception("request to a replica failed")  # one request's fault is not to end those of others
            report_logged("an HTTP request", error)
            runner.detail = "the request to the replica failed"
        finally:
            runner.over.set()
            race.moved()

    async def _ask(self, runner: HedgeAttempt, upstream: Upstream) -> None:
        """Send the request, if it was not sent yet; a connection that takes none says so when it is read."""
        if upstream.sent_at is None:
            upstream.sent_at = trio.current_time()
            with contextlib.suppress(*BROKEN):
                await send_within(upstream.stream, runner.head, self._limits.response_s)
        runner.since = upstream.sent_at
        runner.asked = True

    async def _listen(self, runner: HedgeAttempt, upstream: Upstream, until: float) -> None:
        """Read what it says first; the shortcut may have done so already."""
        if not upstream.reader.unread:
            try:
                piece = await receive_until(upstream.stream, self._limits.http.read_bytes, until)
            except BROKEN:
                piece = b""
            if piece is not None:
                upstream.reader.receive(bytes(piece))
            if not piece:
                return
        runner.heard_at = trio.current_time()

    def _leave(self, runner: HedgeAttempt, wait_s: float) -> None:
        assert self._tasks is not None
        runner.lost = True
        self._tasks.start_soon(self._learn, runner, wait_s)

    async def _learn(self, runner: HedgeAttempt, wait_s: float) -> None:
        """Wait for one that nobody waits for any more, and tell the balancer."""
        try:
            with trio.move_on_after(wait_s):
                await runner.over.wait()
            with Isolation("an HTTP request"):
                self._account(runner, patient=wait_s > 0.0)
        except BaseException:
            self._balancer.release(runner.target)
            raise
        finally:
            runner.scope.cancel()
            with trio.CancelScope(shield=True):
                await runner.over.wait()
            if runner.upstream is not None:
                await runner.upstream.aclose()

    def _account(self, runner: HedgeAttempt, *, patient: bool) -> None:
        now = trio.current_time()
        if runner.heard_at is not None:
            self._balancer.end(now, runner.target, runner.heard_at - runner.since)
        elif runner.detail:
            self._balancer.end(now, runner.target, None)
        elif patient and not runner.over.is_set():
            self._balancer.end(now, runner.target, now - runner.since)
        else:
            self._balancer.release(runner.target)
