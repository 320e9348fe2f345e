"""Runs deploys as jobs of this node, so that they do not depend on the client that follows them."""

from __future__ import annotations

import secrets
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import trio

from daemon.cluster.core import NodeCore
from daemon.deploys.caller import Caller
from daemon.deploys.job_records import JobRecords
from daemon.documents.apps import DeployLine
from daemon.documents.projects import ProjectLine
from daemon.web.answers import Emit
from daemon.web.auth import Principal
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, ExhaustedError, FailedError, FreecloudError, MissingError, OutcomeUnknown
from mesh.job import Job, Jobs
from mesh.rpc.failures import sole_error

STAGES = 2
"""A deploy's units of work: creating a release, and rolling it out."""

OWNER_JOBS_MAX = 256
"""A token may run as many deploys as it may have streams. No caller's deploys count against those of another."""

UNREAD_CHARACTERS_MAX = 4 << 20
"""A client that falls further behind misses the oldest lines, and never slows the deploy."""

EARLY_CANCELLATIONS_KEPT = 256


@dataclass(frozen=True, slots=True)
class Work[Line: DeployLine | ProjectLine]:
    """A deploy that has passed its checks, and has changed nothing yet."""

    name: str  # of the job, such as "deploy.git"
    subject: str  # for events and errors, such as "the deploy of web"
    run: Callable[[Emit[Line]], Awaitable[None]]  # its last line has the outcome
    can_cancel: bool = True
    failure_event: str = "deploy.failed"
    keeps_releases: bool = True  # after a cancellation


def show_progress(job: Job, line: DeployLine | ProjectLine) -> None:
    """Update a deploy's row in `freecloud jobs`."""
    job.text = line["text"]
    deploy = line.get("deploy", line)
    if line["outcome"] is not None:
        job.done = STAGES
    elif isinstance(deploy, dict) and deploy.get("release"):
        job.done = 1


class DeployJob[Line: DeployLine | ProjectLine]:
    """A deploy that has started. It runs to its end whether or not anything follows it."""

    def __init__(self, caller: Caller, work: Work[Line]) -> None:
        self.id = caller.job_id or secrets.token_hex(6)
        self.caller = caller
        self.work: Work[Line] = work
        self.status = Job(work.name, f"starting {work.subject}", STAGES, id=self.id if work.can_cancel else "")
        self._scope = trio.CancelScope()
        self._cancelled_how = ""
        self._unread: deque[tuple[Line, int]] = deque()
        self._unread_characters = 0
        self._has_reader = True
        self._changed = trio.Event()
        self._ended = trio.Event()
        self._last: Line | None = None
        self._error: FreecloudError | None = None

    async def follow(self, emit: Emit[Line]) -> None:
        """Pass on the job's lines from the first, and raise its error if it has one. Call this at most once."""
        try:
            while self._unread or not self._ended.is_set():
                if self._unread:
                    await emit(self._take_oldest())
                else:
                    self._changed = trio.Event()
                    await self._changed.wait()
        finally:
            self._has_reader = False
            self._unread.clear()
        if self._error is not None:
            raise self._error

    async def result(self) -> Line:
        """Wait for the job's end. Return its last line, which has the outcome, or raise its error."""
        await self._ended.wait()
        if self._error is not None:
            raise self._error
        assert self._last is not None
        return self._last

    def cancel(self, how: str) -> None:
        """Stop the work, unless it has its outcome or cannot be cancelled. The leader still rolls out its releases.

        Args:
            how: Completes the event's "was cancelled", as in "by the local owner".
        """
        if self.work.can_cancel and self.status.done < STAGES and not self._cancelled_how:
            self._cancelled_how = how
            self._scope.cancel()

    async def run(self, note: Callable[[str, str], None]) -> None:
        """Do the work, and add an event unless it succeeds. A bug is raised, for the task's supervisor to report."""
        subject = self.work.subject
        try:
            with self._scope:
                await trio.lowlevel.checkpoint()
                await self.work.run(self._publish)
        except (FreecloudError, BaseExceptionGroup) as failure:
            self._error = sole_error(failure)
            note(self.work.failure_event, f"{subject} failed: {self._error}")
            return
        if self._scope.cancelled_caught:
            what = f"{subject} was cancelled {self._cancelled_how}"
            goes_on = self.status.done and self.work.keeps_releases
            why = "a release that it had created continues to roll out" if goes_on else ""
            self._error = ConflictError(what, why=why, code="deploy.cancelled")
            note("deploy.cancelled", f"{what}; {why}" if why else what)
        elif self._last is None or self._last["outcome"] is None:
            raise AssertionError("the work ended without an outcome")
        elif self._last["outcome"] not in ("healthy", "stopped"):
            note(self.work.failure_event, f"{subject} failed: {self._last['text'].partition(': ')[2]}")

    def end(self, error: FreecloudError) -> None:
        """Wake those that wait for the job. They get `error` if the work has neither an outcome nor its own error."""
        if self._error is None and self.status.done < STAGES:
            self._error = error
        self._ended.set()
        self._changed.set()

    async def _publish(self, line: Line) -> None:
        await trio.lowlevel.checkpoint()
        if self.work.can_cancel and self.caller.check_allowed is not None:
            await self.caller.check_allowed()
        self._last = line
        show_progress(self.status, line)
        if self._has_reader:
            self._unread.append((line, size := len(str(line))))
            self._unread_characters += size
            while self._unread_characters > UNREAD_CHARACTERS_MAX and len(self._unread) > 1:
                self._take_oldest()
            self._changed.set()

    def _take_oldest(self) -> Line:
        line, size = self._unread.popleft()
        self._unread_characters -= size
        return line


