"""The deploy route: create a release and stream its progress until it is healthy or has failed."""

from __future__ import annotations

from collections.abc import Collection, Iterable

import trio

from consensus.ledger.records import App, Assignment, ReleaseState
from daemon.api.answers import LINES, Emit, Lines
from daemon.api.app_logs import LAST_LOG_LINES, log_tails
from daemon.api.body import json_of
from daemon.api.clock import deadline_in
from daemon.api.operations import Call, Operation, schema
from daemon.api.patience import change_deadline
from daemon.api.views import app_document, observed, replica_document, report_of
from daemon.documents.apps import (
    DeployLine,
    Outcome,
)
from daemon.services import Services
from mesh.errors import ConflictError, MissingError
from scheduler.planning.model import is_preparing
from scheduler.runtimes.logs import escape_controls
from scheduler.runtimes.messages import LogsRequest
from scheduler.service import parse_manifest

DEPLOY = schema(("manifest", "bundle"), manifest="string", bundle="string")

DEPLOY_ENTRY_TIMEOUT_S = 30.0
FOLLOW_MARGIN_S = 60.0
"""A deploy that does not change any more is followed for the rollout's own deadline and this much more: the leader ends
it, unless there is none."""


async def deploy_app(call: Call) -> Lines[DeployLine]:
    wanted = await json_of(call, DEPLOY)
    parse_manifest(wanted["manifest"])  # a mistake is a plain 400, not a line in a stream
    return Lines(lambda emit: _deploy(call.services, wanted["manifest"], wanted["bundle"], emit))


async def _deploy(services: Services, manifest_text: str, bundle: str, emit: Emit[DeployLine]) -> None:
    manifest = parse_manifest(manifest_text)
    name = manifest.name
    is_alone = sum(member.trusted for member in services.ledger.state.active_members().values()) == 1
    await emit(_line(name, None, "storing the source" if is_alone else "copying the source to a second node"))
    deadline = change_deadline(services, DEPLOY_ENTRY_TIMEOUT_S)
    if manifest.has_database:
        await services.app_databases.open(name, deadline=deadline)
    deployed = await services.scheduler.deploy(manifest_text, bundle, deadline=deadline)
    text = f"created release {deployed.release}"
    await emit(_line(name, deployed.release, text, debts=deployed.debts))
    await follow(services, name, deployed.release, emit)


def _line(
    name: str,
    release: int | None,
    text: str,
    outcome: Outcome | None = None,
    *,
    urls: Iterable[str] = (),
    debts: Iterable[str] = (),
    log: Iterable[str] = (),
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
        "log": list(log),
        "output": list(output),
    }


async def follow(services: Services, name: str, release: int, emit: Emit[DeployLine]) -> None:
    """Tell how a rollout goes until it is healthy, rolled back, replaced or given up."""
    manifest = parse_manifest(services.ledger.state.releases[name, release].manifest_text)
    limit_s = manifest.rollout.deadline_s + FOLLOW_MARGIN_S
    deadline = deadline_in(limit_s)
    last = text = ""
    tried: set[str] = set()  # its replicas, past ones too: whatever others wrote says nothing of this release
    while True:
        seen = services.pulse.count
        tried |= {each.replica_id for each in _placed(services, name, release)}
        app = services.ledger.state.apps.get(name)
        if app is None:
            raise MissingError(f"app {name} was removed during the deploy")
        final = _outcome(services, app, release)
        if final is not None:
            if final["outcome"] != "healthy":
                final["log"] = await last_lines(services, name, tried)
            await emit(final)
            return
        text = _progress(services, app)
        if text != last or _is_preparing(services, name, release):
            deadline = deadline_in(limit_s)
        if text != last:
            last = text
            await emit(_line(name, release, text))
        if trio.current_time() >= deadline:
            break
        with trio.move_on_at(deadline):
            await services.pulse.wait_after(seen)
    log = await last_lines(services, name, tried)
    await emit(_line(name, release, f"still not healthy; {last}", "unknown", log=log))


async def last_lines(services: Services, name: str, replicas: Collection[str]) -> list[str]:
    """The last lines of the replica among these that ended the most often, wherever it ran: one that crashed may have
    been moved, and its successor has not crashed yet. Of equals the newest."""
    by_replica = await log_tails(services, LogsRequest(name, "", LAST_LOG_LINES, False))
    told = [replica_id for replica_id in by_replica if replica_id in replicas]
    if not told:
        return []

    def rank(replica_id: str) -> tuple[int, int]:
        ends = sum(line.stream == "freecloud" and line.text.startswith("ended") for line in by_replica[replica_id])
        return ends, int(replica_id.rpartition("-")[2])

    return [escape_controls(line.text) for line in by_replica[max(told, key=rank)][-LAST_LOG_LINES:]]


def _outcome(services: Services, app: App, release: int) -> DeployLine | None:
    if app.current == release and app.state is ReleaseState.STABLE:
        told = app_document(services, app.name)
        text = f"release {release} is healthy"
        return _line(app.name, release, text, "healthy", urls=told["urls"], debts=told["debts"])
    if app.current == release and app.state is ReleaseState.ROLLING:
        return None
    if app.current > release:
        raise ConflictError(
            f"another deploy of {app.name} replaced this one", why=f"the current release is {app.current}"
        )
    why = app.reason or f"release {release} did not become healthy"
    if app.current == release:
        earlier = app.previous_stable not in (0, release)
        kept = (
            "not rolled back, because app.yaml sets rollback: false"
            if earlier
            else "there is no earlier release to roll back to"
        )
        return _line(app.name, release, f"{why}; {kept}", "failed")
    return _line(app.name, release, f"{why}; rolled back to release {app.current}", "rolled-back")


def _placed(services: Services, name: str, release: int) -> list[Assignment]:
    assignments = services.ledger.state.assignments.values()
    return [each for each in assignments if (each.app, each.release) == (name, release)]


def _is_preparing(services: Services, name: str, release: int) -> bool:
    """Whether a node that is heard does; the last word of a dead one would have a deploy followed for ever."""
    for assignment in _placed(services, name, release):
        report, _ = report_of(services, assignment)
        is_heard = observed(services, assignment.node).state in ("alive", "suspect")
        if is_heard and report is not None and is_preparing(report):
            return True
    return False


def _progress(services: Services, app: App) -> str:
    placed = [replica_document(services, assignment) for assignment in _placed(services, app.name, app.current)]
    healthy = sum(replica["health"] == "healthy" for replica in placed)
    others = sorted({replica["health"] for replica in placed} - {"healthy"})
    return f"{healthy} of {app.replicas} replicas healthy" + (f" ({', '.join(others)})" if others else "")


OPERATIONS = (
    Operation(
        "POST",
        "/v1/apps",
        "deploy",
        "Deploy an app and stream the progress",
        deploy_app,
        DeployLine,
        DEPLOY,
        LINES,
        adds=True,
    ),
)
