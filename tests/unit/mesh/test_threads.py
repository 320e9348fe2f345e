"""What threads have done comes without turns of the loop, whatever it is, and is waited for."""

from __future__ import annotations

import threading

import pytest
import trio

from mesh.loop.threads import Threads
from tests.unit.mesh.test_poller import Turns


async def test_a_thread_costs_the_loop_one_turn() -> None:
    threads, turns = Threads(1), Turns()
    await threads.run(int)
    trio.lowlevel.add_instrument(turns)
    for _ in range(100):
        assert await threads.run(lambda: 5) == 5
    trio.lowlevel.remove_instrument(turns)
    assert turns.count <= 110


async def test_what_is_raised_there_is_raised_here() -> None:
    def fail() -> None:
        raise ValueError("there")

    with pytest.raises(ValueError, match="there"):
        await Threads(1).run(fail)


async def test_no_more_are_at_work_than_may_be() -> None:
    threads = Threads(2)
    at_work, most, lock = 0, 0, threading.Lock()
    together = threading.Barrier(2)

    def work() -> None:
        nonlocal at_work, most
        with lock:
            at_work += 1
            most = max(most, at_work)
        together.wait()
        with lock:
            at_work -= 1

    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(threads.run, work)
    assert most == 2
    await threads.shutdown()


async def test_a_cancellation_waits_for_the_end() -> None:
    begun, resume = trio.Event(), threading.Event()
    ended = []
    token = trio.lowlevel.current_trio_token()

    def work() -> None:
        token.run_sync_soon(begun.set)
        resume.wait()
        ended.append(True)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(Threads(1).run, work)
        await begun.wait()
        nursery.cancel_scope.cancel()
        resume.set()
    assert ended
