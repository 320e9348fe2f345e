"""Streams the progress of a new release to the deploying client, until it is healthy or has failed."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import trio

from consensus.ledger.features.runs import RunRecord
from consensus.ledger.records import App, Assignment, ReleaseState
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in, when
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import observed
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.front_page import front_page_warnings
from daemon.deploys.steps.output import SEARCHED_LINES, OutputRelay, failure_log, last_error, readable, with_full_cause
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.serving import why_down
from daemon.deploys.views.apps import app_document
from daemon.deploys.views.findings import port_notices, worker_warnings
from daemon.deploys.views.logs import LAST_LOG_LINES, log_tail
from daemon.deploys.views.survival import survival_document
from daemon.deploys.views.uses import uses_warnings
from daemon.documents.apps import DeployLine, Outcome, Survival
from daemon.edge.gateway.exposure import add_access
from daemon.edge.standalone.waiting import wait_for_buckets
from daemon.monitoring.replicas import replica_document, report_of
from daemon.web.answers import Emit
from mesh.errors import ConflictError, FreecloudError, MissingError, UnavailableError
from mesh.http.remote_urls import urls_from_elsewhere
from mesh.names import NodeId
from scheduler.agent.diagnosis import OUT_OF_MEMORY, advise_on_database
from scheduler.agent.start_record import problem_of
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.manifest.settings import changes_between, settings_of
from scheduler.planning import handover, in_place
from scheduler.planning.model import is_preparing
from scheduler.planning.rollout import cannot_start
from scheduler.planning.scaling import stopped_notice
from scheduler.planning.volumes import concerns_replication
from scheduler.runtimes.logs import first_note
from scheduler.runtimes.messages import STEP_BEGIN, LogLine

FOLLOW_MARGIN_S = 60.0
"""A deploy that does not change any more is followed for the rollout's own deadline and this much more: the leader ends
it, unless there is none."""


def deploy_line(
    name: str,
    release: int | None,
    text: str,
    outcome: Outcome | None = None,
    *,
    urls: Iterable[str] = (),
    debts: Iterable[str] = (),
    log: Sequence[LogLine] = (),
    output: Iterable[str] = (),
) -> DeployLine:
    """One line of a deploy; all have the same fields, and the last one an outcome."""
    warnings = list(debts)
    return {
        "app": name,
        "release": release,
        "text": f"{name}: {text}",
        "outcome": outcome,
        "urls": list(urls),
        "debts": warnings,
        "warnings": warnings,
        "log": [readable(line.text) for line in log[-LAST_LOG_LINES:]],
        "log_at": [when(line.at_ms) for line in log[-LAST_LOG_LINES:]],
        "output": list(output),
    }


async def _follow(services: AppComponents, name: str, release: int, emit: Emit[DeployLine], host: str) -> None:
    """Stream a rollout until it is healthy, rolled back, replaced or given up."""
    # One task writes all lines, so that stopping a relay never interrupts a write.
    send, receive = trio.open_memory_channel[DeployLine](0)
    errors: list[FreecloudError] = []

    async def produce() -> None:
        async with send, trio.open_nursery() as relays:
            try:
                await send.send(await _Rollout(services, name, release, send.send, relays, host).watch())
            except FreecloudError as error:
                errors.append(error)
            relays.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(produce)
        async for line in receive:
            await emit(line)
    if errors:
        raise errors[0]


class _Rollout:
    """Watches the rollout of an app's new release, and streams its progress and output to the deploying client."""

    def __init__(
        self, services: AppComponents, name: str, release: int, emit: Emit[DeployLine], nursery: trio.Nursery, host: str
    ) -> None:
        self._host = host
        self._services, self._name, self._release, self._emit = services, name, release, emit
        stored = services.ledger.state.releases.get((name, release))
        if stored is None:
            raise _removed(name)
        self._manifest = decode_manifest(stored.manifest)
        self._relay = OutputRelay(services, name, nursery, self._send)
        self._text = ""
        self._tried: dict[str, Assignment] = {}  # the release's replicas, past ones too
        self._source: NodeId | None = None  # the node whose output is relayed

    async def watch(self) -> DeployLine:
        """Send progress and output, and return the last line."""
        services, name, release = self._services, self._name, self._release
        limit_s = self._manifest.rollout.deadline_s + FOLLOW_MARGIN_S
        deadline, last, was_working = deadline_in(limit_s), "", False
        while True:
            seen = services.change_signal.count
            app = services.ledger.state.apps.get(name)
            if app is None:
                raise _removed(name)
            await self._follow_output()
            if app.current != release or app.state is not ReleaseState.ROLLING:
                return await self._outcome(app)
            held = services.scheduler.release_progress(name, release)
            summary = held or _progress(services, app)
            is_working = bool(held) or _is_preparing(services, name, release)
            if summary != last or is_working or was_working:
                deadline, last = deadline_in(limit_s), summary
            was_working = is_working
            obstacle = "" if held else _obstacle(services, app)
            text = f"{summary.partition(' (')[0]}; {obstacle}" if obstacle else summary
            if text != self._text:
                self._text = text
                await self._send([])
            if trio.current_time() >= deadline:
                return deploy_line(
                    name, release, f"still not healthy; {text}", "unknown", log=await self._failure_log()
                )
            with trio.move_on_at(deadline):
                await services.change_signal.wait_after(seen)

    async def _send(self, output: list[str]) -> None:
        await self._emit(deploy_line(self._name, self._release, self._text, output=output))

    async def _follow_output(self) -> None:
        """Relay from one node: that of the release command or the first replica, or the one tried after it failed."""
        state = self._services.ledger.state
        placed = _placed(self._services, self._name, self._release)
        new = [each for each in placed if each.replica_id not in self._tried]
        is_retry = bool(self._tried) and all(map(self._has_failed, self._tried.values()))
        self._tried |= {each.replica_id: each for each in placed}
        runs = state.runs.of(self._name).release_runs(self._release)
        source = self._source or next((each.node for each in placed), None)
        if new and is_retry:
            source = new[0].node
        elif runs and not self._tried:
            source = runs[-1].node
        if self._source not in (None, source) and source is not None and source in state.members:
            text = f"{STEP_BEGIN}Trying again on {state.members[source].name}"
            await self._relay.drain()
            await self._send([text])
        self._source = source
        for run in runs:
            self._relay.follow(run.node, run.run_id)
            if not run.is_active:
                self._relay.finish(run.node, run.run_id)
        for each in self._tried.values() if self._manifest.has_build else ():
            if each.node == source:  # any replica there may be the one that builds
                self._relay.follow(each.node, each.replica_id, after=first_note(each.release, each.index))

    def _has_failed(self, assignment: Assignment) -> bool:
        """Check whether a replica of the release cannot start, or was taken from its node."""
        report, _ = report_of(self._services, self._services.runner, assignment)
        is_placed = assignment.replica_id in self._services.ledger.state.assignments
        return not is_placed or cannot_start(report)

    def _release_run(self) -> RunRecord | None:
        return self._services.ledger.state.runs.of(self._name).release_run(self._release)

    async def _failure_log(self) -> list[LogLine]:
        run = self._release_run()
        if run is not None and not self._tried:
            return await log_tail(self._services, run.node, self._name, run.run_id, SEARCHED_LINES)
        return await failure_log(self._services, list(self._tried.values()))

    def _database_advice(self, log: Sequence[LogLine]) -> list[str]:
        owner, engine = self._manifest.database_app, self._manifest.engine
        if not owner or engine not in ("", "postgres"):
            return []
        is_managed = bool(engine) or self._services.ledger.state.postgres.database_of(owner) is not None
        advice = advise_on_database(owner, [line.text for line in log], is_managed=is_managed)
        return [advice] if advice else []

    def _in_place_warnings(self, app: App) -> list[str]:
        if handover.stops_first(app, self._manifest):
            return []
        replaced = [each.replaces for each in self._tried.values() if each.replaces]
        return [in_place.notice(app, replaced)] if replaced else []

    async def _try_front_page(self, urls: list[str]) -> list[str]:
        placed = _placed(self._services, self._name, self._release)
        urls = urls_from_elsewhere(urls, self._host) or urls
        return await front_page_warnings(self._services, self._manifest, placed, urls)

    async def _fallback(self, app: App, is_held: bool) -> str:
        """Wait for the release that the app has returned to, and say whether it serves."""
        if await why_down(self._services, app.name, wait=False):
            await self._emit(deploy_line(app.name, self._release, f"waiting for release {app.current} to run again"))
        if problem := await why_down(self._services, app.name, self._manifest.origin.front_page):
            return f"rolled back to release {app.current}, which is down too: {problem}"
        return f"release {app.current} keeps serving" if is_held else f"rolled back to release {app.current}"

    async def _outcome(self, app: App) -> DeployLine:
        services, release = self._services, self._release
        if app.current > release:
            raise ConflictError(
                f"another deploy of {app.name} replaced this one", why=f"the current release is {app.current}"
            )
        if app.current == release and app.state is ReleaseState.STABLE:
            told = app_document(services, app.name)
            kills = [f"{each['id']}: {each['detail']}" for each in told["placed"] if OUT_OF_MEMORY in each["detail"]]
            replicated, unreplicated = _replication(services, app.name)
            warnings = [
                *unreplicated,
                *told["debts"],
                *kills,
                *worker_warnings(told),
                *self._in_place_warnings(app),
                *await _promote_secrets(services, app.name),
                *await self._try_front_page(told["urls"]),
            ]
            await self._relay.drain()
            if services.ledger.state.standalone.nodes:
                warnings += await wait_for_buckets(
                    services, app.name, lambda text: self._emit(deploy_line(app.name, release, text))
                )
            text = f"release {release} is running"
            line = deploy_line(app.name, release, text, "healthy", urls=told["urls"], debts=warnings)
            add_access(services, line)
            if "service" in told:
                line["service"] = told["service"]
            if "found" in told:
                line["found"], line["output"] = told["found"], port_notices(told["found"])
            line["output"] += replicated
            if "published" in told:
                line["published"] = told["published"]
            try:
                if survival := await survival_if_relevant(services, self._manifest):
                    line["survival"] = survival
            except UnavailableError as cause:  # the release is healthy all the same
                line["warnings"].append(f"cannot tell whether it works with all trusted nodes off: {cause}")
            return line
        await self._relay.drain()
        log = await self._failure_log()
        why = with_full_cause(app.reason, log) or f"release {release} did not become healthy"
        if (error := last_error(why, log)) and error[-40:] not in why:
            why += f"; last error: {error}"
        warnings = [*pending_warnings(services, app.name), *uses_warnings(services, self._manifest)]
        warnings += self._database_advice(log)
        if app.current != release:
            is_held = self._release_run() is not None and not self._tried
            kept = await self._fallback(app, is_held)
            return deploy_line(app.name, release, f"{why}; {kept}", "rolled-back", log=log, debts=warnings)
        kept = (
            "not rolled back, because app.yaml sets rollback: false"
            if app.previous_stable not in (0, release)
            else "there is no earlier release to roll back to"
        )
        return deploy_line(app.name, release, f"{why}; {kept}", "failed", log=log, debts=warnings)


