"""The one-off runs of a simulated node: a double of `scheduler/agent/one_off.py` that takes the same steps.

The ledger part, the planner and the decisions in `local_plan` are the product's. A command is a line such as
"8.5 ok": how long it takes, and whether it succeeds.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial

from consensus.ledger.features.runs import ClaimRun, EndRun, RunChange, RunRecord, RunState, for_runs
from consensus.ledger.ledger_state import LedgerState
from mesh.names import NodeId
from scheduler.agent.local_plan import may_renew, runs_on, stop_reason
from scheduler.agent.one_off import LEDGER_S, LOST, RETRY_S
from scheduler.manifest.manifest import decode_manifest
from scheduler.runtimes.runtime import RENEW_EVERY_S, RENEWAL_LIMIT_S
from scheduler.runtimes.shim_wire import UNATTENDED_GRACE_S
from tests.sim.checkers.commands import Commands
from tests.sim.client import Answer, Propose
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.world import World

PREPARE_S = 1.0


class Command:
    """A command under its supervisor, with its record on disk. It outlives the daemon, but not a power cut."""

    def __init__(self, host: Host, record: RunRecord, line: str, entitled: float) -> None:
        self.host, self.record = host, record
        seconds, result = line.split()
        self._ends_at = host.clock.boottime() + float(seconds)
        self._succeeds = result == "ok"
        self._entitled = entitled
        host.commands[record.run_id] = self

    @property
    def _killed_at(self) -> float:
        return self._entitled + RENEWAL_LIMIT_S + UNATTENDED_GRACE_S

    @property
    def is_alive(self) -> bool:
        has_power = self.host.commands.get(self.record.run_id) is self
        return has_power and self.host.clock.boottime() < min(self._ends_at, self._killed_at)

    @property
    def has_succeeded(self) -> bool:
        return self._succeeds and self._ends_at <= min(self.host.clock.boottime(), self._killed_at)

    def renew(self, entitled: float) -> None:
        if self.host.clock.boottime() < self._entitled + RENEWAL_LIMIT_S:
            self._entitled = max(self._entitled, entitled)

    def stop(self) -> None:
        if self.is_alive:
            self._ends_at, self._succeeds = self.host.clock.boottime(), False


class OneOffs:
    """The runs of one life of a daemon.

    Args:
        read: A read barrier: (deadline on the monotonic clock, done).
    """

    def __init__(
        self,
        world: World,
        host: Host,
        me: NodeId,
        state: Callable[[], LedgerState],
        checker: Commands,
        propose: Propose,
        read: Callable[[float, Callable[[Answer], None]], None],
        rng: random.Random,
    ) -> None:
        self._world, self._host, self._me, self._state = world, host, me, state
        self._checker, self._propose, self._read, self._rng = checker, propose, read, rng
        self._watched = dict(host.commands)
        self._begun = set(self._watched)
        self._renew_at = 0.0

    def look(self) -> None:
        state = self._state()
        for record in runs_on(self._me, state):
            if record.run_id not in self._begun:
                self._begun.add(record.run_id)
                self._catch_up(partial(self._prepare, record))
        for run_id, command in list(self._watched.items()):
            if stop_reason(state, command.record):
                command.stop()
            if not command.is_alive:
                del self._watched[run_id]
                self._report(command.record, RunState.SUCCEEDED if command.has_succeeded else RunState.FAILED)
        if self._watched and self._host.clock.monotonic() >= self._renew_at:
            self._renew_at = self._host.clock.monotonic() + RENEW_EVERY_S
            self._catch_up(self._renew)

    def _prepare(self, record: RunRecord, caught_up_at: float) -> None:
        state = self._state()
        latest, release = state.runs.find(record.app, record.number), state.releases.get((record.app, record.release))
        if latest is None or latest.state is not RunState.PENDING or latest.orphaned or release is None:
            self._report(record, RunState.FAILED, LOST)
            return
        manifest = decode_manifest(release.manifest)
        line = next(job.command for job in manifest.cron) if record.job else manifest.release_command

        def claimed(accepted: bool, asked_at: float) -> None:
            if not accepted:
                self._report(record, RunState.SKIPPED)
                return
            self._world.note(self._host.name, "command", record.run_id)
            self._watched[record.run_id] = command = Command(self._host, record, line, asked_at)
            self._checker.started(command, release.bundle)

        claim = ClaimRun(record.app, record.number, f"{self._rng.getrandbits(64):x}")
        self._world.later(self._host, self._rng.expovariate(1 / PREPARE_S), lambda: self._commit(claim, claimed))

    def _renew(self, asked_at: float) -> None:
        for command in self._watched.values():
            if may_renew(self._state(), command.record):
                command.renew(asked_at)

    def _report(self, record: RunRecord, state: RunState, detail: str = "") -> None:
        def reported(accepted: bool, asked_at: float) -> None:
            self._host.commands.pop(record.run_id, None)

        self._commit(EndRun(record.app, record.number, None, state, detail), reported)

    def _catch_up(self, done: Callable[[float], None]) -> None:
        asked_at = self._host.clock.boottime()

        def answered(answer: Answer) -> None:
            if answer.outcome is Outcome.DONE:
                done(asked_at)
            else:
                self._world.later(self._host, RETRY_S, lambda: self._catch_up(done))

        self._read(self._host.clock.monotonic() + LEDGER_S, answered)

    def _commit(self, change: RunChange, done: Callable[[bool, float], None]) -> None:
        asked_at = self._host.clock.boottime()

        def answered(answer: Answer) -> None:
            if answer.outcome is Outcome.DONE or (answer.outcome is Outcome.REFUSED and answer.text == "conflict"):
                done(answer.outcome is Outcome.DONE, asked_at)
            else:
                self._world.later(self._host, RETRY_S, lambda: self._commit(change, done))

        self._propose(for_runs(change), LEDGER_S, answered)
