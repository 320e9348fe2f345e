"""Only a client that keeps failing to authenticate is delayed, longer each time. Few clients are remembered."""

from __future__ import annotations

from math import inf

from mesh.security.auth_throttle import AuthThrottle


def test_the_pauses_double_up_to_the_longest_and_end_a_minute_after_the_last_wrong_guess() -> None:
    guesses = AuthThrottle(2, pause_s_max=5.0, clients_max=10)
    pauses = []
    now = 100.0
    for _ in range(2000):  # 2 to this power is no float
        pauses.append(guesses.ready_at("me", now) - now)
        guesses.failed("me", now)
    assert pauses[:7] == [-inf, -inf, 1, 2, 4, 5, 5] and pauses[-1] == 5
    assert guesses.ready_at("another", now) == -inf
    assert guesses.ready_at("me", now + 60) == now + 5
    assert guesses.ready_at("me", now + 61) == -inf


def test_the_one_who_was_wrong_the_longest_ago_is_forgotten_first() -> None:
    guesses = AuthThrottle(1, pause_s_max=5.0, clients_max=2)
    for who in ("one", "two", "one", "three"):
        guesses.failed(who, 0.0)
    assert [guesses.ready_at(who, 0.0) for who in ("one", "two", "three")] == [2, -inf, 1]
