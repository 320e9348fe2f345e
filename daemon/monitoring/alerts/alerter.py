"""The state machine that opens, sends and resolves alerts. It does no I/O, and runs on every trusted node.

Every node keeps the timers, so that a new leader can continue at once, but only the leader acts on them. It records
each step before it takes the next, so a successor repeats at most the one message that was in flight to a destination.

Two alerts are about the very thing that stops the recording: no quorum and a full disk. Changes therefore wait in
`_unrecorded`, and messages go out without them while they cannot be recorded. An id follows from the cluster state, so
two nodes that open the same alert without knowing of each other give it the same id.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import field, replace
from math import inf

from consensus.ledger.features.alerts import (
    DESTINATIONS_MAX,
    OPEN_MAX,
    OPENING_DROPPED,
    OPENING_DUE,
    OPENING_SENT,
    RESOLUTION_DROPPED,
    RESOLUTION_DUE,
    RESOLUTION_SENT,
    RESOLVED_KEPT,
    AlertRecord,
)
from daemon.monitoring.alerts.findings import DISK_FULL, NO_QUORUM, NODE_DOWN, Finding, Observation, Timers
from daemon.monitoring.export.sinks.base import Delivery
from mesh.backoff import delay_s
from mesh.dataclass import dataclass

LOOK_S_MAX = 10.0

REPEAT_S = 60.0
"""Alertmanager resolves an alert by itself unless it is posted again."""

RETRY_S_MIN, RETRY_S_MAX, RETRY_AFTER_S_MAX = 1.0, 300.0, 3600.0
RECORD_AGAIN_S = 2.0

GIVE_UP_MS = 24 * 3_600_000
"""A resolution that a destination has not taken for this long is dropped."""

TEXT_BYTES_MAX, ERROR_BYTES_MAX = 600, 200

WITHOUT_LEADER = (NO_QUORUM, DISK_FULL)


@dataclass(frozen=True, slots=True)
class Situation:
    """The inputs for one step of the alerting state machine: the time, recorded alerts, leadership and destinations."""

    wall_ms: int
    mesh_id: str
    name: str  # of this node
    records: Mapping[str, AlertRecord]  # of the cluster state
    has_leader: bool
    is_leader: bool
    is_first: bool  # by name, among the trusted nodes that this one reaches
    destinations: Mapping[str, bool]  # for each, whether it needs open alerts repeated


@dataclass(frozen=True, slots=True)
class Send:
    """An instruction to send alerts to one destination, such as a webhook. Report the result to `Alerter.sent`."""

    destination: str
    alerts: tuple[AlertRecord, ...]
    is_repeat: bool = False


@dataclass(slots=True)
class Steps:
    record: AlertRecord | None = None  # to propose; the shell reports the result to `Alerter.recorded`
    sends: list[Send] = field(default_factory=list)
    again_at: float = inf


@dataclass(slots=True)
class _Channel:
    """The delivery state of one alert destination: whether a send is in flight, and when to retry or repeat."""

    is_busy: bool = False
    failures: int = 0
    retry_at: float = -inf
    repeat_at: float = -inf


def look_every_s(open_after_s: float, resolve_after_s: float) -> float:
    """Return the time between two observations."""
    return min(LOOK_S_MAX, min(open_after_s, resolve_after_s) / 4)


def progress_of(record: AlertRecord, destination: str) -> tuple[int, str]:
    """Return the step of an alert's delivery, and the error that holds it there."""
    return next(((step, error) for name, step, error in record.progress if name == destination), (OPENING_DUE, ""))