class DeployJobs:
    """The deploys that run on this node. Each has its own task, so none waits for another job."""

    def __init__(self, core: NodeCore, listed: Jobs, records: JobRecords) -> None:
        self._core = core
        self._listed = listed
        self._records = records
        self._running: dict[str, DeployJob[Any]] = {}
        # A cancellation may arrive while its deploy is still being checked. Each has its caller's token and job id.
        self._early_cancellations: deque[tuple[str, str]] = deque(maxlen=EARLY_CANCELLATIONS_KEPT)

    def start[Line: DeployLine | ProjectLine](self, caller: Caller, work: Work[Line]) -> DeployJob[Line]:
        """Start a job.

        Raises:
            ExhaustedError: The caller runs too many deploys.
            ConflictError: The id that the caller has chosen is in use.
        """
        principal, job = caller.principal, DeployJob(caller, work)
        self._check_room(principal)
        if job.id in self._running:
            raise ConflictError(f"a job with the id {job.id} is already running")
        if (principal.token_id, job.id) in self._early_cancellations:
            self._early_cancellations.remove((principal.token_id, job.id))
            job.cancel(f"by {principal.name}")
        self._core.tasks.start("deploy", partial(self._run, job), restarts=False)
        self._running[job.id] = job
        self._listed.add(job.status)
        return job

    def cancel(self, principal: Principal, job_id: str) -> Job:
        """Cancel a job, without waiting for its end. A token for one app finds only the jobs that it has started."""
        job = self._running.get(job_id)
        if job is None or not job.status.id or (principal.apps and job.caller.principal != principal):
            if (key := (principal.token_id, job_id[:64])) not in self._early_cancellations:
                self._early_cancellations.append(key)
            hint = "`freecloud jobs` lists the ids, on the node that runs the deploy"
            raise MissingError(f"this node has no job {job_id[:64]!r} that can be cancelled", hint=hint)
        job.cancel(f"by {principal.name}")
        return job.status

    def _check_room(self, principal: Principal) -> None:
        limit = self._core.config.limits.streams_per_token if principal.token_id else OWNER_JOBS_MAX
        if sum(job.caller.principal.token_id == principal.token_id for job in self._running.values()) >= limit:
            why = f"limits.streams_per_token is {limit}" if principal.token_id else f"the limit is {limit}"
            hint = "wait for one to end, or cancel one that `freecloud jobs` lists"
            raise ExhaustedError(
                f"too many running deploys for {principal.name}", why=why, hint=hint, code="limit.deploys"
            )

    async def _run(self, job: DeployJob[Any]) -> None:
        subject = job.work.subject
        error: FreecloudError = OutcomeUnknown(f"{subject} was interrupted", why="its node is stopping")
        try:
            async with self._records.recorded(subject):
                await job.run(self._core.events.add)
        except Exception:
            error = FailedError(f"{subject} failed", why="this is a bug, and the node's log has the traceback")
            raise
        finally:
            del self._running[job.id]
            self._listed.remove(job.status)
            job.end(error)
