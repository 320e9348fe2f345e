"""How soon the watchers of the ledger are told again."""

from __future__ import annotations

from consensus.watchers import TELL_EVERY_S, Pace


def test_what_had_to_be_told_at_once_delays_the_next_news_by_one_step_at_most() -> None:
    pace = Pace()
    for _ in range(2400):
        pace.note(100.0)
    assert pace.next_at() == 100.0 + TELL_EVERY_S
