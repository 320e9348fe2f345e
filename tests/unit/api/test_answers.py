"""A streamed answer whose client hangs up: whatever produced it has ended, and the daemon's log holds no word of it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import pytest
import trio

from daemon.web.answers import Emit, Lines
from mesh.errors import MissingError
from mesh.http.asgi import asgi_handler
from tests.unit.http.served import wire_to

GET = b"GET / HTTP/1.1\r\nHost: h\r\n\r\n"

pytestmark = pytest.mark.autojump


async def waits(emit: Emit) -> None:
    await emit({"text": "first"})
    await trio.sleep_forever()


async def floods(emit: Emit) -> None:
    while True:
        await emit({"text": "x" * 10_000})


async def waits_in_two_tasks(emit: Emit) -> None:
    await emit({"text": "first"})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep_forever)
        nursery.start_soon(trio.sleep_forever)


async def floods_beside_another_task(emit: Emit) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep_forever)
        nursery.start_soon(floods, emit)


async def fails_as_it_is_cancelled(emit: Emit) -> None:
    await emit({"text": "first"})
    try:
        await trio.sleep_forever()
    finally:
        raise MissingError("what it worked on is gone")


@pytest.mark.parametrize(
    "produce", [waits, floods, waits_in_two_tasks, floods_beside_another_task, fails_as_it_is_cancelled]
)
async def test_a_client_that_hangs_up_ends_the_work_without_a_word(
    produce: Callable[[Emit], Awaitable[None]], caplog: pytest.LogCaptureFixture
) -> None:
    ended = trio.Event()

    async def watched(emit: Emit) -> None:
        try:
            await produce(emit)
        finally:
            ended.set()

    async with wire_to(asgi_handler(Lines(watched))) as wire:
        await wire.send(GET)
        assert b"200 OK" in await wire.receive()
        await wire.stream.aclose()
        await ended.wait()
        await wire.ended.wait()
        counts = wire.server.statistics()
    assert caplog.text == ""
    assert (counts.disconnected, counts.failed) == (1, 0)
