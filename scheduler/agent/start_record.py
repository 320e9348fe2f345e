"""Tracks an app replica's failed starts, decides whether its release is at fault, and writes its status text. No I/O.

A replica that has concluded that its release cannot start reports that stage until it is healthy, so that the leader
cannot miss it.
"""

from __future__ import annotations

from gossip.record import ReplicaHealth, ReplicaReport, ReplicaStage
from scheduler.agent.diagnosis import Cause
from scheduler.planning.model import FETCHING, FETCHING_IMAGE, PREPARING_STEPS, WAITING_FOR_FOLDER, WAITING_FOR_VOLUMES
from scheduler.planning.rollout import CANNOT_START

DETAIL_CHARACTERS_MAX = 120
CRASHES_MAX = 3

_STAGES = (
    *PREPARING_STEPS,
    "preparing",
    "start",
    "stopping",
    "reattached",
    "cannot connect to port",
    "the app listens but",
)

STUCK_S = 6.0
BUSY_CORES = 0.05
"""A run is stuck once it has shown the same mistake for `STUCK_S` while printing nothing and using less CPU than this.
An app that opens a metrics port early, or answers 404 while it loads, is busy meanwhile."""


class StartRecord:
    """Tracks an app replica's failures since it was last healthy, to decide whether its release cannot start at all.

    Args:
        fails_fast: Whether the manifest allows ending its rollout before the deadline.
        has_volumes: The app is down while this replica starts, so repeated crashes count whatever the deadline.
    """

    def __init__(self, *, fails_fast: bool, has_volumes: bool = False) -> None:
        self._fails_fast = fails_fast
        self._has_volumes = has_volumes
        self._crashes = 0
        self._previous = ""
        self._verdict = ""
        self._only_node_faults = True
        self.was_healthy = False

    def healthy(self) -> None:
        """Forget all failures."""
        self._crashes, self._previous, self._verdict = 0, "", ""
        self.was_healthy = True

    def failed(self, cause: Cause, *, at_start: bool) -> None:
        """Record a failed start, or the end of a run."""
        self._previous = cause.text
        self._only_node_faults &= cause.before_run and not cause.certain
        if not at_start:
            return
        self._crashes = self._crashes + 1 if cause.crash else 0
        is_crash_loop = self._crashes >= CRASHES_MAX
        if cause.certain or (is_crash_loop and cause.explained):
            self.condemn(cause.text, is_crash_loop=is_crash_loop)
        elif is_crash_loop:
            self.condemn(f"crashed {self._crashes} times in a row: {cause.text}", is_crash_loop=True)
        else:
            self._verdict = ""

    def condemn(self, text: str, *, is_crash_loop: bool = False) -> None:
        """Conclude that the release cannot start."""
        if self._fails_fast or (is_crash_loop and self._has_volumes):
            self._verdict = CANNOT_START + text

    def starting(self, stage: str) -> str:
        """Return the detail of a replica that is starting. A cure is never cut off to make room for the stage."""
        if stage.startswith(WAITING_FOR_FOLDER):  # the owner has to act, whatever went before
            return stage
        is_first_build = self._only_node_faults and stage in PREPARING_STEPS and stage not in (FETCHING, FETCHING_IMAGE)
        if self._verdict or not self._previous or is_first_build:  # a bare step holds the rollout's deadline
            return self._verdict or stage
        texts = (f"{stage}; previous run: {self._previous}", f"starting; previous run: {self._previous}")
        return next((text for text in texts if len(text) <= DETAIL_CHARACTERS_MAX), self._previous)

    def stage(self, health: ReplicaHealth, detail: str) -> ReplicaStage:
        """Return the stage of a replica that reports this health and detail."""
        if detail == WAITING_FOR_VOLUMES:
            return ReplicaStage.WAITING_FOR_VOLUMES
        if self._verdict and health in (ReplicaHealth.STARTING, ReplicaHealth.BACKING_OFF, ReplicaHealth.FAILED):
            return ReplicaStage.CANNOT_START
        return ReplicaStage.PREPARING if detail in PREPARING_STEPS else ReplicaStage.NONE

    def waiting(self, wait_s: float) -> str:
        """Return the detail of a replica that waits for its next start."""
        text, again = self._verdict or self._previous, f"; restarting in {wait_s:.0f} s"
        if len(text) <= DETAIL_CHARACTERS_MAX < len(text + again):
            return text
        return text[: DETAIL_CHARACTERS_MAX - len(again)] + again

    def given_up(self) -> str:
        """Return the detail of a replica that is not restarted again."""
        return f"{CANNOT_START if self._verdict else ''}gave up restarting: {self._previous}"


def problem_of(report: ReplicaReport) -> str:
    """Return the failure in a report without the replica's current stage; "" for a start that is going normally."""
    text = report.detail.removeprefix(CANNOT_START).partition("; restarting in ")[0]
    _, has_previous, previous = text.partition("; previous run: ")
    if has_previous:
        return previous
    is_stage = report.health is ReplicaHealth.STARTING and text.startswith(_STAGES)
    return "" if is_stage or report.health is ReplicaHealth.STOPPING else text


class IdleTimer:
    """Detects a stuck app start, by timing how long the app shows the same problem and does nothing."""

    def __init__(self) -> None:
        self._problem = ""
        self._since = self._cpu_s = 0.0
        self._output_ms = 0
        self.problem_since = 0.0

    def observe(self, now: float, problem: str, cpu_s: float, output_ms: int = 0) -> float:
        """Record the problem ("" for none), the run's CPU time and when it last printed. Return the idle time."""
        if problem != self._problem:
            self.problem_since = now
        is_busy = cpu_s - self._cpu_s > BUSY_CORES * max(now - self._since, STUCK_S)
        if not problem or problem != self._problem or is_busy or output_ms != self._output_ms:
            self._problem, self._since, self._cpu_s, self._output_ms = problem, now, cpu_s, output_ms
        return now - self._since
