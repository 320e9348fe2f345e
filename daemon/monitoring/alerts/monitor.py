"""Drives the alerting state machine: feeds it observed problems, records alerts through Raft, and sends them out."""

from __future__ import annotations

from math import inf

import trio

from consensus.ledger.features.alerts import AlertRecord, for_alerts
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import live_members
from daemon.monitoring.alerts.alerter import LOOK_S_MAX, Alerter, Send, Situation, look_every_s
from daemon.monitoring.alerts.certificate_rules import certificate_warnings
from daemon.monitoring.alerts.findings import SNAPSHOT_OVERDUE
from daemon.monitoring.alerts.observer import Observer
from daemon.monitoring.alerts.sources import AlertSources
from daemon.monitoring.export.items import Notice
from daemon.monitoring.export.messages import RECORD
from daemon.monitoring.export.service import Exports
from mesh.errors import ConflictError, FreecloudError, RefusedError
from mesh.loop.sleep import Sleep, next_grid_time

PROPOSE_S = 5.0

REPEATED_KINDS = ("alertmanager",)


class Monitor:
    def __init__(self, core: NodeCore, exports: Exports, sources: AlertSources) -> None:
        self._core, self._ledger = core, core.ledger
        self._exports = exports
        limits = core.config.limits
        self.alerter = Alerter(limits.alert_after_s, limits.alert_resolve_s)
        self._look_s = look_every_s(limits.alert_after_s, limits.alert_resolve_s)
        self._observer = Observer(core, sources)
        self._sleep = Sleep(allow_slack=True)
        self._started_ms = wall_ms()
        self._announced: dict[str, bool] = {}  # for each alert, whether it was resolved at the last step

    async def run(self) -> None:
        look_at = -inf
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._wake_on_changes)
            while True:
                if trio.current_time() >= look_at:
                    seen = await self._observer.observe()
                    now = trio.current_time()
                    self.alerter.observe(now, seen, self._ledger.state.alerts.records)
                    look_at = next_grid_time(LOOK_S_MAX) if self._look_s == LOOK_S_MAX else now + self._look_s
                steps = self.alerter.step(trio.current_time(), self._situation())
                if steps.record is not None:
                    nursery.start_soon(self._record, steps.record)
                for send in steps.sends:
                    nursery.start_soon(self._send, send)
                self._add_events()
                await self._sleep.until(min(look_at, steps.again_at))

    def warnings(self) -> list[str]:
        """Return the status warnings about certificates and snapshots. After a boot, a late snapshot is normal."""
        found = [str(each) for each in self.alerter.timers.lasting() if each.code == SNAPSHOT_OVERDUE]
        if certificates := self._observer.certificate_problems():
            found += certificate_warnings(certificates)
        return found

    async def _wake_on_changes(self) -> None:
        ledger, wait, known, settings = self._ledger, self._core.change_signal.reader(), None, None
        while True:
            await wait(inf)
            if settings != (settings := ledger.state.secrets.get(RECORD)):
                self.alerter.retry_now()
            latest = ledger.leader, ledger.is_leader, ledger.state.alerts.records, self._destinations(), settings
            if latest != known:
                known = latest
                self._sleep.wake()

    def _destinations(self) -> dict[str, bool]:
        exports = self._exports
        return {name: exports.kind(name) in REPEATED_KINDS for name in exports.destinations("alerts")}

    def _situation(self) -> Situation:
        core, state = self._core, self._ledger.state
        me, has_leader = state.members.get(core.identity.node_id), self._ledger.leader is not None
        name = me.name if me else core.config.name
        reached = [] if has_leader else [state.members[node_id] for node_id in live_members(core)]
        # A part-time node without a leader is usually just away from its network.
        is_first = not (me and me.is_part_time) and all(name <= each.name for each in reached if each.is_always_on)
        return Situation(
            wall_ms(),
            self._mesh_id(),
            name,
            state.alerts.records,
            has_leader,
            self._ledger.is_leader,
            is_first,
            self._destinations(),
        )

    def _mesh_id(self) -> str:
        mesh = self._ledger.state.mesh
        return mesh.mesh_id if mesh else ""

    async def _record(self, record: AlertRecord) -> None:
        deadline, is_done, is_refused = trio.current_time() + PROPOSE_S, False, False
        try:
            committed = await self._ledger.propose(for_alerts(record), deadline=deadline)
            await self._ledger.wait_index(committed.index, deadline=deadline)
            is_done = True
        except FreecloudError as error:  # the alerter proposes it again unless it was refused
            is_refused = isinstance(error, ConflictError | RefusedError)
        self.alerter.recorded(trio.current_time(), record, is_done=is_done, is_refused=is_refused)
        self._sleep.wake()

    async def _send(self, send: Send) -> None:
        notices = [notice_of(alert, self._mesh_id()) for alert in send.alerts]
        result = await self._exports.notify(send.destination, notices)
        self.alerter.sent(trio.current_time(), send, result, self._ledger.state.alerts.records)
        self._sleep.wake()

    def _add_events(self) -> None:
        """Add an event for each alert that has opened or resolved since this daemon started."""
        alerts, add = self.alerter.alerts(self._ledger.state.alerts.records), self._core.events.add
        for alert_id, alert in alerts.items():
            label = f"{alert.code} {alert.subject}".strip()
            if alert_id not in self._announced and alert.opened_ms >= self._started_ms:
                add("alert.opened", f"{label}: {alert.summary} (alert {alert_id})")
            if alert.resolved_ms >= self._started_ms and not self._announced.get(alert_id):
                add("alert.resolved", f"{label} is resolved (alert {alert_id})")
        self._announced = {alert_id: alert.resolved_ms > 0 for alert_id, alert in alerts.items()}


def notice_of(alert: AlertRecord, mesh_id: str) -> Notice:
    times_ns = alert.opened_ms * 1_000_000, alert.resolved_ms * 1_000_000
    texts = alert.code, alert.subject, alert.severity, alert.summary, alert.hint
    return Notice(alert.alert_id, *texts, mesh_id, *times_ns)
