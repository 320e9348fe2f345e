"""Apps: check a manifest, take a source, deploy and follow it to the end, scale, roll back, remove, explain, logs."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable

import trio

from consensus.ledger.records import App, Assignment, ReleaseState
from daemon.api.answers import LINES, Emit, Lines, when
from daemon.api.body import json_of
from daemon.api.clock import deadline_in, wall_ms
from daemon.api.operations import ARCHIVE, Call, Operation, schema
from daemon.api.patience import change_deadline
from daemon.api.views import app_document, app_summary, by_name, observed, replica_document, report_of
from daemon.documents.apps import App as AppDocument
from daemon.documents.apps import (
    AppReasons,
    AppRemoved,
    Apps,
    Bundle,
    CheckedManifest,
    DeployLine,
    ExecLine,
    Outcome,
    Plan,
    RolledBack,
    Scaled,
)
from daemon.documents.apps import LogLine as LogLineDocument
from daemon.services import Services
from mesh.errors import ConflictError, FreecloudError, MissingError, UsageError
from mesh.names import NodeId
from scheduler.planning.model import is_preparing
from scheduler.runtimes.logs import escape_controls
from scheduler.runtimes.messages import ExecRequest, LogLine, LogsRequest
from scheduler.service import parse_manifest

MANIFEST = schema(("manifest",), manifest="string")
DEPLOY = schema(("manifest", "bundle"), manifest="string", bundle="string")
SCALE = schema(("replicas",), replicas="integer")
ROLLBACK = schema((), to="integer")
LOGS = schema((), replica="string", lines="integer", follow="boolean")
EXEC = schema(("command",), command="string[]", replica="string")

DEPLOY_ENTRY_TIMEOUT_S = 30.0
FOLLOW_MARGIN_S = 60.0
"""A deploy that does not change any more is followed for the rollout's own deadline and this much more: the leader ends
it, unless there is none."""

LAST_LOG_LINES = 20
LOG_LINES_S = 5.0
EXEC_S_MAX = 300.0
LOG_LINES_MAX = 10_000

NAME = re.compile(r"[a-z0-9-]{1,60}")
"""Of an app or a replica; what is no name is never handed to another node as one."""


async def list_apps(call: Call) -> Apps:
    return {"apps": [app_summary(call.services, name) for name in sorted(call.services.ledger.state.apps)]}


async def show_app(call: Call) -> AppDocument:
    return app_document(call.services, call.path("name"))


async def why_app(call: Call) -> AppReasons:
    told = call.services.scheduler.why(call.path("name"))
    words = await last_words(call.services, told.app, told.troubled)
    lines = [*told.lines, *(f"last log line of {replica_id}: {text}" for replica_id, text in words.items())]
    return {"lines": lines}


async def check_manifest(call: Call) -> CheckedManifest:
    """The one parser's verdict, before the caller packs anything."""
    manifest = parse_manifest((await json_of(call, MANIFEST))["manifest"])
    return {"name": manifest.name, "source": manifest.source, "replicas": manifest.replicas}


async def plan_app(call: Call) -> Plan:
    text = (await json_of(call, MANIFEST))["manifest"]
    plan = await call.services.scheduler.plan(text, deadline=change_deadline(call.services))
    return {"steps": [{"sign": step.sign, "text": step.text} for step in plan.steps], "reasons": list(plan.reasons)}


async def take_bundle(call: Call) -> Bundle:
    """A source archive, streamed to disk under the hash of its bytes."""
    announced = call.request.headers.get("content-length")
    if announced is not None:
        call.services.bundles.check_size(int(announced))
    stored = await call.services.bundles.put(call.request.stream())
    return {"bundle": stored.bundle, "size_bytes": stored.size_bytes}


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
    by_replica = await _tails(services, LogsRequest(name, "", LAST_LOG_LINES, False))
    told = [replica_id for replica_id in by_replica if replica_id in replicas]
    if not told:
        return []

    def rank(replica_id: str) -> tuple[int, int]:
        ends = sum(line.stream == "freecloud" and line.text.startswith("ended") for line in by_replica[replica_id])
        return ends, int(replica_id.rpartition("-")[2])

    return [escape_controls(line.text) for line in by_replica[max(told, key=rank)][-LAST_LOG_LINES:]]


