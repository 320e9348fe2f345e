"""The two autoscaling loops: each trusted node reports its apps' load, and the Raft leader adjusts replica counts."""

from __future__ import annotations

from collections.abc import Mapping

import trio

from consensus.ledger.features.autoscale import Autoscale, for_autoscale
from consensus.ledger.leadership import Term, while_leading
from daemon.apps.autoscaling.messages import AUTOSCALING, ReadStatus, Receipt, Report, StatusReply, call_leader
from daemon.apps.autoscaling.service import autoscaled_apps, wait_for_apps
from daemon.cluster.core import NodeCore
from gossip.record import ReplicaHealth
from mesh.errors import ConflictError, FreecloudError, MissingError, ProtocolError
from mesh.names import NodeId
from scheduler.agent.runner import Runner
from scheduler.agent.usage import UsageMeter
from scheduler.autoscaling.autoscaler import Autoscaler
from scheduler.autoscaling.reports import ReportBuilder
from scheduler.autoscaling.signals import REPORT_S, AppLoad, ReplicaUsage, timing_of
from scheduler.ingress.ingress import Ingress
from scheduler.manifest.manifest import Autoscaling
from scheduler.planning.cluster_view import look

PROPOSE_S = 5.0


async def run_loops(core: NodeCore, ingress: Ingress, runner: Runner, leader: Leader) -> None:
    """Run both loops. They do not wake while no app autoscales."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(leader.run)
        nursery.start_soon(_Reporter(core, ingress, runner).run)


def _interval_s(apps: Mapping[str, Autoscaling]) -> float:
    return min(timing_of(settings).report_s for settings in apps.values())


class _Reporter:
    def __init__(self, core: NodeCore, ingress: Ingress, runner: Runner) -> None:
        self._core = core
        self._ingress = ingress
        self._runner = runner
        self._meter = UsageMeter()
        self._builder = ReportBuilder()
        self._was_healthy: set[str] = set()

    async def run(self) -> None:
        taken_at = trio.current_time()
        while True:
            if not (apps := autoscaled_apps(self._core.ledger.state)):
                apps = await wait_for_apps(self._core)
                taken_at = trio.current_time()
            await trio.sleep_until(taken_at + _interval_s(apps))
            usage = await self._read_usage(apps)
            now = trio.current_time()
            loads = self._builder.build(self._ingress.demands.take(now), usage, now - taken_at)
            taken_at = now
            if loads and await self._send(loads):
                self._builder.confirm(loads)

    async def _read_usage(self, apps: Mapping[str, Autoscaling]) -> dict[str, list[ReplicaUsage]]:
        """Return the usage by app, with an entry for every app that has a replica here.

        A replica counts only if it was healthy at the previous reading too, which leaves out the cost of starting.
        """
        replicas = [each for each in self._runner.replicas() if each.plan.app in apps]
        usage: dict[str, list[ReplicaUsage]] = {each.plan.app: [] for each in replicas}
        healthy = {each.plan.replica_id for each in replicas if each.report.health is ReplicaHealth.HEALTHY}
        steady, self._was_healthy = healthy & self._was_healthy, healthy
        measured = [each for each in replicas if apps[each.plan.app].cpu_percent or apps[each.plan.app].memory_percent]
        for used in await self._meter.read(measured):
            plan = used.replica.plan
            if plan.replica_id in steady and used.cpu_percent is not None:
                usage[plan.app].append(ReplicaUsage(plan.replica_id, used.cpu_s / used.elapsed_s, used.memory_bytes))
        return usage

    async def _send(self, loads: tuple[AppLoad, ...]) -> bool:
        """Return whether the leader took the report. If not, it counts this node as silent, and `apps why` says so."""
        leader = self._core.ledger.leader
        if leader is None:
            return False
        try:
            return (await call_leader(self._core.peers, leader, Report(loads), Receipt, REPORT_S)).is_accepted
        except FreecloudError:
            return False


class Leader:
    """Runs the autoscaler while this node leads."""

    def __init__(self, core: NodeCore) -> None:
        self._core = core
        self._ledger = core.ledger
        self._autoscaler = Autoscaler()

    async def run(self) -> None:
        await while_leading(self._ledger, self._core.change_signal.reader(), self._lead)

    async def _lead(self, term: Term) -> None:
        core = self._core
        self._autoscaler = Autoscaler()
        while term.is_current() and (apps := autoscaled_apps(self._ledger.state)):
            now, state = trio.current_time(), self._ledger.state
            view = look(now, state, core.views.view())
            await self._propose(self._autoscaler.evaluate(view, state.autoscale.changes))
            await trio.sleep_until(now + _interval_s(apps))
        self._autoscaler = Autoscaler()
        await wait_for_apps(core)

    async def _propose(self, entries: list[Autoscale]) -> None:
        deadline = trio.current_time() + PROPOSE_S
        for entry in entries:
            try:
                await self._ledger.propose(for_autoscale(entry), deadline=deadline)
            except ConflictError, MissingError:
                continue  # the app has changed, and the next evaluation sees that
            except FreecloudError as error:
                self._core.events.add("scheduler.refused", f"cannot scale {entry.app}: {error}")
                return

    def serve(self, node: NodeId, payload: bytes) -> bytes:
        """Handle an encoded request of a trusted node, and return the encoded reply."""
        request: object = AUTOSCALING.decode(payload)
        match request:
            case Report(loads=loads):
                self._autoscaler.report(trio.current_time(), node, loads)
                return AUTOSCALING.encode(Receipt(self._ledger.is_leader))
            case ReadStatus(app=app):
                status = self._autoscaler.status(app)
                return AUTOSCALING.encode(StatusReply(status.readings, status.notes))
        raise ProtocolError(f"{type(request).__name__} is not an autoscaling request")
