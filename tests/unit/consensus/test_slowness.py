"""When a node finds that it is too slow to lead."""

from __future__ import annotations

import pytest

from consensus.replica.slowness import BACKOFF_S, BACKOFF_S_MAX, HEALTHY_S, LATE_S, TIMERS, LagMonitor

EVERY_S = 0.15


def given_up(late_s: float, seconds: float) -> list[float]:
    """When a leader whose timers are so late gives up, in so long a time."""
    slowness, now, moments = LagMonitor(), 1000.0, []
    while now < 1000.0 + seconds:
        now += EVERY_S
        slowness.note(now, late_s, leads=True)
        if slowness.should_hand_over(now):
            moments.append(now - 1000.0)
    return moments


def test_a_leader_that_is_always_late_gives_up_within_seconds_and_then_less_and_less_often() -> None:
    first, second, third, *_ = given_up(2 * LATE_S, 1000.0)
    assert first <= TIMERS * EVERY_S + 0.1 < 5.0
    assert BACKOFF_S <= second - first < third - second <= BACKOFF_S_MAX


def test_a_busy_leader_stays() -> None:
    assert not given_up(LATE_S / 2, 1000.0)
    slowness = LagMonitor()
    for number in range(1000):  # late by a fifth of a second now and then
        slowness.note(float(number), 0.2 if number % 10 == 0 else 0.002, leads=True)
        assert not slowness.should_hand_over(float(number))


@pytest.mark.parametrize(
    ("healthy_s", "leads", "times"), [(HEALTHY_S + 1, True, 4), (HEALTHY_S - 1, True, 1), (HEALTHY_S + 1, False, 1)]
)
def test_only_leading_well_for_a_while_ends_the_pause(healthy_s: float, leads: bool, times: int) -> None:
    slow, healthy = [(2 * LATE_S, True)] * TIMERS, [(0.001, leads)] * int(healthy_s / EVERY_S)
    slowness, given = LagMonitor(), 0
    for number, (late_s, is_leader) in enumerate((slow + healthy) * 4):
        slowness.note(number * EVERY_S, late_s, leads=is_leader)
        given += slowness.should_hand_over(number * EVERY_S)
    assert given == times
