"""Alerts in the cluster state: the feature level, late and repeated entries, and snapshots."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features import alerts as ledger_alerts
from consensus.ledger.features.alerts import ALERTS_LEVEL, OPENING_DUE, OPENING_SENT, PART, AlertRecord, for_alerts
from consensus.ledger.ledger_entries import ForPart, RaiseFeatureLevel
from consensus.ledger.ledger_state import LedgerState
from tests.unit.consensus.test_ledger_state import Script, code, member

ALERT = AlertRecord("a1", "node-down", "n2", "critical", "node n2 is down", "look", 1000)


@pytest.fixture
def script() -> Script:
    script = Script(founder=replace(member(1), feature_level=ALERTS_LEVEL))
    script.say(RaiseFeatureLevel(ALERTS_LEVEL))
    return script


def test_a_mesh_below_the_level_refuses_and_its_snapshot_stays_empty() -> None:
    script = Script()
    assert code(script.say(for_alerts(ALERT))) == "upgrade-needed"
    assert script.state.alerts.snapshot(0) == b""


def test_a_late_entry_undoes_nothing(script: Script) -> None:
    latest = replace(ALERT, resolved_ms=2000, progress=(("hook", OPENING_SENT, ""),))
    for record in (ALERT, latest, replace(ALERT, opened_ms=5, progress=(("hook", OPENING_DUE, "HTTP 503"),))):
        assert code(script.say(for_alerts(record))) == "done"
    assert script.state.alerts.records == {"a1": latest}


def test_a_problem_has_one_open_alert_and_the_mesh_a_bounded_number(
    script: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ledger_alerts, "OPEN_MAX", 1)
    script.say(for_alerts(ALERT))
    assert code(script.say(for_alerts(replace(ALERT, alert_id="a2")))) == "conflict"
    assert code(script.say(for_alerts(replace(ALERT, alert_id="a2", subject="n3")))) == "limit.alerts"
    assert list(script.state.alerts.records) == ["a1"]


@pytest.mark.parametrize("payload", [b"\xc1", ledger_alerts.ALERTS.encode(ledger_alerts.AlertRecords(()))])
def test_an_unreadable_entry_is_refused(script: Script, payload: bytes) -> None:
    assert code(script.say(ForPart(PART, payload))) == "unreadable"


def test_a_snapshot_keeps_the_order_by_which_the_history_is_trimmed(script: Script) -> None:
    for record in (ALERT, replace(ALERT, alert_id="b1", subject="n3", resolved_ms=5), replace(ALERT, resolved_ms=9)):
        script.say(for_alerts(record))
    restored = LedgerState()
    restored.restore(script.state.snapshot())
    assert list(restored.alerts.records) == ["b1", "a1"]
    assert restored.digest() == script.state.digest()