async def last_words(services: Services, name: str, replicas: Collection[str]) -> dict[str, str]:
    """The last line of each of these replicas that the app itself wrote."""
    if not replicas:
        return {}
    by_replica = await _tails(services, LogsRequest(name, "", LAST_LOG_LINES, False))
    said: dict[str, str] = {}
    for replica_id in replicas:
        own = [line for line in by_replica.get(replica_id, ()) if line.stream != "freecloud"]
        if own:
            said[replica_id] = escape_controls(own[-1].text)
    return said


async def _tails(services: Services, request: LogsRequest) -> dict[str, list[LogLine]]:
    """The ends of the logs of an app's replicas, as far as they can be had in a moment."""
    by_replica: dict[str, list[LogLine]] = {}
    deadline = deadline_in(LOG_LINES_S)
    with trio.move_on_at(deadline):
        async with services.logs.gather(request, _reachable(services), deadline=deadline) as pieces:
            async for piece in pieces:
                if piece.lines is not None:
                    by_replica.setdefault(piece.lines.replica_id, []).extend(piece.lines.lines)
    return by_replica


def _reachable(services: Services) -> list[NodeId]:
    """Members that may have logs and can be asked now."""
    members = services.ledger.state.active_members().values()
    trusted = [member.node_id for member in members if member.trusted]
    return [node_id for node_id in trusted if observed(services, node_id).state in ("alive", "suspect")]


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


async def scale_app(call: Call) -> Scaled:
    wanted = await json_of(call, SCALE)
    deadline = change_deadline(call.services)
    await call.services.scheduler.scale(call.path("name"), wanted["replicas"], deadline=deadline)
    return {"name": call.path("name"), "replicas": wanted["replicas"]}


async def rollback_app(call: Call) -> RolledBack:
    wanted = await json_of(call, ROLLBACK)
    deadline = change_deadline(call.services)
    release = await call.services.scheduler.rollback(call.path("name"), wanted.get("to"), deadline=deadline)
    return {"name": call.path("name"), "release": release}


async def remove_app(call: Call) -> AppRemoved:
    name, deadline = call.path("name"), change_deadline(call.services)
    await call.services.scheduler.remove(name, deadline=deadline)
    await call.services.app_databases.close(name, deadline=deadline)
    return {"name": name}


async def app_logs(call: Call) -> Lines[LogLineDocument]:
    """Of an app that was removed, too: its logs stay for a day."""
    name, replica_id = call.path("name"), call.query("replica")
    if not NAME.fullmatch(name):
        raise MissingError(f"app {name!r} not found", hint="see `freecloud apps list`")
    if replica_id and not NAME.fullmatch(replica_id):
        raise MissingError(f"{name} has no replica {replica_id!r}", hint=f"see `freecloud apps show {name}`")
    request = LogsRequest(name, replica_id, _count(call.query("lines", "100")), call.is_set("follow"))
    if request.follow and name not in call.services.ledger.state.apps:
        raise MissingError(
            f"app {name!r} not found",
            why="only a deployed app's logs can be followed",
            hint="see `freecloud apps list`",
        )
    return Lines(lambda emit: _logs(call.services, request, emit))


async def _logs(services: Services, request: LogsRequest, emit: Emit[LogLineDocument]) -> None:
    deadline = math.inf if request.follow else deadline_in(LOG_LINES_S)
    names = {member.node_id: member.name for member in services.ledger.state.members.values()}
    state = services.ledger.state
    app = request.app in state.apps
    found = request.replica_id in state.assignments if request.replica_id else app
    async with services.logs.gather(request, _reachable(services), deadline=deadline) as pieces:
        async for piece in pieces:
            node = names[piece.node_id]
            if piece.error is not None:
                text = f"cannot get logs from this node: {by_name(services, piece.error)}"
                at = when(wall_ms())
                await emit({"at": at, "node": node, "replica": None, "stream": "freecloud", "text": text})
            for line in piece.lines.lines if piece.lines else ():
                found = True
                replica_id = piece.lines.replica_id if piece.lines else None
                at, text = when(line.at_ms), escape_controls(line.text)
                await emit({"at": at, "node": node, "replica": replica_id, "stream": line.stream, "text": text})
    if not found and app:
        hint = f"see `freecloud apps show {request.app}`"
        raise MissingError(f"{request.app} has no replica {request.replica_id!r} and no logs from one", hint=hint)
    if not found:
        raise MissingError(f"app {request.app!r} not found, and it left no logs", hint="see `freecloud apps list`")


