"""Holds an app's requests until a replica can take them, and wakes an app that is scaled to zero.

Each app has one queue. A free place at a replica is reserved for the oldest request that can use it, so a thousand held
requests do not all run whenever one place is free. An ingress imports this module when it first holds a request.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import inf
from typing import NamedTuple

import trio

from mesh.errors import FreecloudError, NoQuorumError, OutcomeUnknown
from mesh.faults import Isolation
from mesh.http.disconnects import cancel_on_disconnect
from mesh.http.exchange import Exchange
from mesh.http.relay import WATCH_AFTER_S
from scheduler.ingress.context import IngressContext, WakeApp
from scheduler.ingress.request_log import End
from scheduler.ingress.routes import AppRoute, Target

HELD_PER_APP_MAX = 1_000

NO_QUORUM_S = 15.0
"""A request's wait for a wake that no leader accepts. An election takes a few seconds."""

TRY_AGAIN_S = 1.0
"""A held request skips a replica that failed it for this long."""

CHECK_EVERY_S = 0.1
"""For the changes that nothing announces, such as a tunnel that closed. Only a queue with requests is checked."""

RESERVED_MAX = 32
"""Requests that have a place and have not resumed yet. The limit on tunnels does not count them until they do."""


class Refusal(NamedTuple):
    """The 503 response for a request that could not be queued, or that got no replica while it was queued."""

    end: End
    title: str
    code: str
    hint: str
    is_starting: bool = False  # a browser gets the page that reloads


class RequestQueues:
    """The per-app queues of requests that wait for a replica.

    Args:
        context: The state of the ingress, with the routes of all apps.
    """

    def __init__(self, context: IngressContext, nursery: trio.Nursery, wake_app: WakeApp | None) -> None:
        self._context = context
        self._nursery = nursery
        self._wake_app = wake_app
        self._queues: dict[str, Queue] = {}

    def hold(self, exchange: Exchange, route: Callable[[], AppRoute | None], app: str, deadline: float) -> Hold:
        """Return the object through which one request waits. `route` returns the request's current route."""
        return Hold(self._context, exchange, route, partial(self._queue, app), deadline)

    def dispatch(self) -> None:
        """Apply a new route table to all held requests."""
        for queue in self._queues.values():
            queue.dispatch()
            queue.check_soon()

    def _queue(self, app: str) -> Queue:
        if app not in self._queues:
            self._queues[app] = Queue()
            self._nursery.start_soon(self._serve_queue, app)
        return self._queues[app]

    async def _serve_queue(self, app: str) -> None:
        """Dispatch, and wake what the requests wait for, until the queue is empty."""
        queue, context = self._queues[app], self._context
        context.demands.on_room[app] = queue.dispatch
        while queue.holds or queue.reserved:
            route = context.routes.apps.get(app)
            if route is not None and route.is_at_zero and self._wake_app is not None and not queue.is_waking:
                queue.is_waking = True
                self._nursery.start_soon(self._wake, self._wake_app, app, queue)
            with Isolation(f"the request queue of {app}"):
                if route is not None and not route.ready and context.wake is not None:
                    any(context.wake(node, app) for node in route.sleeping)
                queue.dispatch()
            await queue.wait_check()
        del context.demands.on_room[app], self._queues[app]

    async def _wake(self, wake_app: WakeApp, app: str, queue: Queue) -> None:
        with Isolation(f"waking {app}"):
            try:
                await wake_app(app)
                queue.wake_error = None
            except FreecloudError as error:
                queue.wake_error = error
        await trio.sleep(CHECK_EVERY_S)  # the routes follow the cluster state a moment later
        queue.is_waking = False


class Queue:
    """The HTTP requests that wait for a free replica of one app, oldest first."""

    def __init__(self) -> None:
        self.holds: dict[Hold, None] = {}
        self.reserved: set[Hold] = set()
        self.is_waking = False
        self.wake_error: FreecloudError | None = None  # of the last attempt
        self._check = trio.Event()

    def dispatch(self) -> None:
        """Give the free places to the oldest requests, and release the requests that wait in vain."""
        now, released = trio.current_time(), []
        # The limit on uploads counts a request only once it has resumed, so they resume one at a time.
        takes_upload = not any(hold.is_upload for hold in self.reserved)
        for hold in self.holds:
            if len(self.reserved) >= RESERVED_MAX:
                break
            if hold.is_upload and not takes_upload:
                continue
            if hold.reserve(now):
                self.reserved.add(hold)
                released.append(hold)
                takes_upload &= not hold.is_upload
            elif hold.is_in_vain(now, self.wake_error):
                released.append(hold)
            elif hold.is_upload:
                takes_upload = False
            elif not hold.is_selective(now):
                break  # no younger request can use a place that this one cannot
        for hold in released:
            del self.holds[hold]
            hold.released.set()

    def check_soon(self) -> None:
        self._check.set()

    async def wait_check(self) -> None:
        with trio.move_on_after(CHECK_EVERY_S):
            await self._check.wait()
        self._check = trio.Event()


