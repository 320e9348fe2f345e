"""The scheduler's half of a simulated node: the leader's reconciler, and the runner of what is assigned here.

What `scheduler/leader.py` and `scheduler/agent/runner.py` do with trio is done here act for act, within half a second
of what would wake them; what is decided, the product's own machines decide.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping

from consensus.ledger.ledger_entries import Assign, Entry, Unassign
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Assignment
from daemon.base.changes import ChangeSignal
from gossip.record import ReplicaReport
from mesh.errors import FreecloudError
from mesh.machine import TIMER_GRID_S
from scheduler.agent.lease import ExclusiveLease
from scheduler.agent.local_plan import Running, assigned_to, belongs, decide
from scheduler.agent.replica_plan import is_exclusive, plan_of
from scheduler.agent.runner import BARRIER_S_MAX
from scheduler.leader import AGAIN_S, CHECK_S_MAX, PROPOSE_S
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.planning.cluster_view import look
from scheduler.planning.dry_run import Forecast, forecast_deploy
from scheduler.planning.handover import live_reports, must_wait
from scheduler.planning.planner import TermPlanner
from scheduler.runtimes.messages import ReplicaPlan
from tests.sim.checkers.instances import Instances
from tests.sim.checkers.patience import check_patience
from tests.sim.client import Answer
from tests.sim.gossiping import Gossiping
from tests.sim.history import Outcome
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.node_consensus import Agreeing
from tests.sim.one_offs import OneOffs
from tests.sim.replica import Replica
from tests.sim.shims import Run
from tests.sim.waking import Waking
from tests.sim.world import World


class Scheduling:
    """One life's scheduler.

    Args:
        propose: Have an entry agreed on.
        read: A read barrier: (deadline in s, done).
        change_signal: Notified whenever what this node knows has changed.
    """

    def __init__(
        self,
        world: World,
        host: Host,
        agreeing: Agreeing,
        gossip: Gossiping,
        instances: Instances,
        propose: Callable[[Entry, float, Callable[[Answer], None]], None],
        read: Callable[[float, Callable[[Answer], None]], None],
        change_signal: ChangeSignal,
    ) -> None:
        self._world, self._host, self._agreeing, self._gossip = world, host, agreeing, gossip
        self._instances, self._propose, self._read = instances, propose, read
        self._me = node_id(host.name)
        self._rng = random.Random(f"{world.options.seed}:apps:{agreeing.life}")
        self._reign = TermPlanner()
        self._waking = Waking(change_signal)
        self._busy = False
        self._entitlement = ExclusiveLease()
        self._tick_at = 0.0
        self._replicas: dict[str, Replica] = {}
        self._refused: dict[str, int] = {}
        self._adopted = False
        self._asking = False
        self._one_offs = OneOffs(
            world, host, self._me, lambda: self._state, instances.commands, propose, read, self._rng
        )

    @property
    def _state(self) -> LedgerState:
        return self._agreeing.state

    def look(self) -> None:
        """Adopt, renew, compare; and plan for all, if this node leads."""
        now = self._host.clock.monotonic()
        if not self._adopted:
            self._adopted = True
            for run in list(self._host.runs.values()):
                self._begin(run.plan, run)
        if now >= self._tick_at:
            self._tick_at = now + TIMER_GRID_S
            age_s = self._agreeing.group.age(now)
            self._entitlement.tick(monotonic=now, boottime=self._host.clock.boottime(), ledger_age_s=age_s)
            for replica in self._replicas.values():
                replica.renew()
            self._ask_for_exclusive()
        self._compare()
        self._one_offs.look()
        self._lead(now)

    def reports(self) -> tuple[ReplicaReport, ...]:
        """What runs here and how it is, for this node's gossip record."""
        return tuple(replica.report for _, replica in sorted(self._replicas.items()))

    def forecast(self, manifest: Manifest) -> Forecast:
        """What `deploy --plan` shows at this node."""
        return forecast_deploy(look(self._host.clock.monotonic(), self._state, self._gossip.swim.view()), manifest)

    # --- what runs here ---------------------------------------------------------------------------------------

    def _compare(self) -> None:
        state = self._state
        running = {
            replica_id: Running(replica_id, replica.plan.assignment_index, replica.retiring)
            for replica_id, replica in self._replicas.items()
        }
        plan = decide(self._assigned(), running, state.applied)
        for replica_id in plan.stop:
            self._replicas[replica_id].retire("no longer assigned to this node")
        for assignment in plan.start:
            if self._refused.get(assignment.replica_id) == assignment.index:
                continue
            release = state.releases.get((assignment.app, assignment.release))
            try:
                if release is not None:
                    if decode_manifest(release.manifest).release_command:
                        self._instances.commands.check_released(release.app, release.bundle)
                    self._begin(plan_of(assignment, release), None)
            except FreecloudError:
                self._refused[assignment.replica_id] = assignment.index

    def _assigned(self) -> Mapping[str, Assignment]:
        state = self._state
        return assigned_to(self._me, state.assignments.values(), state.outs, state.log_resets, self._is_exclusive)

    def _is_exclusive(self, assignment: Assignment) -> bool:
        replica = self._replicas.get(assignment.replica_id)
        if replica is not None:
            return replica.plan.exclusive
        return is_exclusive(self._state.releases.get((assignment.app, assignment.release)))

    def _begin(self, plan: ReplicaPlan, run: Run | None) -> None:
        self._replicas[plan.replica_id] = Replica(self._world, self._host, self, plan, run, self._rng)

    def entitled(self) -> float:
        return self._entitlement.since()

    def confirm(self, plan: ReplicaPlan, done: Callable[[float | None], None]) -> None:
        def answered(asked_at: float | None) -> None:
            is_mine = belongs(self._assigned(), plan.replica_id, plan.assignment_index)
            done(asked_at if is_mine else None)

        self._ask_leader(answered)

    def _ask_leader(self, done: Callable[[float | None], None]) -> None:
        asked_at = self._host.clock.boottime()

        def answered(answer: Answer) -> None:
            if answer.outcome is Outcome.DONE:
                self._entitlement.confirm(asked_at)
            done(asked_at if answer.outcome is Outcome.DONE else None)

        self._read(self._host.clock.monotonic() + BARRIER_S_MAX, answered)

    def _ask_for_exclusive(self) -> None:
        """Keep the leader's word fresh while something exclusive runs here."""
        runs_exclusive = any(replica.plan.exclusive for replica in self._replicas.values())
        if runs_exclusive and not self._asking and self._entitlement.should_ask(self._host.clock.boottime()):
            self._asking = True
            self._ask_leader(self._asked)

    def _asked(self, asked_at: float | None) -> None:
        self._asking = False

    def has_predecessor(self, plan: ReplicaPlan) -> bool:
        if not plan.replaces:
            return False
        assignment = self._state.assignments.get(plan.replica_id)
        reports = [*self.reports(), *live_reports(self._gossip.swim.view().values())]
        return assignment is None or must_wait(self._state, assignment, reports)

    def start(self, plan: ReplicaPlan, entitled: float) -> Run:
        self._world.note(self._host.name, "run", plan.replica_id, index=plan.assignment_index)
        self._instances.started(plan, self._agreeing.epoch())
        return Run(self._world, self._host, plan, entitled, self._instances.exclusive, self._rng)

    def gone(self, replica: Replica) -> None:
        del self._replicas[replica.plan.replica_id]

    # --- what the leader does ---------------------------------------------------------------------------------

    def _lead(self, now: float) -> None:
        if not self._agreeing.group.is_leader:
            self._reign.end()
            return
        if self._busy or not self._waking.is_due(now):
            return
        observations = self._gossip.swim.view()
        term = self._agreeing.group.status().term
        plan = self._reign.plan(now, term, self._state, observations, self._host.clock.wall_ms())
        self._waking.wait(now + min(plan.next_check_s, CHECK_S_MAX))
        for entry in plan.entries:
            check_patience(now, self._state, observations, entry)
        if plan.entries:
            self._busy = True
            self._execute(list(plan.entries))

    def _execute(self, entries: list[Entry]) -> None:
        """One after another; whatever is refused was planned from a view that is past."""
        if not entries:
            self._busy = False
            return
        entry = entries.pop(0)
        self._world.note(self._host.name, "plan", _told(entry))

        def answered(answer: Answer) -> None:
            if answer.outcome is not Outcome.DONE:
                self._waking.wait(self._host.clock.monotonic() + AGAIN_S)
            self._execute(entries if answer.outcome is Outcome.DONE else [])

        self._propose(entry, PROPOSE_S, answered)


def _told(entry: Entry) -> str:
    match entry:
        case Assign(app=app, release=release, node=node):
            return f"{app} {release} to {node[:6]}"
        case Unassign(replica_id=replica_id, reason=reason):
            return f"stop {replica_id}: {reason}"
    return type(entry).__name__
