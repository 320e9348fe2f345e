"""Alerts as the API shows them."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Literal

from consensus.ledger.features import alerts as ledger_alerts
from consensus.ledger.features.alerts import AlertRecord
from daemon.base.advice import advice_for_down_node
from daemon.base.clock import when
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import home_of, observed
from daemon.documents.alerts import Alert, AlertDelivery, Alerts
from daemon.documents.status import Status
from daemon.monitoring.alerts import findings
from daemon.monitoring.alerts.alerter import progress_of
from daemon.monitoring.alerts.causes import reporting_node
from daemon.monitoring.alerts.service import AlertService
from daemon.monitoring.export.service import Exports
from scheduler.postgres.health import NO_STANDBY, SEE_STATUS

_STATES: dict[int, Literal["sent", "dropped"]] = {
    ledger_alerts.OPENING_DROPPED: "dropped",
    ledger_alerts.OPENING_SENT: "sent",
    ledger_alerts.RESOLUTION_DROPPED: "dropped",
    ledger_alerts.RESOLUTION_SENT: "sent",
}

_WARNINGS = {
    (findings.NODE_DOWN, None): r"{} (is down|did not wake);",
    (findings.DISK_FULL, None): r"the (data )?disk of {} is full;",
    (findings.NO_QUORUM, ""): r"no quorum:(?!.*this node's address)|this node cannot reach any other voter",
    (findings.ONE_COPY, ""): r"writes have one copy",
    (findings.NEWER_DATA, None): r"the main node was rolled back, and {} has stopped",
    (findings.APP_FAILING, None): r"{}: (release \d+ failed|\d+ of \d+ replicas healthy);",
    (
        findings.BACKUP_FAILED,
        "",
    ): r"the scheduled backup (failed|is overdue|cannot run)|cannot read the backup schedule",
    (findings.BACKUP_FAILED, findings.INCOMPLETE): r"the scheduled backup is incomplete",
    (findings.PAUSED_AFTER_RESTORE, "backups"): r"the scheduled backup is paused",
    (findings.CERTIFICATE_FAILED, None): r"the certificate for {} expire",
    (findings.CERTIFICATE_EXPIRING, None): r"the certificate for {} expire",
    (findings.DNS_FAILED, None): r"cannot update the DNS records of {}:",
    (findings.SNAPSHOT_OVERDUE, None): r"the snapshot of the volumes of {} is overdue",
    (findings.DEPLOY_FAILED, None): r"commit \w+ of {0} is not deployed:|cannot check the repository of {0}:",
    (findings.MISSING_COPIES, "lost-files"): r"objects unreadable at the last check",
    (findings.MISSING_COPIES, "shards"): r"SQL shards with too few reachable copies",
    (findings.MISSING_COPIES, "unreachable-shards"): r"SQL shards with no reachable copy",
    ("hours-low", None): r"the free nodes at .* have used about ",
    ("traffic-low", None): r"{} (has|and its provider's other nodes have) sent ",
    ("volume-down", None): r"the volumes of {} are on ",
    ("volume-problem", None): r"the volumes of {} on \S+ have a problem",
    ("volume-full", None): r"the volume {} holds ",
    ("volume-stuck", None): r"the volumes of {} cannot leave ",
    ("volume-standby", None): r"the volumes of {} (have a single copy|cannot fail over),",
    ("volume-writes", None): r"writes to the volumes of {} are waiting,",
    ("volume-store", None): r"the store of the volumes of {} on ",
}
"""The beginnings of the status warnings that say the same as an alert with this code and subject (None: any)."""


def alerts_document(core: NodeCore, alerts: AlertService, exports: Exports, *, with_resolved: bool) -> Alerts:
    return {
        "alerts": _alert_documents(core, alerts, exports, with_resolved=with_resolved),
        "destinations": exports.destinations("alerts"),
    }


def add_alerts(core: NodeCore, alerts: AlertService, exports: Exports, status: Status) -> None:
    status["alerts"] = _alert_documents(core, alerts, exports, with_resolved=False)
    status["alerted_warnings"] = _alerted_warnings(status["alerts"], status["warnings"], status["node"]["name"])


def _alert_documents(core: NodeCore, alerts: AlertService, exports: Exports, *, with_resolved: bool) -> list[Alert]:
    monitor, records = alerts.monitor, core.ledger.state.alerts.records
    known = monitor.alerter.alerts(records) if monitor else records
    shown = [each for each in known.values() if with_resolved or not each.resolved_ms]
    shown.sort(key=lambda each: (each.resolved_ms > 0, -each.resolved_ms, each.severity, -each.opened_ms, each.key))
    destinations = exports.destinations("alerts")
    documents = [_document(each, destinations) for each in shown]
    for record, document in zip(shown, documents, strict=True):
        if monitor is None or record.resolved_ms:
            continue
        _update(document, monitor.alerter.timers)
        document["hint"] = _hint_without_reporter(core, record) or document["hint"]
    return documents


def _update(document: Alert, timers: findings.Timers) -> None:
    """Bring the texts of an open alert, which were recorded when it opened, up to date."""
    key = document["code"], document["subject"]
    if (current := timers.latest.found.get(key)) is not None:
        document["summary"], document["hint"] = current.summary, current.hint
    elif timers.is_clearing(key):
        document["state"] = "clearing"
    elif document["code"] == NO_STANDBY:  # the node that it advised replacing may have the primary by now
        document["hint"] = f"this node cannot check whether that is still so; {SEE_STATUS}"


def _hint_without_reporter(core: NodeCore, record: AlertRecord) -> str:
    """Return the advice for an alert whose own hint needs a node that has gone down since, or ""."""
    state = core.ledger.state
    name = reporting_node(state, record.code, record.subject)
    node = next((node for node, member in state.active_members().items() if member.name == name), None)
    if node is None or observed(core, node).state != "down" or state.members[node].is_part_time:
        return ""
    advice = advice_for_down_node(name, is_hosted=node in state.hosted, home=home_of(core, state.members[node]))
    return f"{name} is down; {advice}"


def _alerted_warnings(alerts: Sequence[Alert], warnings: Sequence[str], node_name: str) -> list[str]:
    """Return the warnings of this node's status that an open alert repeats."""
    patterns = []
    for alert in alerts:
        code, subject = alert["code"], alert["subject"]
        if (code, subject) == (findings.DISK_FULL, node_name):
            patterns.append("this node's (data )?disk is full")
        elif code.startswith("postgres-"):
            patterns.append(re.escape(alert["summary"]))
        elif pattern := _WARNINGS.get((code, subject)) or _WARNINGS.get((code, None)):
            patterns.append(pattern.format(re.escape(subject)))
    return [warning for warning in warnings if any(re.match(pattern, warning) for pattern in patterns)]


def _document(record: AlertRecord, destinations: Sequence[str]) -> Alert:
    if record.resolved_ms:
        due = ledger_alerts.RESOLUTION_DUE
        destinations = [
            name for name, step, _ in record.progress if step > due or (step == due and name in destinations)
        ]
    return {
        "id": record.alert_id,
        "code": record.code,
        "subject": record.subject,
        "severity": record.severity,
        "state": "resolved" if record.resolved_ms else "open",
        "summary": record.summary,
        "hint": record.hint,
        "opened_at": when(record.opened_ms),
        "resolved_at": when(record.resolved_ms) or None,
        "deliveries": [_delivery(record, name) for name in destinations],
    }


def _delivery(record: AlertRecord, destination: str) -> AlertDelivery:
    step, error = progress_of(record, destination)
    return {"destination": destination, "state": _STATES.get(step, "retrying" if error else "pending"), "error": error}