class Alerter:
    def __init__(self, open_after_s: float, resolve_after_s: float) -> None:
        look_s = look_every_s(open_after_s, resolve_after_s)
        self.timers = Timers(open_after_s, resolve_after_s, gap_s_max=2 * look_s)
        self._catch_up_s = look_s  # for the cluster state to become current after a leader is found
        self._unrecorded: dict[str, AlertRecord] = {}
        self._channels: dict[str, _Channel] = {}
        self._leader_since = inf  # since when this node has known a leader
        self._is_recording = self._cannot_record = False
        self._record_at = -inf

    def alerts(self, records: Mapping[str, AlertRecord]) -> dict[str, AlertRecord]:
        """Return the recorded alerts with this node's unrecorded changes."""
        changed = {key: records.get(key, each).merged(each) for key, each in self._unrecorded.items()}
        return {**records, **changed}

    def observe(self, now: float, seen: Observation, records: Mapping[str, AlertRecord]) -> None:
        """Take an observation. Without a leader, the cluster state may be stale and this node may be the one cut off,
        so most problems are neither present nor gone."""
        open_keys = {each.key for each in self.alerts(records).values() if not each.resolved_ms}
        if (NO_QUORUM, "") in seen.found:
            found = {key: each for key, each in seen.found.items() if key[0] in WITHOUT_LEADER}
            seen = Observation(found, open_keys | seen.unsure | seen.found.keys())
        self.timers.observe(now, seen, open_keys)

    def step(self, now: float, situation: Situation) -> Steps:
        """Decide what to record and send. Call it after each input, and at `Steps.again_at`."""
        steps = Steps()
        self._leader_since = min(self._leader_since, now) if situation.has_leader else inf
        current_at = -inf if situation.is_leader else self._leader_since + self._catch_up_s
        if situation.is_leader or not situation.has_leader:
            self._open(situation)
        if situation.is_leader:
            self._resolve(situation)
        self._forget(situation, is_current=now >= current_at)
        self._cannot_record &= bool(self._unrecorded)
        if self._unrecorded and situation.has_leader and not self._is_recording:
            record = next(iter(self._unrecorded.values()))
            record_at = max(self._record_at, -inf if _was_sent(record) else current_at)
            if now >= record_at:
                self._is_recording, steps.record = True, record
            else:
                steps.again_at = record_at
        is_stranded = not situation.has_leader and any(each.code == NO_QUORUM for each in self.timers.lasting())
        if situation.is_leader or (is_stranded and situation.is_first):
            self._send(now, situation, steps)
        return steps

    def recorded(self, now: float, record: AlertRecord, *, is_done: bool, is_refused: bool = False) -> None:
        """Take the result of a proposal. An applied change is forgotten once this node's cluster state shows it."""
        self._is_recording, self._cannot_record = False, not is_done and not is_refused
        self._record_at = -inf if is_done else now + RECORD_AGAIN_S
        if is_refused:
            self._unrecorded.pop(record.alert_id, None)

    def sent(self, now: float, send: Send, result: Delivery, records: Mapping[str, AlertRecord]) -> None:
        """Take the result of an attempt."""
        channel = self._channels[send.destination]
        channel.is_busy = False
        if result.retry:
            backoff_s = delay_s(RETRY_S_MIN, channel.failures, RETRY_S_MAX)
            channel.retry_at = now + max(backoff_s, min(result.retry_after_s, RETRY_AFTER_S_MAX))
            channel.failures += 1
        else:
            channel.failures = 0
        if send.is_repeat:
            channel.repeat_at = now if result.retry else now + REPEAT_S
            return
        (alert,) = send.alerts
        step = RESOLUTION_DUE if alert.resolved_ms else OPENING_DUE
        error = _cut(result.error or "the destination did not accept the message", ERROR_BYTES_MAX)
        current = self.alerts(records).get(alert.alert_id)
        if current is None or (result.retry and progress_of(current, send.destination)[1]):
            return  # only the first failure is recorded, so that a dead destination does not fill the log
        if not result.retry and (result.rejected or result.is_too_large):
            step = RESOLUTION_DROPPED if alert.resolved_ms else OPENING_DROPPED
        elif not result.retry:
            step, error = RESOLUTION_SENT if alert.resolved_ms else OPENING_SENT, ""
        self._advance(current, send.destination, step, error)

    def retry_now(self) -> None:
        """End every backoff, because the destinations' addresses or credentials have changed."""
        for channel in self._channels.values():
            channel.failures, channel.retry_at = 0, -inf

    def _advance(self, record: AlertRecord, destination: str, step: int, error: str) -> None:
        self._unrecorded[record.alert_id] = record.merged(replace(record, progress=((destination, step, error),)))

    def _open(self, situation: Situation) -> None:
        alerts = self.alerts(situation.records)
        open_keys = {each.key for each in alerts.values() if not each.resolved_ms}
        for found in self.timers.lasting():
            may_open = situation.is_leader or found.code in WITHOUT_LEADER
            is_current = found.code != NO_QUORUM or not situation.has_leader
            if may_open and is_current and found.key not in open_keys and len(open_keys) < OPEN_MAX:
                open_keys.add(found.key)
                alert_id = _next_id(situation.mesh_id, found, alerts)
                texts = _cut(found.summary, TEXT_BYTES_MAX), _cut(found.hint, TEXT_BYTES_MAX)
                record = AlertRecord(alert_id, found.code, found.subject, found.severity, *texts, situation.wall_ms)
                self._unrecorded[alert_id] = record

    def _resolve(self, situation: Situation) -> None:
        for alert in self.alerts(situation.records).values():
            if not alert.resolved_ms and self.timers.has_cleared(alert.key):
                due = tuple((name, RESOLUTION_DUE, "") for name in situation.destinations)
                resolved = replace(alert, resolved_ms=max(situation.wall_ms, alert.opened_ms + 1), progress=due)
                self._unrecorded[alert.alert_id] = alert.merged(resolved)
            elif alert.resolved_ms and situation.wall_ms >= alert.resolved_ms + GIVE_UP_MS:
                for name, step, error in alert.progress:
                    if step == RESOLUTION_DUE and error:
                        self._advance(self._unrecorded.get(alert.alert_id, alert), name, RESOLUTION_DROPPED, error)

    def _forget(self, situation: Situation, *, is_current: bool) -> None:
        """Drop the changes that are recorded, and the alerts that this node should not record after all."""
        for alert_id, change in list(self._unrecorded.items()):
            known = situation.records.get(alert_id)
            if known is not None:
                is_needless = known.merged(change) == known
            elif change.code == NO_QUORUM:
                is_needless = is_current and not _was_sent(change) and _was_cut_off(situation, change)
            else:
                is_needless = situation.has_leader and not situation.is_leader and not _was_sent(change)
            if is_needless:
                del self._unrecorded[alert_id]
        for alert_id in [key for key, each in self._unrecorded.items() if each.resolved_ms][:-RESOLVED_KEPT]:
            del self._unrecorded[alert_id]

    def _send(self, now: float, situation: Situation, steps: Steps) -> None:
        gone = [
            name for name, each in self._channels.items() if name not in situation.destinations and not each.is_busy
        ]
        for name in gone:
            del self._channels[name]
        if situation.is_leader and self._unrecorded and not self._cannot_record:
            return
        alerts = sorted(self.alerts(situation.records).values(), key=lambda each: not each.resolved_ms)
        for name, needs_repeats in situation.destinations.items():
            channel = self._channels.setdefault(name, _Channel())
            due = [each for each in alerts if _is_due(each, name, is_leader=situation.is_leader)]
            firing = [each for each in alerts if not each.resolved_ms and progress_of(each, name)[0] == OPENING_SENT]
            if not firing:
                channel.repeat_at = now + REPEAT_S
            if channel.is_busy or not (due or (firing and needs_repeats)):
                continue
            send_at = channel.retry_at if due else max(channel.retry_at, channel.repeat_at)
            if now < send_at:
                steps.again_at = min(steps.again_at, send_at)
                continue
            channel.is_busy = True
            steps.sends.append(Send(name, (due[0],)) if due else Send(name, tuple(firing), is_repeat=True))


