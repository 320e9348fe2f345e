"""How loops sleep: to the moment, until woken, or until the node is awake anyway."""

from __future__ import annotations

from itertools import pairwise
from math import inf

import pytest
import trio

from mesh.loop.sleep import Sleep, next_grid_time, sleep_on_grid


@pytest.mark.autojump
async def test_a_sleep_that_lasted_too_long_stays_so_when_its_end_is_moved() -> None:
    """After standing still, whatever is read first must not hide it."""
    sleep = Sleep()
    clock = trio.lowlevel.current_clock()
    late: list[float] = []

    async def loop() -> None:
        late.append(await sleep.until(trio.current_time() + 1))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop)
        await trio.testing.wait_all_tasks_blocked()
        clock.jump(5)  # type: ignore[attr-defined]
        sleep.move(trio.current_time() + 10)
    assert late == [pytest.approx(4)]


@pytest.mark.autojump
async def test_what_is_done_every_second_is_done_at_one_moment() -> None:
    done: list[float] = []

    async def work(begins_after_s: float) -> None:
        await trio.sleep(begins_after_s)
        for _ in range(3):
            await sleep_on_grid()
            done.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work, 0.1)
        nursery.start_soon(work, 0.3)
    assert len(set(done)) == 3
    assert [later - sooner for sooner, later in pairwise(sorted(set(done)))] == [pytest.approx(1.0)] * 2


class Loop:
    """Sleeps again and again, and notes when it got up, from its beginning on."""

    def __init__(self, sleep: Sleep, after_s: float) -> None:
        self.sleep = sleep
        self.woke: list[tuple[float, bool]] = []
        self._after_s = after_s
        self._began = trio.current_time()

    async def run(self) -> None:
        while True:
            await self.sleep.until(trio.current_time() + self._after_s)
            self.woke.append((round(trio.current_time() - self._began, 3), self.sleep.was_woken))


@pytest.mark.autojump
async def test_a_sleep_tells_whether_it_was_woken_or_its_time_was_up() -> None:
    loop = Loop(Sleep(), 1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop.run)
        await trio.sleep(1.5)
        loop.sleep.wake()
        loop.sleep.wake()
        await trio.sleep(1.2)
        nursery.cancel_scope.cancel()
    assert loop.woke == [(1.0, False), (1.5, True), (2.5, False)]


@pytest.mark.autojump
async def test_whoever_was_woken_before_it_slept_does_not_sleep() -> None:
    sleep = Sleep()
    sleep.wake()
    assert await sleep.until(trio.current_time() + 1) < 0
    assert sleep.was_woken


@pytest.mark.autojump
async def test_a_sleeper_whose_task_is_cancelled_ends_with_it() -> None:
    sleep = Sleep(allow_slack=True)
    began = trio.current_time()
    with trio.move_on_after(1) as scope:
        await sleep.until(began + 10)
    assert scope.cancelled_caught
    assert trio.current_time() == began + 1


async def test_under_a_nodes_clock_it_ends_by_time_by_waking_and_by_cancellation() -> None:
    loop = Loop(Sleep(), 0.01)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(loop.run)
        while not loop.woke:
            await trio.lowlevel.checkpoint()
        loop.sleep.move(inf)
        await trio.testing.wait_all_tasks_blocked()
        loop.sleep.wake()
        while len(loop.woke) < 2:
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    assert [was_woken for _, was_woken in loop.woke[:2]] == [False, True]
    assert not loop.sleep.is_asleep


@pytest.mark.autojump
async def test_the_next_beat_is_no_sooner_than_half_a_beat_before_the_time() -> None:
    now = trio.current_time()
    assert 9.5 <= next_grid_time(10) - now <= 10.5
