"""Watches one run of a replica: checks its health, and reports why it is not healthy yet."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from gossip.record import ReplicaHealth
from mesh.errors import FailedError
from mesh.loop.sleep import Sleep
from mesh.machine import TIMER_GRID_S, align_to_grid
from scheduler.agent import evidence
from scheduler.agent.diagnosis import Cause, children_out_of_memory, explain_front_page, explain_http2, explain_status
from scheduler.agent.health import Failure, HealthProbe, Probe
from scheduler.agent.health_gate import START_S_MAX, HealthGate
from scheduler.agent.start_record import CRASHES_MAX, STUCK_S, IdleTimer, StartRecord
from scheduler.ports import ContainerPort, LocalPort
from scheduler.runtimes.capacity import node_quota
from scheduler.runtimes.command import FRONT_PROGRAM
from scheduler.runtimes.logs import wall_s
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.runtime import Run

if TYPE_CHECKING:
    from scheduler.agent.discovery import Discovery
    from scheduler.agent.front_end import FrontEnd

REROUTE_S = 2.0
"""A replica whose port changes leaves the routes for this long, so that every ingress drops its idle connections."""

WORKER_HEALTHY_AFTER_S = 5.0
SETTLE_S_MAX = 60.0

COMMAND_START_S = 2.0
"""The longest pause between the health commands of a starting container, whose interval may be minutes."""

PORT_CHECK_S_MIN, PORT_CHECK_RATIO = 0.02, 50
"""Requests may be waiting for a starting replica, and a refused connection costs little. So a closed port is also
tried between the checks: this often, and later at a fiftieth of the run's age."""

INSPECT_AFTER_S = 1.0
"""Most apps are healthy before their sockets are inspected."""

HINT_AFTER_IDLE_S, HINT_AFTER_S = 3.0, 45.0
"""A mere guess at the mistake is shown only once the app does not seem to be loading."""

WATCH_EVERY_S = 0.5
"""The interval at which an app's activity is measured while its checks are suspended."""

ACCEPT_S_MAX = 15.0
"""Gunicorn and other pre-fork servers open their port before they load the app, so a connection succeeds even if the
app is about to crash. For this long, a new replica without a health path must also accept the connection."""

FULL_SPEED_CPUS = 0.5
"""On a node with a smaller CPU quota, an app's start and its health checks get proportionally more time."""

WORKERS_EVERY_S = 2.0
"""The interval at which the log of a starting run is searched for crashed workers."""


def slowdown(cpus: float | None) -> float:
    """Return the factor for an app's time limits on a node with this CPU quota: 5 for a tenth of a CPU."""
    return max(1.0, FULL_SPEED_CPUS / cpus) if cpus else 1.0


def visitor_host(plan: ReplicaPlan) -> str:
    return plan.domains[0] if plan.domains else f"{plan.app}.localhost"