def _count(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) < 8) or not 1 <= int(text) <= LOG_LINES_MAX:
        raise UsageError(f"lines must be a number from 1 to {LOG_LINES_MAX}, not {text!r}")
    return int(text)


async def exec_app(call: Call) -> Lines[ExecLine]:
    wanted = await json_of(call, EXEC)
    name = call.path("name")
    app_document(call.services, name)
    if not wanted["command"] or any("\0" in word for word in wanted["command"]):
        raise UsageError("invalid command", why="it must not be empty or contain a NUL character")
    replica_id = _chosen(call.services.ledger.state.assignments.values(), name, wanted.get("replica") or "")
    request = ExecRequest(replica_id, tuple(wanted["command"]))
    return Lines(lambda emit: _execute(call.services, request, emit))


def _chosen(assignments: Iterable[Assignment], name: str, wanted: str) -> str:
    """The replica that a command runs beside: the one that was named, or any."""
    placed = sorted(each.replica_id for each in assignments if each.app == name)
    if not placed:
        raise MissingError(f"{name} has no replica to run the command in", hint=f"see `freecloud apps why {name}`")
    if wanted and wanted not in placed:
        raise MissingError(f"{name} has no replica {wanted!r}", hint=f"see `freecloud apps show {name}`")
    return wanted or placed[0]


async def _execute(services: Services, request: ExecRequest, emit: Emit[ExecLine]) -> None:
    node_id = services.ledger.state.assignments[request.replica_id].node
    try:
        async with services.exec.run(node_id, request, deadline=deadline_in(EXEC_S_MAX)) as pieces:
            async for piece in pieces:
                for line in piece.lines:
                    await emit({"stream": line.stream, "text": escape_controls(line.text), "exit_code": None})
                if piece.exit_code is not None:
                    text = f"ended: exit status {piece.exit_code}"  # as the logs of replicas have it
                    await emit({"stream": "freecloud", "text": text, "exit_code": piece.exit_code})
    except FreecloudError as error:
        raise by_name(services, error) from error


OPERATIONS = (
    Operation("GET", "/v1/apps", "read", "List apps", list_apps, Apps),
    Operation("POST", "/v1/apps/check", "deploy", "Validate a manifest", check_manifest, CheckedManifest, MANIFEST),
    Operation("POST", "/v1/apps/plan", "deploy", "Preview a deploy", plan_app, Plan, MANIFEST),
    Operation("POST", "/v1/bundles", "deploy", "Upload a source archive", take_bundle, Bundle, ARCHIVE, adds=True),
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
    Operation("GET", "/v1/apps/{name}", "read", "Show an app", show_app, AppDocument),
    Operation("GET", "/v1/apps/{name}/why", "read", "Explain the placement of an app's replicas", why_app, AppReasons),
    Operation("POST", "/v1/apps/{name}/scale", "deploy", "Set the number of replicas", scale_app, Scaled, SCALE),
    Operation(
        "POST",
        "/v1/apps/{name}/rollback",
        "deploy",
        "Roll back to an earlier release",
        rollback_app,
        RolledBack,
        ROLLBACK,
    ),
    Operation("DELETE", "/v1/apps/{name}", "deploy", "Stop and remove an app", remove_app, AppRemoved),
    Operation(
        "GET",
        "/v1/apps/{name}/logs",
        "read",
        "Get an app's logs",
        app_logs,
        LogLineDocument,
        None,
        LINES,
        query=LOGS,
    ),
    Operation(
        "POST",
        "/v1/apps/{name}/exec",
        "admin",
        "Run a command in a replica's environment",
        exec_app,
        ExecLine,
        EXEC,
        LINES,
    ),
)
