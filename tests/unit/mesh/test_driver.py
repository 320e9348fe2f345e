"""The loop that drives a machine: when it wakes, and when somebody else does its work."""

from __future__ import annotations

from math import inf

import pytest
import trio

from mesh.loop.driver import Driver


class Countdown:
    """A machine that says what it was fed, and fires at `due`."""

    def __init__(self, due: float) -> None:
        self.due = due
        self.fed: list[str] = []

    def tick(self, now: float) -> None:
        if now >= self.due:
            self.fed.append("fired")
            self.due = inf

    def next_deadline(self) -> float:
        return self.due

    def take_output(self) -> tuple[str, ...]:
        fed, self.fed = tuple(self.fed), []
        return fed


@pytest.mark.autojump
async def test_what_is_looked_at_wakes_nobody_and_moves_the_deadline() -> None:
    told: list[tuple[float, tuple[str, ...]]] = []
    began = trio.current_time()
    machine = Countdown(began + 1)
    driver = Driver(machine, lambda output: told.append((round(trio.current_time() - began, 3), output)))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run)
        await trio.sleep(0.8)
        machine.fed.append("heard")
        machine.due = began + 2
        driver.step()
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    assert told == [(0.8, ("heard",)), (2.0, ("fired",))]


@pytest.mark.autojump
@pytest.mark.parametrize("due", [0.9, 2.0])
async def test_after_a_hurry_a_deadline_is_kept_whether_it_is_sooner_or_later(due: float) -> None:
    told: dict[tuple[str, ...], float] = {}
    began = trio.current_time()
    machine = Countdown(began + 1)
    driver = Driver(machine, lambda output: told.update({output: round(trio.current_time() - began, 3)}))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run)
        await trio.sleep(0.8)
        machine.fed, machine.due = ["heard"], began + due
        driver.flush()
        await trio.sleep(2)
        nursery.cancel_scope.cancel()
    assert (told["heard",], told["fired",]) == (0.8, due)


@pytest.mark.autojump
async def test_a_loop_that_was_woken_looks_itself_at_all_that_came() -> None:
    told: list[tuple[str, ...]] = []
    machine = Countdown(inf)
    driver = Driver(machine, told.append)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run)
        await trio.sleep(1)
        for word in ("one", "two"):
            machine.fed.append(word)
            driver.wake()
        machine.fed.append("three")
        driver.step()
        assert told == []
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    assert told == [("one", "two", "three")]