def _replication(services: AppComponents, name: str) -> tuple[list[str], list[str]]:
    """Return the notices and the warnings about the replication of an app's own volumes."""
    if (record := services.ledger.state.volumes.apps.get(name)) is None:
        return [], []
    if not concerns_replication(view := current_view(services), record):
        return [], []
    from scheduler.planning.replication_texts import summary

    return summary(view, record)


async def survival_if_relevant(services: AppComponents, manifest: Manifest) -> Survival | None:
    """Return whether an app survives with all trusted nodes off, unless hosted nodes are of no concern to it."""
    if not (manifest.hosted or services.ledger.state.hosted):
        return None
    return await survival_document(services, manifest.name)


async def _promote_secrets(services: AppComponents, name: str) -> list[str]:
    """Delete the values that a stable release has replaced. A failure is a warning, because the release has its own."""
    try:
        await app_secrets_of(services).promote(name, deadline=change_deadline(services))
    except FreecloudError as error:
        return [f"any replaced values of the app's secrets stay stored until its next deploy: {error}"]
    return []


def pending_warnings(services: AppComponents, name: str) -> list[str]:
    names = ", ".join(app_secrets_of(services).pending(name))
    cure = f"`freecloud secrets discard --app {name}` removes them"
    return [f"the new values of {names} stay pending for the next deploy; {cure}"] if names else []


