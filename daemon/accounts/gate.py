"""Lets one password check run at a time, so that a flood of sign-ins costs one hash's memory and part of one core."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from daemon.accounts.guesses import Guesses, network_of
from mesh.errors import ExhaustedError

WAITING_MAX = 32
WAIT_S_MAX = 10.0
REST_S = 0.25
"""The pause between two turns. It limits a node to four guesses a second, from all clients together."""


class _Waiter:
    def __init__(self, network: str, rank: int) -> None:
        self.network, self.rank = network, rank
        self.woken = trio.Event()


class Gate:
    """A bounded queue. Proven clients go first, then the networks with the fewest failures and requests."""

    def __init__(self) -> None:
        self.guesses = Guesses()
        self._waiting: list[_Waiter] = []
        self._holder: _Waiter | None = None
        self._rested_at = 0.0

    @asynccontextmanager
    async def turn(self, client: str, *, proven: bool) -> AsyncIterator[None]:
        """Wait for a turn; raise ExhaustedError if better clients fill the queue, or after `WAIT_S_MAX`."""
        network, load = network_of(client), self.guesses.failures_near(client, trio.current_time())
        load += sum(each is not None and each.network == network for each in (self._holder, *self._waiting))
        waiter = _Waiter(network, load if proven else load + 1)
        self._waiting.append(waiter)
        self._waiting.sort(key=lambda each: each.rank)
        if len(self._waiting) > WAITING_MAX:
            self._waiting.pop().woken.set()
        self._pass_on()
        try:
            with trio.move_on_after(WAIT_S_MAX):
                await waiter.woken.wait()
            if self._holder is not waiter:
                raise ExhaustedError("too many sign-ins at once", hint="try again in a moment", code="auth.throttled")
            await trio.sleep_until(self._rested_at)
            yield
        finally:
            if self._holder is waiter:
                self._holder, self._rested_at = None, trio.current_time() + REST_S
                self._pass_on()
            elif waiter in self._waiting:
                self._waiting.remove(waiter)

    def _pass_on(self) -> None:
        if self._holder is None and self._waiting:
            self._holder = self._waiting.pop(0)
            self._holder.woken.set()
