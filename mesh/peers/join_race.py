"""Joins a mesh by trying all member addresses in an invite token. If all fail, it reports the most useful error.

Connections are opened side by side, so an unreachable private address does not delay a gateway's URL. Only one member
is asked at a time, because each request costs the mesh a log entry.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager

import trio

from mesh.errors import (
    DeadlineError,
    FreecloudError,
    InviteRefused,
    NoQuorumError,
    OutcomeUnknown,
    UnavailableError,
    UnreachableError,
)
from mesh.security.invite import Route
from mesh.transports.address import is_url, public_url_of
from mesh.transports.dial import URL_DIAL_S, GatewayNotReadyError, describe_route

STAGGER_S = 0.25
"""The head start of each route over the next."""

RETRY_S = 2.0
"""The pause between attempts at a gateway that is not ready."""

PROGRESS_FIRST_S, PROGRESS_S = 3.0, 10.0

SendRequest = Callable[[], Awaitable[bytes]]
Connect = Callable[[Route], AbstractAsyncContextManager[SendRequest]]


class JoinRace:
    """One attempt to join a mesh, which tries the member addresses (routes) of an invite token concurrently.

    Args:
        routes: In order of preference.
        connect: Opens a connection to the route's pinned member, and yields the function that sends the request.
        request_s: The longest wait for one member's response.
        progress: Called with a line for the user while a gateway is slow.
    """

    def __init__(
        self, routes: Sequence[Route], connect: Connect, *, request_s: float, progress: Callable[[str], None]
    ) -> None:
        self._routes = routes
        self._connect = connect
        self._request_s = request_s
        self._progress = progress
        self._started_at = trio.current_time()
        self._scope = trio.CancelScope()
        self._request_done: trio.Event | None = None  # exists while a member is being asked
        self._unfinished = list(routes)
        self._errors: dict[Route, FreecloudError] = {}
        self._requested: set[Route] = set()
        self._outcome: bytes | FreecloudError | None = None

    async def run(self, deadline: float) -> bytes:
        """Try all of the invite's addresses, and return the reply of the first member that admits this node.

        Otherwise raise a member's refusal, or the most informative of the other errors.
        """
        self._scope.deadline = deadline
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._report_progress)
                for route in self._routes:
                    failed = trio.Event()
                    nursery.start_soon(self._try_route, route, failed)
                    with trio.move_on_after(STAGGER_S):
                        await failed.wait()
                    await self._wait_for_request()
        if isinstance(self._outcome, bytes):
            return self._outcome
        raise self._outcome or self._most_useful_error()

    async def _try_route(self, route: Route, failed: trio.Event) -> None:
        while True:
            try:
                if await self._attempt(route):
                    break
                await self._wait_for_request()
            except FreecloudError as error:
                self._errors[route] = error
                failed.set()
                if not self._may_retry(error):
                    break
                await trio.sleep(RETRY_S)
        self._unfinished.remove(route)
        if self._outcome is not None or not self._unfinished:
            self._scope.cancel()

    async def _attempt(self, route: Route) -> bool:
        """Connect to one of the invite's member addresses and send the join request.

        Only one request may be in progress at a time. If another one is, disconnect and return False, because this
        connection would time out while it waited.
        """
        async with self._connect(route) as send_request:
            if self._request_done is not None or self._outcome is not None:
                return False
            request_done = self._request_done = trio.Event()
            self._requested.add(route)
            members = len({each.pin.public_key for each in self._unfinished})
            share_s = (self._scope.deadline - trio.current_time()) / members  # leaves time for the other members
            try:
                with trio.move_on_after(max(0.0, min(share_s, self._request_s))):
                    self._outcome = await send_request()
                    return True
            except UnavailableError, OutcomeUnknown:
                raise
            except FreecloudError as refusal:  # every member would give the same answer
                self._outcome = refusal
                return True
            finally:
                self._request_done = None
                request_done.set()
        raise _timeout_error(route)

    async def _wait_for_request(self) -> None:
        while self._request_done is not None:
            await self._request_done.wait()
        if self._outcome is not None:
            await trio.sleep_forever()  # the route that has the outcome cancels the others

    def _may_retry(self, error: FreecloudError) -> bool:
        has_time = trio.current_time() + RETRY_S < self._started_at + URL_DIAL_S
        is_undecided = any(isinstance(each, NoQuorumError) for each in self._errors.values())
        return isinstance(error, GatewayNotReadyError) and has_time and not is_undecided

    async def _report_progress(self) -> None:
        await trio.sleep(PROGRESS_FIRST_S)
        while urls := [route for route in self._unfinished if is_url(route.address)]:
            waited_s = trio.current_time() - self._started_at
            error = self._errors.get(urls[0])
            cause = error.why if error else "its host may be starting"
            self._progress(
                f"waiting for {public_url_of(urls[0].address)} ({waited_s:.0f} of {URL_DIAL_S:.0f} s): {cause}"
            )
            await trio.sleep(PROGRESS_S)

    def _most_useful_error(self) -> FreecloudError:
        errors = {route: self._errors.get(route) or _timeout_error(route) for route in self._routes}
        if any(is_url(route.address) for route in errors):
            # On another network, the TCP addresses are expected to fail or to belong to some other node.
            errors = {
                route: error for route, error in errors.items() if is_url(route.address) or route in self._requested
            }
        for wanted in (NoQuorumError, InviteRefused, OutcomeUnknown, DeadlineError):
            for error in errors.values():
                if type(error) is wanted:
                    return error
        distinct = list({str(error): error for error in errors.values()}.values())
        if len(distinct) == 1:
            return distinct[0]
        hints = [error.hint for error in distinct if error.hint]
        return UnreachableError(
            "cannot reach any node named in the invite token",
            why="; ".join(f"{error.what}: {error.why}" if error.why else error.what for error in distinct[:3]),
            hint=hints[0] if hints else "check the network, or create a new token with `freecloud invite`",
        )


def _timeout_error(route: Route) -> DeadlineError:
    return DeadlineError(f"{describe_route(route.address)} did not respond in time")