def _is_due(alert: AlertRecord, destination: str, *, is_leader: bool) -> bool:
    """Return whether this node should send an alert's latest message.

    A destination that missed the opening gets only the resolution, and one that was added later gets neither.
    """
    if len(alert.progress) >= DESTINATIONS_MAX and all(name != destination for name, _, _ in alert.progress):
        return False  # the delivery could not be recorded, so it would be repeated without end
    step = progress_of(alert, destination)[0]
    if alert.resolved_ms:
        return is_leader and step == RESOLUTION_DUE
    return step == OPENING_DUE and (alert.code != NO_QUORUM if is_leader else alert.code in WITHOUT_LEADER)


def _was_sent(alert: AlertRecord) -> bool:
    return any(step in (OPENING_SENT, RESOLUTION_SENT) for _, step, _ in alert.progress)


def _was_cut_off(situation: Situation, no_quorum: AlertRecord) -> bool:
    """Return whether the mesh had a leader that missed this node, while this node missed a quorum."""
    about_me = [each for each in situation.records.values() if each.key == (NODE_DOWN, situation.name)]
    return any(not each.resolved_ms or each.resolved_ms >= no_quorum.opened_ms for each in about_me)


def _next_id(mesh_id: str, found: Finding, alerts: Mapping[str, AlertRecord]) -> str:
    """Derive an id from the problem's previous alert or, once that may have left the history, from the oldest alert."""
    resolved = [each for each in alerts.values() if each.resolved_ms]
    same = [each for each in resolved if each.key == found.key]
    before = same[-1] if same else resolved[0] if len(resolved) >= RESOLVED_KEPT else None
    alert_id = before.alert_id if before else ""
    while alert_id == "" or alert_id in alerts:
        alert_id = hashlib.blake2b("\0".join((mesh_id, *found.key, alert_id)).encode(), digest_size=6).hexdigest()
    return alert_id


def _cut(text: str, bytes_max: int) -> str:
    return text.encode(errors="replace")[:bytes_max].decode(errors="ignore")
