"""The ledger part for hosted nodes that sleep: phases, hours, limits and snapshots."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from consensus.ledger.features.sleep import (
    NEVER_SLEPT,
    PART,
    REPORT_BYTES_MAX,
    SLEEP_LEVEL,
    FailWake,
    FallAsleep,
    LastReport,
    MarkAwake,
    Phase,
    StartWaking,
    for_sleep,
)
from consensus.ledger.ledger_entries import ForPart, MarkSeen, RaiseFeatureLevel, RemoveMember
from consensus.ledger.ledger_state import LedgerState
from daemon.cluster.allowances import shared_hours
from daemon.edge.quota import documents
from daemon.edge.quota.documents import quota_warnings
from tests.sim.sleeping_node import ADMIT_BOX, BOX
from tests.unit.consensus.test_ledger_state import Script, code, member

NODE, MINUTE_MS = BOX.node_id, 60_000


def with_box(level: int = SLEEP_LEVEL) -> Script:
    script = Script(founder=replace(member(1), feature_level=level))
    assert [code(script.say(entry)) for entry in (RaiseFeatureLevel(level), ADMIT_BOX, MarkSeen((NODE,)))] == [
        "done"
    ] * 3
    return script


def at(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp() * 1000)


def test_entries_that_were_overtaken_change_nothing() -> None:
    script = with_box()
    sleep = script.state.sleep
    assert (sleep.nodes, sleep.snapshot(0)) == ({NODE: NEVER_SLEPT}, b"")
    script.say(for_sleep(FallAsleep(NODE, 0, LastReport(b"orders"))))
    assert sleep.asleep == {NODE: script.time_ms}
    script.say(for_sleep(StartWaking(NODE, "a deploy")))
    waking = sleep.nodes[NODE].index
    script.say(for_sleep(MarkAwake(NODE)))
    for late in (FallAsleep(NODE, 0, LastReport()), FailWake(NODE, waking), StartWaking(NODE, "a request")):
        script.say(for_sleep(late))
        assert (sleep.nodes[NODE].phase, sleep.nodes[NODE].reason, sleep.asleep) == (Phase.AWAKE, "a deploy", {})


def test_invalid_entries_are_refused() -> None:
    old = with_box(SLEEP_LEVEL - 1)
    assert (code(old.say(for_sleep(MarkAwake(NODE)))), old.state.sleep.nodes) == ("upgrade-needed", {})
    script = with_box()
    large = FallAsleep(NODE, 0, LastReport(capacity=bytes(REPORT_BYTES_MAX + 1)))
    entries = (for_sleep(MarkAwake(member(1).node_id)), for_sleep(large), ForPart(PART, b"\xc1"))
    assert [code(script.say(entry)) for entry in entries] == ["not-found", "unreadable", "unreadable"]
    assert not script.state.sleep.records


def test_overlapping_periods_count_once_and_a_month_begins_at_midnight_utc() -> None:
    record = NEVER_SLEPT.counted(at("2028-02-29T10:00")).counted(at("2028-02-29T10:05"))
    assert record.awake_ms_in_month(at("2028-02-29T12:00")) == 20 * MINUTE_MS
    assert record.counted(at("2028-02-29T09:00")) == record, "a clock that was set back adds nothing"
    record = record.counted(at("2028-02-29T23:55"))
    assert record.awake_ms_in_month(at("2028-02-29T23:59")) == 35 * MINUTE_MS
    assert record.awake_ms_in_month(at("2028-03-01T08:00")) == 10 * MINUTE_MS
    assert record.counted(at("2028-03-01T00:01")).awake_ms == 16 * MINUTE_MS
    assert record.awake_ms_in_month(at("2029-02-28T08:00")) == 0


def test_a_snapshot_keeps_the_records_and_the_hours_of_a_removed_node() -> None:
    script = with_box()
    script.say(for_sleep(FallAsleep(NODE, 0, LastReport(b"orders", b"capacity", (7,)))))
    copy = LedgerState()
    copy.restore(script.state.snapshot())
    assert (copy.sleep.nodes, copy.digest()) == (script.state.sleep.nodes, script.state.digest())
    script.say(RemoveMember(NODE, ""))
    assert (script.state.sleep.asleep, shared_hours(script.state, "render", script.time_ms)) == ({}, 0.25)


def test_status_warns_once_most_of_the_free_hours_are_used(monkeypatch) -> None:
    script, warnings = with_box(), []
    monkeypatch.setattr(documents, "wall_ms", lambda: script.time_ms)
    for until in ("2028-03-25T23:30", "2028-03-26T00:00"):
        script.time_ms = max(script.time_ms, at("2028-03-01T00:00"))
        while script.time_ms < at(until):
            script.say(for_sleep(MarkAwake(NODE)))
            script.time_ms += 15 * MINUTE_MS
        warnings.append(quota_warnings(script.state))
    assert warnings[0] == []
    assert ["about 600 of this month's 750 hours" in warning for warning in warnings[1]] == [True]