def _removed(name: str) -> MissingError:
    return MissingError(f"app {name} was removed during the deploy")


def _placed(services: AppComponents, name: str, release: int) -> list[Assignment]:
    assignments = services.ledger.state.assignments.values()
    return [each for each in assignments if (each.app, each.release) == (name, release)]


def _is_preparing(services: AppComponents, name: str, release: int) -> bool:
    """Whether a node that is heard does; the last word of a dead one would have a deploy followed for ever."""
    for assignment in _placed(services, name, release):
        report, _ = report_of(services, services.runner, assignment)
        is_heard = observed(services, assignment.node).state in ("alive", "suspect")
        is_waking = services.sleep.status(assignment.node) == "waking"
        if is_waking or (is_heard and report is not None and is_preparing(report)):
            return True
    return False


def _progress(services: AppComponents, app: App) -> str:
    """Count the healthy replicas, and name the stages of the others."""
    stages = []
    for assignment in _placed(services, app.name, app.current):
        health, (report, _) = (
            replica_document(services, services.runner, services.sleep, assignment)["health"],
            report_of(services, services.runner, assignment),
        )
        stage = report.detail if health == "starting" and report and is_preparing(report) else health
        if services.sleep.is_resting(assignment.node):
            stage = "waking its node"
        stages.append("starting" if stage == "assigned" else stage)
    others = sorted(set(stages) - {"healthy"})
    return f"{stages.count('healthy')} of {app.replicas} replicas healthy" + (
        f" ({', '.join(others)})" if others else ""
    )