class Hold:
    """Keeps one HTTP request queued until a replica of its app can take it.

    The request waits again if the replica that it got cannot be reached.
    """

    def __init__(
        self,
        context: IngressContext,
        exchange: Exchange,
        route: Callable[[], AppRoute | None],
        queue: Callable[[], Queue],
        deadline: float,
    ) -> None:
        self._context = context
        self._exchange = exchange
        self._route = route
        self._queue = queue
        self._deadline = deadline
        self._since = trio.current_time()
        self._skipped: dict[Target, float] = {}  # until when
        self._place: Target | None = None
        self._found_queue_full = False
        self._wake_error: FreecloudError | None = None
        self.is_upload = False
        self.released = trio.Event()

    def skip(self, target: Target, for_s: float = TRY_AGAIN_S) -> None:
        self._skipped[target] = trio.current_time() + for_s

    def is_selective(self, now: float) -> bool:
        """Check whether the request may leave a free place unused, because it skips a replica or stays on one."""
        route = self._route()
        is_sticky = route is not None and route.http is not None and route.http.sticky and bool(route.ready)
        return is_sticky or bool(self._skipped_at(now))

    async def find(self) -> Target | None:
        """Return a replica that has room, after a wait if that is worthwhile. The caller must use it at once.

        Raises:
            PeerGone: The client disconnected.
        """
        now, self.is_upload = trio.current_time(), not self._exchange.body_complete
        if now >= self._deadline:
            return None
        if (target := self._choose(now)) is not None or self.is_in_vain(now, None):
            return target
        queue = self._queue()
        if len(queue.holds) >= HELD_PER_APP_MAX:
            self._found_queue_full = True
            return None
        self.released = trio.Event()
        queue.holds[self] = None
        try:
            await self._wait()
        finally:
            queue.holds.pop(self, None)
            self._wake_error = queue.wake_error
            target, self._place = self._place, None
            if target is not None:
                self._context.balancer.release(target)
                queue.reserved.remove(self)
                queue.check_soon()
        return target

    def reserve(self, now: float) -> bool:
        """Take a place at a replica, if there is one."""
        self._place = self._choose(now)
        if self._place is not None:
            self._context.balancer.begin(self._place)
        return self._place is not None

    def is_in_vain(self, now: float, wake_error: FreecloudError | None) -> bool:
        """Check, when no replica can take the request, whether waiting would not change that."""
        route = self._route()
        if route is None:
            return True
        if route.is_at_zero:
            return wake_error is not None and now >= self._since + NO_QUORUM_S
        if self._has_untried(route, now):  # they are full
            return False
        return route.scaling is None or route.is_failing

    def refusal(self) -> Refusal | None:
        """Explain why `find` returned None. Return None if the app's replicas were busy or unreachable."""
        route = self._route()
        if route is None or route.scaling is None or route.ready or route.suspected:
            return None
        app = route.name
        why = f"run `freecloud apps why {app}` for details"
        if route.is_failing:
            hint = f"run `freecloud apps logs {app}` and `freecloud apps why {app}` to see the cause"
            return Refusal(End.NO_REPLICA, f"{app} failed to start", "ingress.start-failed", hint)
        if self._found_queue_full:
            title = f"{app} is starting, and {HELD_PER_APP_MAX:,} requests are already waiting for it"
            return Refusal(End.BUSY, title, "ingress.waking", "try again in a few seconds", is_starting=True)
        if route.is_at_zero and isinstance(self._wake_error, NoQuorumError | OutcomeUnknown):
            title = f"{app} is scaled to zero and cannot start, because the mesh has no quorum"
            hint = "run `freecloud status` to see which nodes are down"
            return Refusal(End.NO_REPLICA, title, "ingress.no-quorum", hint)
        if route.is_at_zero and self._wake_error is not None:
            title = f"{app} is scaled to zero and could not be started ({self._wake_error.stable_code})"
            return Refusal(End.NO_REPLICA, title, "ingress.start-failed", "run `freecloud status` to check the mesh")
        return Refusal(End.NO_REPLICA, f"{app} did not start in time", "ingress.waking", why, is_starting=True)

    async def _wait(self) -> None:
        """Wait until released. An upload's connection has unread data, so only other clients can be watched."""
        with trio.move_on_at(self._deadline):
            with trio.move_on_after(inf if self.is_upload else WATCH_AFTER_S):
                await self.released.wait()
                return
            await cancel_on_disconnect(self._exchange, self.released.wait)

    def _skipped_at(self, now: float) -> list[Target]:
        return [target for target, until in self._skipped.items() if until > now]

    def _has_untried(self, route: AppRoute, now: float) -> bool:
        skipped = self._skipped_at(now)
        return any(target not in skipped for target in (*route.ready, *route.suspected))

    def _choose(self, now: float) -> Target | None:
        route, context, skipped = self._route(), self._context, self._skipped_at(now)
        for targets in () if route is None else (route.ready, route.suspected):
            usable = [target for target in targets if target not in skipped and context.pool.has_room(target)]
            if self.is_upload:
                usable = context.uploads.choices(usable, self._exchange)
            if (target := context.balancer.choose(now, usable)) is not None:
                return target
        return None
