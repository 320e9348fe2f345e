"""Large messages take turns with all else, and share their memory."""

from __future__ import annotations

import weakref
from collections.abc import Callable

import pytest
import trio
import trio.testing

from mesh.link.bulk_work import FREE_BUFFERS_MAX, BufferPool, pace_bulk_work, shared_buffer_pool
from mesh.loop import clock


def test_who_is_alone_with_a_large_message_waits_for_nothing() -> None:
    async def alone() -> None:
        for _ in range(3):
            with trio.testing.assert_no_checkpoints():
                await pace_bulk_work()
            await trio.lowlevel.checkpoint()

    clock.run(alone)


@pytest.mark.parametrize("run", [clock.run, trio.run])
def test_what_is_urgent_has_its_time_between_large_messages(run: Callable[..., object]) -> None:
    done: list[str] = []

    async def large() -> None:
        await pace_bulk_work()
        done.append("L")

    async def crowd() -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(16):
                nursery.start_soon(large)
            while done.count("L") < 16:
                done.append(".")
                await trio.lowlevel.checkpoint()

    run(crowd)
    assert "LLL" not in "".join(done), "two may meet: at the end of one turn, and at the beginning of the next"


def test_room_that_was_given_back_is_used_again_and_never_by_two() -> None:
    buffers = BufferPool()
    taken = [buffers.acquire(100_000) for _ in range(FREE_BUFFERS_MAX + 1)]
    for buffer in taken:
        buffers.release(buffer)
    again = [buffers.acquire(100_001) for _ in taken]
    assert [len(buffer) for buffer in again] == [100_001] * len(taken)
    assert len({id(buffer.obj) for buffer in again}) == len(again)
    assert len({id(buffer.obj) for buffer in again} & {id(buffer.obj) for buffer in taken}) == FREE_BUFFERS_MAX
    buffers.release(again[0])
    assert len(buffers.acquire(200_000)) == 200_000


async def test_rooms_go_with_the_last_line() -> None:
    buffers = shared_buffer_pool()
    assert shared_buffer_pool() is buffers
    gone = weakref.ref(buffers)
    del buffers
    assert gone() is None
