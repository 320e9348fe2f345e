"""The cluster state for stopping and restarting apps, and for one-off runs: cron jobs and release commands.

A run takes three entries. The leader proposes `PlaceRun`, which is accepted once for a release or a cron slot. The
chosen node prepares the release and proposes `ClaimRun`, which is accepted for one token; the node starts the command
only after that. `EndRun` records the result. No entry returns a run to an earlier state, so a command starts at most
once, whichever node crashes or loses its disk. A release command whose run failed without a claim has not started, and
may be placed once more.

`freecloud recover` can lose any of these entries, so a command that was due before a recovery is not started after it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from enum import Enum
from types import MappingProxyType

from consensus.ledger.apply_apps import put_release, restore_release
from consensus.ledger.ledger_entries import Done, ForPart, PutRelease, Result
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, missing, refused
from consensus.ledger.records import App, Release
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "runs"

RUNS = Codec(Limits(total_bytes_max=1 << 30))

LATE_MS = 5 * 60_000
"""A cron slot is not started this long after its time."""

CLOCK_ERROR_MS = 24 * 3_600_000
"""A recorded time this far in the future came from a wrong clock, and does not hold back cron jobs."""

SLOTS_KEPT = 8
"""Used cron slots remembered per job. They are a minute apart or more, so they span more than `LATE_MS`."""

JOBS_KEPT = 100
RUNS_KEPT_PER_JOB = 10
RUNS_KEPT_PER_APP = 300
REMOVED_APPS_KEPT = 100
DETAIL_CHARACTERS_MAX = 400

MAY_HAVE_RUN = "it may already have run before the mesh was recovered"


class RunState(Enum):
    PENDING = "pending"  # placed; its node is preparing the release
    RUNNING = "running"  # claimed; the command may have started
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    SKIPPED = "skipped"  # this run never started the command, and nothing is wrong with it


ACTIVE = (RunState.PENDING, RunState.RUNNING)


@dataclass(frozen=True, slots=True)
class RunRecord:
    """One execution of an app's cron job or release (pre-rollout) command. Times are the leader's wall clock."""

    app: str
    number: int  # unique in the mesh
    job: str  # name of the cron job; "" for a release command
    release: int
    slot_ms: int  # scheduled time of a cron run
    node: NodeId  # "" if it was skipped without being placed
    index: int  # of the entry that placed it
    state: RunState
    created_ms: int
    started_ms: int = 0
    ended_ms: int = 0
    exit_code: int | None = None
    detail: str = ""  # why it failed or was skipped
    token: str = ""  # of the accepted claim
    replicas: int | None = None  # see `PlaceRun`
    orphaned: bool = False  # its app was removed, so its node must stop it

    @property
    def run_id(self) -> str:
        """The name of this job execution and its log, APP.JOB.NUMBER. Replica ids have no dots, so they never clash."""
        return f"{self.app}.{self.job or 'release'}.{self.number}"

    @property
    def is_active(self) -> bool:
        return self.state in ACTIVE

    @property
    def summary(self) -> str:
        """A sentence about a run that failed or was skipped."""
        subject = f"cron job {self.job}" if self.job else "the release command"
        return f"{subject} was skipped: {self.detail}" if self.state is RunState.SKIPPED else f"{subject} {self.detail}"


@dataclass(frozen=True, slots=True)
class AppRuns:
    """One app's history of cron jobs and release (pre-rollout) commands.

    It also records which scheduled times and releases were handled, so that pruned runs are not repeated.
    """

    app: str
    runs: tuple[RunRecord, ...] = ()  # oldest first
    attempted: int = 0  # the newest release whose release command was placed
    released: tuple[int, ...] = ()  # releases whose release command succeeded
    slots: tuple[tuple[str, tuple[int, ...]], ...] = ()  # the latest used slots of each job, last used job last
    restart_index: int = 0  # replicas assigned before this entry are replaced
    completed: tuple[tuple[int, int], ...] = added(31, ())  # since then; each a release and an assignment's index

    def count_completed(self, release: int) -> int:
        return sum(number == release for number, _ in self.completed)

    def release_runs(self, release: int) -> list[RunRecord]:
        """Return the attempts to run a release's pre-rollout command, oldest first. Only the last can have started."""
        return [run for run in self.runs if not run.job and run.release == release and not run.orphaned]

    def release_run(self, release: int) -> RunRecord | None:
        """Return the latest attempt to run the command that precedes this app release's rollout, or None."""
        return next(reversed(self.release_runs(release)), None)

    def retryable(self, release: int) -> RunRecord | None:
        """Return the failed attempt at a release's pre-rollout command if another node may retry it; otherwise None.

        Only a first attempt may be retried, and only if it failed before the command could start.
        """
        runs = self.release_runs(release)
        return runs[0] if len(runs) == 1 and runs[0].state is RunState.FAILED and not runs[0].token else None

    def active(self, job: str) -> RunRecord | None:
        """Return the unfinished run of a cron job, or of any release command if `job` is empty."""
        return next((run for run in self.runs if run.job == job and run.is_active), None)

    def is_used(self, job: str, slot_ms: int) -> bool:
        """Return whether a cron job was already run or skipped for this scheduled time, or for a later one."""
        return any(slot_ms <= used < slot_ms + CLOCK_ERROR_MS for used in dict(self.slots).get(job, ()))


