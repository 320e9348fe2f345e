"""Busy sockets are polled between the iterations of trio's loop, and neither delays the other."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import trio
import trio.testing

from mesh.loop.clock import NodeClock
from mesh.loop.poller import DirectPoller


@contextmanager
def pipe() -> Iterator[tuple[int, int]]:
    ends = os.pipe()
    os.set_blocking(ends[0], False)
    try:
        yield ends
    finally:
        for end in ends:
            os.close(end)


def arrivals() -> DirectPoller:
    clock = trio.lowlevel.current_clock()
    assert isinstance(clock, NodeClock) and clock.poller is not None, "this trio keeps its epoll set elsewhere"
    return clock.poller


class Turns(trio.abc.Instrument):
    """Counts the turns of trio's loop."""

    def __init__(self) -> None:
        self.count = 0

    def before_io_wait(self, timeout: float) -> None:
        self.count += 1


async def test_what_arrives_costs_no_turn_of_the_loop() -> None:
    turns, taken = Turns(), bytearray()
    with pipe() as (here, there), pipe() as (back, answer):

        def take() -> bool:
            taken.extend(os.read(here, 1))
            if len(taken) < 1000:
                os.write(there, b"x")  # the next arrival, for which nobody has to be woken
                return True
            os.write(answer, b"!")
            return False

        os.write(there, b"x")
        trio.lowlevel.add_instrument(turns)
        await arrivals().watch_readable(here, take)
        trio.lowlevel.remove_instrument(turns)
        assert os.read(back, 1) == b"!"
    assert len(taken) == 1000
    assert turns.count < 10


async def test_what_a_taker_raises_is_raised_to_whom_it_belongs() -> None:
    def fail() -> bool:
        raise MemoryError("of this one alone")

    with pipe() as (here, there):
        os.write(there, b"x")
        with pytest.raises(MemoryError, match="of this one alone"):
            await arrivals().watch_readable(here, fail)
        os.write(there, b"x")
        await trio.sleep(0.001)  # nobody takes it any more, and the loop lives


async def test_a_cancelled_one_takes_nothing_more() -> None:
    taken = []
    with pipe() as (here, there):

        def take() -> bool:
            taken.append(os.read(here, 1))
            scope.cancel()
            return False  # and it ends by itself at the same moment

        with trio.CancelScope() as scope:
            os.write(there, b"x")
            await arrivals().watch_readable(here, take)
        os.write(there, b"y")
        await trio.sleep(0.001)
        assert taken == [b"x"]


async def test_a_task_that_is_always_ready_keeps_no_arrival_waiting() -> None:
    with pipe() as (here, there):

        async def be_busy() -> None:
            while True:
                await trio.lowlevel.checkpoint()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(be_busy)
            os.write(there, b"x")
            await arrivals().watch_readable(here, lambda: not os.read(here, 1))
            nursery.cancel_scope.cancel()


async def test_arrivals_without_end_keep_no_task_waiting() -> None:
    with pipe() as (here, there), pipe() as (other, its_writer):

        def resume() -> bool:
            os.write(there, os.read(here, 1))
            return True

        async with trio.open_nursery() as nursery:
            os.write(there, b"x")
            nursery.start_soon(arrivals().watch_readable, here, resume)
            await trio.sleep(0.01)  # a deadline of trio's
            os.write(its_writer, b"x")
            await trio.lowlevel.wait_readable(other)  # a descriptor of trio's
            await trio.to_thread.run_sync(bool)  # a word from another thread
            nursery.cancel_scope.cancel()


async def test_who_waits_until_nothing_is_left_to_do_sees_what_arrives() -> None:
    with pipe() as (here, there):
        taken = []
        async with trio.open_nursery() as nursery:

            def take() -> bool:
                taken.append(os.read(here, 1))
                return len(taken) < 10 and bool(os.write(there, b"x"))

            nursery.start_soon(arrivals().watch_readable, here, take)
            os.write(there, b"x")
            await trio.testing.wait_all_tasks_blocked(0.01)
            assert len(taken) == 10