class RunMonitor:
    """Runs the health checks of one app process, and reports its health and the cause of any failure.

    Args:
        port: The port assigned to the process; 0 for a worker app.
        owner: The process's uid, if it has its own.
        starts: The replica's history of failed starts, to which the monitor adds its diagnoses.
        is_proven: Whether the replica has been healthy before, or was adopted from a previous daemon process.
        report: Called with each change of health or reason.
        was_paused: Returns whether the app has been paused for a snapshot since a time. A check then does not count.
        own_probe: Returns the probe that replaces connections to the port, if there is one, given its timeout and
            whether it may run the health command.
        log: The replica's log. A run that prints to it is not stuck.
        front_end: Is started once the run answers, and must run for it to be healthy.
        front_page: Returns the URL that must work before the run is healthy, or "". See `Origin.front_page`.
        discovery: May replace the port, or find that the run is a worker.
        could_follow: Whether to advise `listen` for an app that uses another port.
    """

    def __init__(
        self,
        plan: ReplicaPlan,
        run: Run,
        *,
        port: LocalPort,
        owner: int | None,
        starts: StartRecord,
        is_proven: bool,
        report: Callable[[ReplicaHealth, str], None],
        was_paused: Callable[[float], bool] = lambda since: False,
        own_probe: Callable[[float, bool], Probe | None] = lambda timeout_s, may_run_command: None,
        log: Path | None = None,
        front_end: FrontEnd | None = None,
        front_page: Callable[[], str] = lambda: "",
        discovery: Discovery | None = None,
        could_follow: bool = False,
    ) -> None:
        self._discovery, self._could_follow = discovery, could_follow
        self._plan, self._run, self._port, self._owner = plan, run, port, owner
        self._starts = starts
        self._report = report
        self._was_paused = was_paused
        self._log, self._front_page, self._front_end = log, front_page, front_end
        self._began = trio.current_time()
        self._slowdown = slowdown(node_quota().cpus)
        self._make_probe = partial(own_probe, plan.health.timeout_s * self._slowdown)
        self._own_probe = self._make_probe(True)
        has_time = plan.fails_fast or plan.start_s_max > START_S_MAX  # a short `rollout.deadline` may leave none
        self._accept_until = self._began + (ACCEPT_S_MAX * self._slowdown if has_time and not is_proven else 0.0)
        self._host = visitor_host(plan)
        self._has_command = plan.container is not None and bool(plan.container.health_command)
        self._idle = IdleTimer()
        self._stuck_on = ""  # the problem that the app had while it was idle without checks
        self._watched_at = self._workers_due = self._began
        self._health, self._reason = ReplicaHealth.STARTING, ""
        self._kills = ""
        self.healthy_since: float | None = None

    async def check_health(self) -> str:
        """Check until the run should be restarted, and return the reason. A worker only has to stay alive."""
        plan = self._plan
        if self._has_command or not (plan.worker or (plan.is_service and not plan.must_listen)):
            while (hopeless := await self._probe()) is None and self._discovery is not None:
                await self._follow(self._discovery)
            if hopeless is not None:
                return hopeless
            self._has_command, self._own_probe = False, self._make_probe(False)
            return await self.check_health()
        if self._own_probe is not None:
            await self._wait_settled(self._own_probe)
        else:
            await trio.sleep(max(0.0, WORKER_HEALTHY_AFTER_S - self._alive_s()))
        self._set(ReplicaHealth.HEALTHY, "")
        await trio.sleep_forever()
        raise AssertionError("sleep_forever does not return")

    async def _follow(self, discovery: Discovery) -> None:
        """Prepare for checks of the port that is served now. A worker is healthy until it has one."""
        if not discovery.served.port:
            self._set(ReplicaHealth.HEALTHY, "")
            await discovery.wait_until_served()
        elif self._health is not ReplicaHealth.STARTING:
            self._set(ReplicaHealth.STARTING, "starting to serve $PORT")
            await trio.sleep(REROUTE_S)
        if self.healthy_since is not None:
            self._began = trio.current_time()
        self._port = discovery.served.port

    async def _has_moved(self, failure: Failure | None, *, is_starting: bool) -> bool:
        """Return whether the run is to be served at another port than the one that has just been checked."""
        if (discovery := self._discovery) is None:
            return False
        if is_starting and failure is not None and failure.refused and await discovery.follow_known():
            return True
        return await discovery.return_to_given()

    def _alive_s(self) -> float:
        return max(0.0, wall_s() - self._run.facts.started_ms / 1000)

    async def _wait_settled(self, probe: Probe) -> None:
        """Wait until a service that need not listen has opened any port, or has stopped using the CPU."""
        while await probe.check() is not None and self._alive_s() < SETTLE_S_MAX * self._slowdown:
            cpu_s = await trio.to_thread.run_sync(evidence.cpu_seconds, self._run.facts.shim_pid)
            if self._idle.observe(trio.current_time(), "silent", cpu_s * self._slowdown) >= WORKER_HEALTHY_AFTER_S:
                return
            await trio.sleep(max(PORT_CHECK_S_MIN, self._alive_s() / PORT_CHECK_RATIO))

    async def watch_memory(self) -> None:
        """Report child processes that are killed at the memory limit. Another task must be in `Run.wait_exit`."""
        facts, known = self._run.facts, 0
        while True:
            if facts.exit is None and facts.oom_kills > known:
                known = facts.oom_kills
                self._kills = children_out_of_memory(known, facts.oom_message)
                if self.healthy_since is None and known >= CRASHES_MAX:
                    self._starts.condemn(self._kills)
                self._report(self._health, self._kills)
            facts = await self._run.wait_change(facts)

    async def _probe(self) -> str | None:
        """Return why the run should be restarted, or None if its port changed or its health command cannot run."""
        check = self._plan.health
        gate = HealthGate(check, self._began, start_s_max=self._plan.start_s_max * self._slowdown)
        timeout_s, other_hosts = check.timeout_s * self._slowdown, self._plan.domains[1:]
        probe = self._own_probe or HealthProbe(self._port, check.path, self._host, timeout_s, other_hosts)
        sleep, is_closed = Sleep(allow_slack=True), not self._has_command
        while True:
            is_calm = gate.health is ReplicaHealth.HEALTHY and check.interval_s >= TIMER_GRID_S
            due = align_to_grid(gate.next_probe() - TIMER_GRID_S / 2) if is_calm else gate.next_probe()
            now = trio.current_time()
            if self._has_command and gate.health is ReplicaHealth.STARTING:
                due = min(due, now + COMMAND_START_S)
            soon = now + max(PORT_CHECK_S_MIN, (now - self._began) / PORT_CHECK_RATIO)
            await sleep.until(min(due, soon) if is_closed else due)
            is_starting = gate.health is ReplicaHealth.STARTING
            asked_at = trio.current_time()
            failure = await probe.check(must_accept=is_starting and asked_at < self._accept_until)
            if (failure is not None and failure.cannot_run) or await self._has_moved(failure, is_starting=is_starting):
                return None
            failure = failure or await self._check_pages(is_starting)
            if failure is not None and self._was_paused(asked_at):
                await trio.sleep(check.interval_s)
                continue
            is_closed = is_starting and failure is not None and failure.refused
            if is_closed and trio.current_time() < due:
                continue
            reason = await self._explain(failure) if is_starting else failure.text if failure else None
            if self._discovery is not None and self._discovery.served.port != self._port:
                return None
            now = trio.current_time()
            if gate.record(now, reason) or (is_starting and gate.reason != self._reason):
                self._set(gate.health, gate.reason)
            hopeless = gate.hopeless(now)
            if hopeless is not None:
                return hopeless

    async def _check_pages(self, is_starting: bool) -> Failure | None:
        """Make sure that the front end runs, if there is one, and try the front page of a starting run."""
        port = self._port
        if self._front_end is not None and isinstance(port, int):
            try:
                port = await self._front_end.serve(port)
            except FailedError as error:
                return Failure(error.what)
        if not (is_starting and (url := self._front_page())):
            return None
        from scheduler.agent.health_page import PAGE_S, check_front_page

        return await check_front_page(port, url, PAGE_S * self._slowdown)

    async def _explain(self, failure: Failure | None) -> str | None:
        """Return why a starting run failed its check, and condemn the release if the run is stuck on a mistake."""
        age_s, stuck_on, self._stuck_on = trio.current_time() - self._began, self._stuck_on, ""
        if failure is None or age_s < INSPECT_AFTER_S:
            return failure.text if failure else None
        if (cause := await self._inspect_workers()) is not None:
            self._starts.condemn(cause.text, is_crash_loop=True)
            self._report(ReplicaHealth.STARTING, cause.text)
            return cause.text
        if failure.refused and FRONT_PROGRAM in self._plan.command:  # neither server's own port is to be served
            return "waiting for the front end and the API to listen on their ports"
        if failure.refused and (cause := await self._inspect_ports()) is not None:
            if cause.certain:
                self._starts.condemn(cause.text)
                self._report(ReplicaHealth.STARTING, cause.text)
            return cause.text
        if (cause := await self._diagnose(failure)) is None:
            self._idle.observe(trio.current_time(), "", 0.0)
            return failure.text
        idle_s, now = await self._measure(self._idle, cause.text), trio.current_time()
        if cause.certain and now - self._idle.problem_since >= max(STUCK_S, cause.patience_s * self._slowdown):
            if idle_s >= STUCK_S or stuck_on == cause.text:
                self._starts.condemn(cause.text)
                self._report(ReplicaHealth.STARTING, cause.text)
            elif not failure.refused and now - self._watched_at >= STUCK_S and await self._is_idle_unchecked():
                self._stuck_on = cause.text  # it may have become ready meanwhile, so the next check decides
        is_likely = cause.certain or idle_s >= HINT_AFTER_IDLE_S or age_s >= HINT_AFTER_S
        return cause.text if is_likely else failure.text

    async def _inspect_workers(self) -> Cause | None:
        now = trio.current_time()
        if self._log is None or now < self._workers_due:
            return None
        cause = await trio.to_thread.run_sync(evidence.diagnose_workers, self._log)
        if cause is None:
            self._workers_due = now + WORKERS_EVERY_S
        return cause

    async def _inspect_ports(self) -> Cause | None:
        if self._discovery is None:
            return None
        return await self._discovery.inspect(*await self._activity(), may_be_worker=not self._front_page())

    async def _diagnose(self, failure: Failure) -> Cause | None:
        if failure.is_front_page:
            return explain_front_page(failure.text, failure.status, has_volumes=bool(self._plan.volume_app))
        if failure.is_http2:
            return explain_http2(is_service=self._plan.is_service)
        if not failure.refused:
            return explain_status(self._plan.health.path, failure.status, self._host)
        if isinstance(self._port, ContainerPort):
            from scheduler.agent.container_checks import diagnose_no_connection

            return await diagnose_no_connection(self._port.run_folder, self._port.number)
        arguments = (self._run.facts.shim_pid, self._owner, self._port, self._could_follow)
        return await trio.to_thread.run_sync(evidence.diagnose_no_connection, *arguments)

    async def _measure(self, timer: IdleTimer, problem: str) -> float:
        """Give a timer the run's CPU time and output so far, and return the idle time."""
        activity = await self._activity()
        return timer.observe(trio.current_time(), problem, *activity)

    async def _activity(self) -> tuple[float, int]:
        cpu_s = await trio.to_thread.run_sync(evidence.cpu_seconds, self._run.facts.shim_pid)
        output_ms = await trio.to_thread.run_sync(evidence.last_output_ms, self._log) if self._log else 0
        return cpu_s * self._slowdown, output_ms

    async def _is_idle_unchecked(self) -> bool:
        """Suspend the checks to see whether the app does anything else than answer and log them."""
        timer = IdleTimer()
        await trio.sleep(WATCH_EVERY_S)  # for the last check's log line
        await self._measure(timer, "unchecked")
        while True:
            await trio.sleep(WATCH_EVERY_S)
            if not 0 < (idle_s := await self._measure(timer, "unchecked")) < STUCK_S:
                self._watched_at = trio.current_time()
                return idle_s >= STUCK_S

    def _set(self, health: ReplicaHealth, reason: str) -> None:
        if health is ReplicaHealth.HEALTHY and self.healthy_since is None:
            self.healthy_since = trio.current_time()
        self._health, self._reason = health, reason
        self._report(health, self._kills or reason if health is not ReplicaHealth.UNHEALTHY else reason)
