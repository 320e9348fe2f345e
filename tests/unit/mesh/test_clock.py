"""When the loop of a node turns, and who gets up then."""

from __future__ import annotations

import random
import subprocess
import sys
from math import inf
from pathlib import Path

import pytest
import trio

from mesh.loop.clock import Alarm, NodeClock, boottime

ROOT = Path(__file__).parents[3]
ROUNDED_UP_S = 1e-9
"""As the waiting of a real loop is."""


class Loop:
    """A clock whose time is ours, and a loop that sleeps for as long as it says."""

    def __init__(self) -> None:
        self.now = 0.0
        self.clock = NodeClock(lambda: self.now)
        self.began = self.clock.current_time()
        self.rang: list[tuple[float, str]] = []

    def alarm(self, name: str) -> Alarm:
        return Alarm(lambda: self.rang.append((round(self.now, 6), name)))

    def set(self, alarm: Alarm, due: float, latest: float) -> None:
        self.clock.schedule(alarm, self.began + due, self.began + latest)

    def turn(self, at: float) -> None:
        """Something else wakes it."""
        self.now = at
        self.clock.after_io_wait(0)

    def sleep(self, own_deadline: float = inf) -> None:
        """Until somebody has to get up, or until a deadline of trio's."""
        self.turn(self.now + self.clock.deadline_to_sleep_time(self.began + own_deadline) + ROUNDED_UP_S)


def test_a_patient_one_gets_up_when_the_loop_turns_after_its_time_or_at_the_latest() -> None:
    loop = Loop()
    first, second = loop.alarm("first"), loop.alarm("second")
    loop.set(first, 1.0, 1.2)
    loop.set(second, 1.0, 1.2)
    loop.turn(0.9)
    assert loop.rang == []
    loop.turn(1.1)
    assert loop.rang == [(1.1, "first"), (1.1, "second")]
    loop.set(first, 2.0, 2.2)
    loop.sleep()
    assert loop.rang[2:] == [(2.2, "first")]


def test_an_alarm_rings_once_and_can_be_moved_both_ways_and_unset() -> None:
    loop = Loop()
    moved, unset = loop.alarm("moved"), loop.alarm("unset")
    loop.set(moved, 1.0, 1.0)
    loop.set(unset, 0.5, 0.5)
    loop.clock.cancel(unset)
    loop.set(moved, 3.0, 3.0)
    loop.set(moved, 2.0, 2.0)
    loop.set(moved, 3.0, 3.0)
    loop.set(moved, 2.0, 2.0)
    loop.sleep(own_deadline=10.0)
    loop.sleep(own_deadline=10.0)
    assert loop.rang == [(2.0, "moved")]
    assert loop.now == pytest.approx(10.0)


def test_the_loop_turns_for_the_first_of_trios_deadlines_and_ours() -> None:
    loop = Loop()
    loop.set(loop.alarm("ours"), 2.0, 2.0)
    assert loop.clock.deadline_to_sleep_time(loop.began + 1.0) == pytest.approx(1.0)
    assert loop.clock.deadline_to_sleep_time(loop.began + 5.0) == pytest.approx(2.0)


def test_whatever_is_set_and_moved_rings_in_time_and_nothing_is_kept() -> None:
    loop, rng = Loop(), random.Random(1)
    due: dict[str, tuple[float, float]] = {}
    alarms = {name: loop.alarm(name) for name in "abcdefgh"}
    for _ in range(5000):
        name = rng.choice("abcdefgh")
        if rng.random() < 0.2:
            loop.clock.cancel(alarms[name])
            due.pop(name, None)
        else:
            at = loop.now + rng.random()
            due[name] = at, at + rng.choice((0.0, 0.2))
            loop.set(alarms[name], *due[name])
        loop.rang.clear()
        loop.sleep(loop.now + rng.random() * 0.1)
        assert all(latest >= loop.now - 1e-6 for _, latest in due.values())
        for _, rung in loop.rang:
            assert due.pop(rung)[0] <= loop.now + 1e-6
    loop.turn(loop.now + 10)
    loop.sleep(loop.now)
    assert not loop.clock._alarms


def test_a_clock_that_can_wake_nobody_ends_the_run() -> None:
    """Else the node would live and do nothing, and nobody would start it again."""

    def fail() -> None:
        raise MemoryError

    loop = Loop()
    loop.set(Alarm(fail), 1.0, 1.0)
    with pytest.raises(MemoryError):
        loop.turn(2.0)
    with pytest.raises(MemoryError):
        loop.clock.deadline_to_sleep_time(loop.began + 3.0)


def test_what_was_waited_for_is_late_when_the_machine_wakes_up() -> None:
    """A laptop is closed for two hours while somebody has one to wait."""
    slept = [0.0]
    clock = NodeClock(lambda: boottime() + sum(slept))

    async def wait() -> bool:
        with trio.move_on_after(3600) as waiting:
            slept.append(7200.0)
            await trio.sleep_forever()
        return waiting.cancelled_caught

    assert trio.run(wait, clock=clock, instruments=[clock])


@pytest.mark.integration
@pytest.mark.root
def test_a_node_tells_time_by_the_clock_that_goes_on_in_suspend() -> None:
    """In a time namespace that clock alone is far ahead, as after a long sleep."""
    far = ["unshare", "--time", "--boottime", "50000", "--fork"]
    if subprocess.run([*far, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this machine makes no time namespace")
    read = "import time, inspect; from mesh.loop.clock import NodeClock as C; "
    read += "print(inspect.signature(C).parameters['read'].default() - time.monotonic())"
    ahead = subprocess.run([*far, sys.executable, "-c", read], capture_output=True, text=True, check=True, cwd=ROOT)
    assert float(ahead.stdout) > 49_000