NO_RUNS = AppRuns("")


@dataclass(frozen=True, slots=True)
class LastStop:
    """The last time that a user stopped an app. The app keeps its number of replicas, and runs none while stopped."""

    app: str
    index: int  # of the entry that stopped it; cron runs placed before it must end
    started_ms: int | None = None  # when it was started again; earlier cron slots are not run

    @property
    def is_stopped(self) -> bool:
        return self.started_ms is None


@RUNS.message("runs.place")
@dataclass(frozen=True, slots=True)
class PlaceRun:
    """The Raft entry that assigns a pre-rollout command or a due cron job to a node, or skips that cron run."""

    app: str
    release: int
    release_created_ms: int  # distinguishes it from a removed app's release with the same number
    node: NodeId  # "": skip the slot, however late it is
    job: str = ""
    slot_ms: int = 0
    detail: str = ""  # why the slot is skipped
    replicas: int | None = None  # the app is scaled to this when the release command succeeds


@RUNS.message("runs.claim")
@dataclass(frozen=True, slots=True)
class ClaimRun:
    """The Raft entry that a node commits before it starts a cron job or release command, so it runs at most once.

    Only one `token` is accepted. It exists only in the memory of the claiming daemon, which may repeat the claim.
    """

    app: str
    number: int
    token: str


@RUNS.message("runs.end")
@dataclass(frozen=True, slots=True)
class EndRun:
    """The Raft entry that ends a run of a cron job or release command, and records its result."""

    app: str
    number: int
    expected: RunState | None  # the state that the leader saw; None from the run's own node
    state: RunState
    detail: str = ""
    exit_code: int | None = None


@RUNS.message("runs.restart")
@dataclass(frozen=True, slots=True)
class RestartApp:
    """The Raft entry that restarts an app, by having all its current replicas replaced."""

    app: str


@RUNS.message("runs.complete", level=31)
@dataclass(frozen=True, slots=True)
class CompleteReplica:
    """The Raft entry that records that a replica has done its work, which a replacement must not repeat."""

    app: str
    release: int
    assignment_index: int


@RUNS.message("runs.switch")
@dataclass(frozen=True, slots=True)
class SwitchApp:
    """The Raft entry that stops an app, or starts it again. Its result is "" if the app was in that state already."""

    app: str
    stop: bool


@RUNS.message("runs.replace-release")
@dataclass(frozen=True, slots=True)
class ReplaceRelease:
    """A `PutRelease` that is accepted only while the release from which it inherits its settings is current."""

    release: Release
    replicas: int
    current: int
    current_created_ms: int  # distinguishes it from a removed app's release with the same number


@RUNS.message("runs.restore-release", version=2, upgrades={1: lambda fields: [*fields, False]})
@dataclass(frozen=True, slots=True)
class RestoreRelease:
    """The Raft entry that restores an app release from a backup or a checkpoint, under its old number.

    The app's current release is restored first, which creates the app. The release's pre-rollout command is marked as
    attempted in the same step, so that no leader can run it again.
    """

    app: App
    release: Release
    is_released: bool  # its release command had succeeded
    slots: tuple[tuple[str, tuple[int, ...]], ...] = ()  # as in `AppRuns`
    is_stopped: bool = False
    completed: int = added(31, 0)  # the number of its replicas that had completed


@RUNS.message("runs.snapshot", version=2, upgrades={1: lambda fields: [*fields, []]})
@dataclass(frozen=True, slots=True)
class RunsSnapshot:
    placed: int
    apps: tuple[AppRuns, ...]  # by name
    stops: tuple[LastStop, ...] = ()  # by name


