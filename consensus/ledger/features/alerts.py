"""The open and recent alerts, and how far each has been delivered: a part of the cluster state.

An alert only moves forward, so one entry serves for opening, sending and resolving: it carries the whole record, which
is merged into the stored one. A repeated or late entry therefore changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, refused
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.versioned import Codec, Limits

PART = "alerts"

ALERTS_LEVEL = 18
"""The first feature level that supports alerts."""

OPEN_MAX, RESOLVED_KEPT, DESTINATIONS_MAX = 200, 100, 32

ALERTS = Codec(Limits(total_bytes_max=1 << 24, text_bytes_max=1024))

OPENING_DUE, OPENING_DROPPED, OPENING_SENT, RESOLUTION_DUE, RESOLUTION_DROPPED, RESOLUTION_SENT = range(6)
"""The steps of an alert's delivery, in order. These numbers are persisted."""

Progress = tuple[str, int, str]
"""A destination's name, its step, and the error that holds it there."""


@dataclass(frozen=True, slots=True)
class AlertRecord:
    alert_id: str
    code: str
    subject: str  # "" for the whole mesh
    severity: str
    summary: str
    hint: str
    opened_ms: int
    resolved_ms: int = 0
    progress: tuple[Progress, ...] = ()  # by name

    @property
    def key(self) -> tuple[str, str]:
        """The alert's code and subject, which identify the problem. At most one alert per key is open."""
        return self.code, self.subject

    def merged(self, other: AlertRecord) -> AlertRecord:
        """Return this alert with the resolution time and notification progress of another record of it merged in."""
        latest = {each[0]: each for each in sorted((*self.progress, *other.progress))}
        progress = tuple(latest.values())[:DESTINATIONS_MAX]
        return replace(self, resolved_ms=self.resolved_ms or other.resolved_ms, progress=progress)


@ALERTS.message("alerts.records")
@dataclass(frozen=True, slots=True)
class AlertRecords:
    """A list of alert records: one when used as a Raft entry, and all of them when used as a snapshot."""

    records: tuple[AlertRecord, ...]


def for_alerts(record: AlertRecord) -> ForPart:
    """Wrap a new or updated alert in an entry for the cluster state's Raft log."""
    return ForPart(PART, ALERTS.encode(AlertRecords((record,))))


class AlertsState:
    """The sub-state-machine for open and recent alerts; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self.records: Mapping[str, AlertRecord] = {}
        """Alerts by id, in the order of opening or, once resolved, of resolving. Each change makes a new mapping."""

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < ALERTS_LEVEL:
            return refused("upgrade-needed", "this mesh cannot record alerts yet", hint="upgrade all nodes")
        try:
            (record,) = ALERTS.decode(payload, AlertRecords).records
        except (ProtocolError, ValueError) as error:
            return refused("unreadable", "invalid entry about an alert", str(error))
        records, known = dict(self.records), self.records.get(record.alert_id)
        if known is None and not record.resolved_ms:
            keys = [each.key for each in records.values() if not each.resolved_ms]
            if record.key in keys:
                return conflict(f"cannot open alert {record.alert_id}", "the same problem already has an open alert")
            if len(keys) >= OPEN_MAX:
                return refused("limit.alerts", f"{OPEN_MAX} alerts are already open")
        if known is not None and record.resolved_ms and not known.resolved_ms:
            del records[record.alert_id]
        records[record.alert_id] = (known or record).merged(record)
        for alert_id in [each.alert_id for each in records.values() if each.resolved_ms][:-RESOLVED_KEPT]:
            del records[alert_id]
        self.records = records
        return done()

    def snapshot(self, at: int) -> bytes:
        return ALERTS.encode(AlertRecords(tuple(self.records.values()))) if self.records else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        self.records = {record.alert_id: record for record in _read(payload)}


def _read(payload: bytes) -> tuple[AlertRecord, ...]:
    try:
        return ALERTS.decode(payload, AlertRecords).records if payload else ()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the alerts", why=str(error)) from error
