"""How often the watchers of the ledger are notified."""

from __future__ import annotations

from consensus.ledger.watchers import BURST, CHARGED_MAX, INTERVAL_S_MIN, NOTIFY_EVERY_S, NotificationLimiter


def told_of(changes: int, *, every_s: float) -> int:
    """How often they are told while so many changes come."""
    pace, told, untold = NotificationLimiter(), 0, 0
    for number in range(changes):
        untold += 1
        if pace.next_at() <= (now := 100.0 + number * every_s):
            pace.note(now, untold)
            told, untold = told + 1, 0
        assert pace.next_at() <= now + NOTIFY_EVERY_S
    return told


def test_a_burst_is_told_change_by_change_and_what_follows_at_a_pace() -> None:
    assert told_of(BURST, every_s=0.02) == BURST
    assert told_of(500, every_s=0.02) <= BURST + 10 / NOTIFY_EVERY_S + 1


def test_a_stream_of_changes_uses_the_burst_up_in_a_few_tellings() -> None:
    assert told_of(1000, every_s=0.001) <= BURST / CHARGED_MAX + 1 / NOTIFY_EVERY_S + 2


def test_a_node_that_has_caught_up_has_most_of_its_burst_left() -> None:
    pace = NotificationLimiter()
    pace.note(100.0, 5000)
    assert pace.next_at() == 100.0 + INTERVAL_S_MIN


def test_what_had_to_be_told_at_once_delays_the_next_news_by_one_step_at_most() -> None:
    pace = NotificationLimiter()
    for _ in range(2400):
        pace.note(100.0, 3)
    assert pace.next_at() == 100.0 + NOTIFY_EVERY_S