RunChange = PlaceRun | ClaimRun | EndRun | RestartApp | CompleteReplica | SwitchApp | ReplaceRelease | RestoreRelease


def for_runs(change: RunChange) -> ForPart:
    """Wrap a change about cron jobs, release commands or app restarts in an entry for the cluster state's Raft log."""
    return ForPart(PART, RUNS.encode(change))


def run_change(entry: object) -> RunChange | None:
    """Decode a Raft entry about cron jobs, release commands or app restarts; return None for any other entry."""
    if not isinstance(entry, ForPart) or entry.part != PART:
        return None
    change: RunChange = RUNS.decode(entry.payload)
    return change


class Runs:
    """The sub-state-machine for release commands, cron runs and restarts; see `consensus.fsm.parts.Part`.

    Args:
        facts: Returns the core tables of the cluster state.
    """

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self._placed = 0
        self._apps: dict[str, AppRuns] = {}
        self.apps: Mapping[str, AppRuns] = MappingProxyType(self._apps)
        self._stops: dict[str, LastStop] = {}
        self.stops: Mapping[str, LastStop] = MappingProxyType(self._stops)
        self.on_event: Callable[[Context, str, str], None] = lambda context, kind, text: None
        """Called with the kind and text of each event for the user."""

    def of(self, app: str) -> AppRuns:
        return self._apps.get(app) or AppRuns(app)

    def is_stopped(self, app: str) -> bool:
        return app in self._stops and self._stops[app].is_stopped

    def precedes_stop(self, run: RunRecord) -> bool:
        """Return whether the app was stopped after this cron run was placed. A release command always finishes."""
        return bool(run.job) and run.app in self._stops and run.index < self._stops[run.app].index

    def find(self, app: str, number: int) -> RunRecord | None:
        return next((run for run in self.of(app).runs if run.number == number), None)

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = RUNS.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "invalid entry about a one-off run", str(error))
        match change:
            case PlaceRun():
                return self._place(change, context)
            case ClaimRun():
                return self._claim(change, context)
            case EndRun():
                return self._end(change, context)
            case RestartApp(app=app):
                if app not in self._facts().apps:
                    return missing(f"no app {app}")
                self._apps[app] = replace(self.of(app), restart_index=context.index, completed=())
                self.on_event(context, "app.restarted", f"restarting the replicas of {app}")
                return done(str(context.index))
            case CompleteReplica():
                return self._complete(change)
            case SwitchApp():
                return self._switch(change, context)
            case ReplaceRelease():
                return self._replace_release(change, context)
            case RestoreRelease():
                return self._restore_release(change, context)
        return refused("unreadable", f"a {type(change).__name__} is not an entry")

    def remove_app(self, app: str) -> None:
        """Forget a removed app's job history, except unfinished runs and the cron times already handled.

        An app recreated under the same name must not overlap or repeat those.
        """
        self._stops.pop(app, None)
        known = self._apps.get(app)
        if known is None:
            return
        orphans = tuple(replace(run, orphaned=True) for run in known.runs if run.is_active)
        self._store(AppRuns(app, orphans, slots=known.slots))
        existing = self._facts().apps
        removed = [each for name, each in self._apps.items() if name not in existing and not each.runs]
        removed.sort(key=lambda each: (each.slots[-1][1][-1], each.app))
        for each in removed[:-REMOVED_APPS_KEPT]:
            del self._apps[each.app]

    def _complete(self, entry: CompleteReplica) -> Result:
        facts, known = self._facts(), self.of(entry.app)
        release = facts.releases.get((entry.app, entry.release))
        if release is None:
            return missing(f"no release {entry.release} of {entry.app}")
        is_needed = known.count_completed(entry.release) < max(1, facts.apps[entry.app].replicas)
        if is_needed and entry.assignment_index > known.restart_index:
            kept = {each for each in known.completed if (entry.app, each[0]) in facts.releases}
            self._store(replace(known, completed=tuple(sorted({*kept, (entry.release, entry.assignment_index)}))))
        return done()

    def _switch(self, entry: SwitchApp, context: Context) -> Result:
        name = entry.app
        if name not in self._facts().apps:
            return missing(f"no app {name}")
        if entry.stop == self.is_stopped(name):
            return done()
        if entry.stop:
            self._stops[name] = LastStop(name, context.index)
            self.on_event(context, "app.stopped", f"stopped {name}")
        else:
            self._stops[name] = replace(self._stops[name], started_ms=context.time_ms)
            self.on_event(context, "app.started", f"started {name}")
        return done(str(context.index))

    def _replace_release(self, entry: ReplaceRelease, context: Context) -> Result:
        facts, name = self._facts(), entry.release.app
        current = facts.releases[name, facts.apps[name].current] if name in facts.apps else None
        if current is None or (current.number, current.created_ms) != (entry.current, entry.current_created_ms):
            return conflict(f"{name} was changed meanwhile", f"release {entry.current} is no longer current")
        result = put_release(facts, PutRelease(entry.release, entry.replicas), context)
        if isinstance(result, Done):
            self.on_event(context, "app.deployed", f"{name} release {entry.release.number}")
        return result

    def _restore_release(self, entry: RestoreRelease, context: Context) -> Result:
        name, number = entry.app.name, entry.release.number
        is_new = name not in self._facts().apps
        if refusal := restore_release(self._facts(), entry.app, entry.release, context):
            return refusal
        known = self.of(name)
        if is_new:
            slots = {job: used[-SLOTS_KEPT:] for job, used in (*entry.slots, *known.slots) if used}
            known = replace(known, slots=tuple(slots.items())[-JOBS_KEPT:])
            if entry.is_stopped:
                self._stops[name] = LastStop(name, context.index)
            self.on_event(context, "app.restored", f"restored {name} with release {number}")
        released = (*known.released, number) if entry.is_released else known.released
        completed = (*known.completed, *[(number, 0)] * entry.completed)
        self._store(replace(known, attempted=max(known.attempted, number), released=released, completed=completed))
        return done()

    def _place(self, entry: PlaceRun, context: Context) -> Result:
        known = self.of(entry.app)
        if why := self._conflict(entry, known, context):
            return conflict(f"cannot place a run of {entry.app}", why)
        self._placed += 1
        now_ms = context.time_ms
        run = RunRecord(
            entry.app, self._placed, entry.job, entry.release, entry.slot_ms, entry.node, context.index,
            RunState.PENDING, now_ms, replicas=entry.replicas,
        )  # fmt: skip
        if not entry.node:
            run = replace(run, state=RunState.SKIPPED, ended_ms=now_ms, detail=entry.detail[:DETAIL_CHARACTERS_MAX])
            self.on_event(context, "run.skipped", f"{run.app}: {run.summary}")
        if entry.job:
            slots = dict(known.slots)
            slots[entry.job] = (*slots.pop(entry.job, ()), entry.slot_ms)[-SLOTS_KEPT:]
            known = replace(known, slots=tuple(slots.items())[-JOBS_KEPT:])
        else:
            known = replace(known, attempted=entry.release)
        self._store(replace(known, runs=_trimmed((*known.runs, run))))
        return done(run.run_id)

    def _precedes_recovery(self, due_ms: int, context: Context) -> bool:
        """Return whether a recovery from quorum loss happened since `due_ms`, and may have lost a run's record."""
        from consensus.replica.epochs import epoch_of  # untrusted nodes need this module's records, but not Raft

        mesh = self._facts().mesh
        if mesh is None or mesh.feature_level < 31:
            return False
        is_unrecorded = epoch_of(context.term) > mesh.epoch  # the entry that records the recovery is still to come
        return is_unrecorded or (mesh.epoch > 1 and due_ms <= mesh.recovered_ms <= context.time_ms)

    def _conflict(self, entry: PlaceRun, known: AppRuns, context: Context) -> str:
        """Return why a cron job or release command cannot be assigned to the chosen node; "" if it can."""
        facts = self._facts()
        release = facts.releases.get((entry.app, entry.release))
        if release is None or release.created_ms != entry.release_created_ms:
            return f"release {entry.release} was removed"
        if self.is_stopped(entry.app):
            return "the app is stopped"
        if entry.job and known.is_used(entry.job, entry.slot_ms):
            return f"this slot of {entry.job} was already used"
        late_ms = context.time_ms - entry.slot_ms
        if entry.job and (late_ms < 0 or (entry.node and late_ms >= LATE_MS)):
            return f"this slot of {entry.job} is not due"
        failed = known.retryable(entry.release)
        is_placed = entry.release <= known.attempted and (failed is None or failed.node == entry.node)
        if not entry.job and (is_placed or entry.release != facts.apps[entry.app].current):
            return f"release {entry.release} was replaced, or its release command was already placed"
        if entry.node and (other := known.active(entry.job)) is not None:
            return f"{other.run_id} has not finished"
        if entry.node and (facts.active(entry.node) is None or entry.node in facts.outs):
            return "the chosen node is out of service"
        return ""

    def _claim(self, entry: ClaimRun, context: Context) -> Result:
        facts, run = self._facts(), self.find(entry.app, entry.number)
        what = f"cannot start run {entry.number} of {entry.app}"
        if run is None or run.node != context.proposer:
            return conflict(what, "it is not placed on this node")
        if run.orphaned:
            return conflict(what, "the app was removed")
        if self.precedes_stop(run) and run.state is RunState.PENDING:
            return conflict(what, "the app was stopped")
        if run.node in facts.outs:
            return conflict(what, "its node is marked out")
        if run.state is RunState.RUNNING and run.token == entry.token:
            return done()
        if run.state is not RunState.PENDING:
            return conflict(what, f"its state is {run.state.value}")
        if not run.job and facts.apps[run.app].current != run.release:
            return conflict(what, f"release {run.release} was replaced")
        due_ms = run.slot_ms if run.job else facts.releases[run.app, run.release].created_ms
        if self._precedes_recovery(due_ms, context):
            return conflict(what, MAY_HAVE_RUN)
        self._update(replace(run, state=RunState.RUNNING, token=entry.token, started_ms=context.time_ms))
        return done()

    def _end(self, entry: EndRun, context: Context) -> Result:
        run = self.find(entry.app, entry.number)
        what = f"cannot end run {entry.number} of {entry.app}"
        if run is None or not run.is_active or entry.state in ACTIVE:
            return conflict(what, "it has ended already")
        if run.state is not entry.expected and (entry.expected is not None or context.proposer != run.node):
            return conflict(what, f"it is {run.state.value} now")
        detail = entry.detail[:DETAIL_CHARACTERS_MAX]
        run = replace(run, state=entry.state, ended_ms=context.time_ms, exit_code=entry.exit_code, detail=detail)
        self._update(run)
        if run.orphaned:
            return done()
        if run.state is RunState.FAILED:
            self.on_event(context, "run.failed", f"{run.app}: {run.summary} (run {run.run_id})")
        elif run.state is RunState.SUCCEEDED and not run.job:
            self._release(run)
        return done()

    def _release(self, run: RunRecord) -> None:
        """Let an app release roll out, with its manifest's replica count, after its pre-rollout command succeeded."""
        facts, known = self._facts(), self.of(run.app)
        kept = (number for number in known.released if (run.app, number) in facts.releases)
        self._store(replace(known, released=(*kept, run.release)))
        app = facts.apps[run.app]
        if run.replicas is not None and app.current == run.release:
            facts.apps[run.app] = replace(app, replicas=run.replicas)

    def _update(self, changed: RunRecord) -> None:
        known = self.of(changed.app)
        runs = [changed if run.number == changed.number else run for run in known.runs]
        self._store(replace(known, runs=tuple(run for run in runs if run.is_active or not run.orphaned)))

    def _store(self, known: AppRuns) -> None:
        if known == AppRuns(known.app):
            self._apps.pop(known.app, None)
        else:
            self._apps[known.app] = known

    def snapshot(self, at: int = 0) -> bytes:
        apps = tuple(known for _, known in sorted(self._apps.items()))
        stops = tuple(stop for _, stop in sorted(self._stops.items()))
        return RUNS.encode_oldest(RunsSnapshot(self._placed, apps, stops)) if self._placed or apps or stops else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        snapshot = _read(payload)
        self._placed = snapshot.placed
        self._apps.clear()
        self._apps.update({known.app: known for known in snapshot.apps})
        self._stops.clear()
        self._stops.update({stop.app: stop for stop in snapshot.stops})


def _trimmed(runs: Iterable[RunRecord]) -> tuple[RunRecord, ...]:
    """Return an app's job history without its oldest finished runs.

    Skipped cron runs are counted separately, so that they do not push out real results.
    """
    kept: list[RunRecord] = []
    counts: Counter[tuple[str, bool]] = Counter()
    for run in reversed(tuple(runs)):
        key = run.job, run.state is RunState.SKIPPED
        counts[key] += 1
        if run.is_active or (counts[key] <= RUNS_KEPT_PER_JOB and len(kept) < RUNS_KEPT_PER_APP):
            kept.append(run)
    return tuple(reversed(kept))


def _read(payload: bytes) -> RunsSnapshot:
    try:
        return RUNS.decode(payload, RunsSnapshot) if payload else RunsSnapshot(0, ())
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the one-off runs", why=str(error)) from error
