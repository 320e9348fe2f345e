"""The texts that an open alert shows."""

from __future__ import annotations

from consensus.ledger.features.alerts import AlertRecord
from daemon.monitoring.alerts.documents import _document, _update
from daemon.monitoring.alerts.findings import WARNING, Finding, Observation, Timers
from scheduler.postgres.health import NO_STANDBY

RECORD = AlertRecord("a1", NO_STANDBY, "standby", WARNING, "n2 does not answer", "replace n2", 1)


def shown(seen: Observation) -> tuple[str, str]:
    timers, document = Timers(60.0, 60.0, 20.0), _document(RECORD, [])
    timers.observe(1.0, seen, [RECORD.key])
    _update(document, timers)
    return document["state"], document["hint"]


def test_an_alert_about_the_standby_advises_a_replacement_only_while_the_problem_is_seen() -> None:
    moved = Finding(NO_STANDBY, "standby", WARNING, "n1 does not answer", "replace n1")
    assert shown(Observation({moved.key: moved})) == ("open", "replace n1")
    assert shown(Observation())[0] == "clearing"
    state, hint = shown(Observation(unsure={RECORD.key}))
    assert state == "open" and "replace" not in hint and "cannot check" in hint
