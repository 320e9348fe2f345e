"""How long a write waits for copies, and which node gets the copy that need not be durable."""

from __future__ import annotations

from math import inf

from mesh.names import NodeId
from storage.replication.latency import HEDGE_S_MAX, HEDGE_S_MIN, KNOWN_S, WriteLatency

NODE = NodeId("a" * 52)


def test_patience_follows_what_is_usual_within_its_bounds() -> None:
    pace, found = WriteLatency(), []
    for took_s in (0.001, 0.2, 60.0):
        for _ in range(100):
            pace.note_safe(took_s)
        found.append(round(pace.hedge_delay_s(), 3))
    assert found == [HEDGE_S_MIN, 0.4, HEDGE_S_MAX]


def test_who_is_always_last_is_measured_again_now_and_then() -> None:
    pace = WriteLatency()
    pace.begin(NODE)
    assert (pace.expected_s(NODE), pace.may_defer_sync(NODE, 0.0)) == (inf, False)
    pace.end(NODE, 0.0, 2.0)
    assert pace.expected_s(NODE) == 2.0
    assert [pace.may_defer_sync(NODE, now) for now in (2.0, 1 + KNOWN_S, 2 + KNOWN_S)] == [True, True, False]


def test_who_has_refused_is_not_asked_for_a_while() -> None:
    pace = WriteLatency()
    pace.refused(NODE, 0.0)
    pace.end(NODE, KNOWN_S - 2, KNOWN_S - 1)
    assert [pace.may_defer_sync(NODE, now) for now in (KNOWN_S - 1, KNOWN_S)] == [False, True]
