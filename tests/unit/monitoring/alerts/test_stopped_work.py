"""Alerts about work that the mesh does by itself and that has stopped: renewals of certificates, and backups."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.domains import Order
from daemon.apps.domains.renewal import Issued
from daemon.backup.schedule.problems import Writer, find_problem
from daemon.backup.schedule.records import Failure, Record, Run, Schedule, Success
from daemon.backup.schedule.timing import HOUR_MS, MINUTE_MS
from daemon.monitoring.alerts.certificate_rules import certificate_problems, certificate_warnings, check_certificates
from daemon.monitoring.alerts.documents import _alerted_warnings
from daemon.monitoring.alerts.findings import Finding, Observation, Timers
from daemon.monitoring.alerts.rules import check_backup

DAY_MS = 24 * HOUR_MS
NAME, DIRECTORY = "shop.example.com", "https://ca.example"
ISSUED = Issued(DIRECTORY, 0, 90 * DAY_MS)
FAILED = Order(NAME, 1, DIRECTORY, 1, 0, False, problem="connection", detail="port 80 is closed")
DAILY = Record(Schedule("/disk", 86_400, "", 7, "old", 0), DAY_MS)


def minutes_to_alert(*phases: tuple[Finding | None, float]) -> float | None:
    """Observe each finding for so many minutes at the default settings, and return when an alert opens."""
    timers, now = Timers(60.0, 60.0, 20.0), 0.0
    for finding, minutes in phases:
        for _ in range(round(minutes * 6)):
            timers.observe(now, Observation({finding.key: finding} if finding else {}), ())
            if timers.lasting():
                return now / 60
            now += 10
    return None


def certificate(day: float, order: Order | None = FAILED, issued: Issued = ISSUED) -> Finding | None:
    found = certificate_problems(int(day * DAY_MS), {NAME: issued}, {NAME: order} if order else {}, DIRECTORY)
    return found[0] if found else None


@pytest.mark.parametrize(
    ("day", "order", "code", "text"),
    [
        (60, FAILED, "certificate-failed", "expires at 1970-04-01T00:00:00Z, and cannot be renewed: port 80 is closed"),
        (60, replace(FAILED, running=True), "certificate-failed", "that port 80 reaches its ingress"),
        (62, None, "certificate-failed", "has been due for renewal since 1970-03-02"),
        (84, FAILED, "certificate-expiring", "expires at"),
        (91, None, "certificate-expiring", "expired at"),
    ],
)
def test_a_certificate_that_is_not_renewed_is_reported_once(day, order, code, text):
    found = certificate(day, order)
    assert (found.code, found.subject, found.severity == "critical") == (code, NAME, day > 83)
    (warning,) = certificate_warnings([found])
    assert text in warning
    assert _alerted_warnings([{"code": code, "subject": NAME}], [warning], "n1") == [warning]


def test_an_ordinary_renewal_is_no_problem():
    assert certificate(59, None) is certificate(60.5, None) is None
    assert certificate(60, replace(FAILED, running=True, problem="", detail="")) is None
    assert certificate(1) is None, "the new certificate is stored before its order is dropped"
    assert certificate_problems(0, {}, {NAME: FAILED}, DIRECTORY) == []
    assert certificate(4, issued=Issued(DIRECTORY, 0, 6 * DAY_MS)).severity == "warning"


def test_a_renewal_may_fail_twice_and_a_mesh_may_start_with_an_expired_certificate():
    assert minutes_to_alert((certificate(60), 7), (None, 60)) is None
    assert minutes_to_alert((certificate(100, None), 2), (None, 60)) is None
    assert minutes_to_alert((certificate(60), 60)) == 10


def test_many_failing_certificates_leave_room_for_other_alerts():
    names = [f"app{number}.example.com" for number in range(300)]
    found = certificate_problems(85 * DAY_MS, dict.fromkeys(names, ISSUED), dict.fromkeys(names, FAILED), DIRECTORY)
    check_certificates(seen := Observation(), found)
    assert len(seen.found) == 20
    assert seen.unsure >= {("certificate-failed", name) for name in names}, "no earlier alert counts as resolved"
    (more,) = certificate_warnings(found)[3:]
    assert more.startswith("more certificates that are not renewed: 297")


def backup(writer: Writer = Writer.RUNNING, at_ms: int = 0, **changes: object) -> Finding | None:
    return find_problem(replace(DAILY, **changes), at_ms, writer, str)


def test_a_removed_writer_is_reported_long_before_the_next_run():
    found = backup(Writer.REMOVED)
    assert found.summary == "the scheduled backup cannot run: its node old was removed"
    assert "backup schedule set" in found.hint and "start" not in found.hint
    assert minutes_to_alert((found, 60)) == 1
    assert _alerted_warnings([{"code": found.code, "subject": ""}], [str(found)], "n1") == [str(found)]


def test_a_writer_that_stays_down_opens_the_alert_and_one_that_reboots_does_not():
    down = backup(Writer.DOWN)
    assert str(down).startswith("the scheduled backup cannot run: its node old is not running; start old, or ")
    assert minutes_to_alert((down, 60)) == 5
    assert minutes_to_alert((down, 4), (backup(), 60)) is None
    assert backup(Writer.ABSENT) is None


def test_a_backup_that_a_reboot_has_interrupted_or_delayed_opens_no_alert():
    failed = {"failures": 1, "failure": Failure("old", 0, "the node went down during the backup")}
    retry = backup(run=Run("old", 0), **failed)
    assert minutes_to_alert((backup(Writer.DOWN, **failed), 3), (backup(**failed), 0.5), (retry, 60)) is None
    assert minutes_to_alert((backup(**failed), 0.5), (backup(**failed | {"failures": 2}), 60)) == 1
    late = backup(Writer.ABSENT, 3 * DAY_MS)
    assert "is overdue since 1970-01-02T00:00:00Z: its node old is not running" in late.summary
    assert minutes_to_alert((late, 3), (backup(at_ms=3 * DAY_MS, run=Run("old", 3 * DAY_MS)), 60)) is None
    assert minutes_to_alert((late, 60)) == 5


def test_a_run_that_does_not_end_is_overdue():
    assert backup(at_ms=2 * DAY_MS, run=Run("old", DAY_MS)) is None
    assert "has not ended" in backup(at_ms=2 * DAY_MS + 16 * MINUTE_MS, run=Run("old", DAY_MS)).summary


def test_the_alert_about_an_incomplete_archive_outlasts_another_problem():
    incomplete = Success("old", 0, 0, "/disk/a", 1, ["a volume is missing"])
    check_backup(seen := Observation(), backup(Writer.DOWN, success=incomplete))
    assert backup(success=incomplete).key in seen.unsure - seen.found.keys()
