"""Cancelling work when the client that waits for it disconnects."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from mesh.http.exchange import Exchange
from mesh.http.messages import PeerGone


async def cancel_on_disconnect[T](exchange: Exchange, work: Callable[[], Awaitable[T]]) -> T:
    """Return the result of `work`, unless the client disconnects first.

    Raises:
        PeerGone: The client disconnected, and the work was cancelled.
    """
    results: list[T] = []

    async def watch(scope: trio.CancelScope) -> None:
        await exchange.wait_disconnect()
        scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch, nursery.cancel_scope)
        results.append(await work())
        nursery.cancel_scope.cancel()
    if not results:
        raise PeerGone("the client disconnected before the response was sent")
    return results[0]