def _obstacle(services: AppComponents, app: App) -> str:
    """Return what holds the rollout up: a replica's failure, or the lack of a node for the next one."""
    placed = _placed(services, app.name, app.current)
    reports = [report for each in placed if (report := report_of(services, services.runner, each)[0]) is not None]
    for report in reports:
        if problem := problem_of(report):
            return f"{report.replica_id}: {problem}"
    if len(placed) >= app.replicas:
        return ""
    steps = (line.removeprefix("next: ") for line in services.scheduler.why(app.name).lines)
    return next((step for step in steps if step.startswith(("cannot place ", "keeping "))), "")


async def follow_release(
    services: AppComponents, name: str, release: int, emit: Emit[DeployLine], *, host: str = ""
) -> None:
    """Follow a rollout. If a release that contains this one's changes replaces it, follow that release instead.

    Args:
        host: The name or address at which the client reached this node. It decides which URL is tried.
    """
    while True:
        try:
            await _follow(services, name, release, emit, host)
            return
        except ConflictError as error:
            if error.stable_code == "app.stopped":
                await emit(deploy_line(name, release, stopped_notice(name), "stopped"))
                return
            if (successor := _successor(services, name, release)) is None:
                raise
        await emit(deploy_line(name, release, f"release {successor} replaces release {release}, and has its changes"))
        release = successor


def _successor(services: AppComponents, name: str, number: int) -> int | None:
    """Return the app's current release, if it is a later one that has everything that release `number` changed."""
    releases, app = services.ledger.state.releases, services.ledger.state.apps.get(name)
    if app is None or app.current <= number or (own := releases.get((name, number))) is None:
        return None
    manifest, current = decode_manifest(own.manifest), releases[name, app.current]
    if not manifest.origin.is_change:
        is_same = (current.bundle, current.manifest_text) == (own.bundle, own.manifest_text)
        return app.current if is_same and decode_manifest(current.manifest).origin.is_change else None
    if (base := releases.get((name, manifest.origin.replaces))) is None:
        return None
    now = settings_of(decode_manifest(current.manifest)) | {"replicas": str(app.replicas)}
    changes = changes_between(decode_manifest(base.manifest), manifest, manifest.origin.replicas_before)
    return app.current if all(now.get(change.key) == change.new for change in changes) else None
