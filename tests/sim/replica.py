"""One replica on a simulated node: what `scheduler/agent/replica.py` does with trio, done with the agenda.

Back-off, health gate and lease are the product's; fetching, installing and ending are times.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Protocol

from gossip.record import ReplicaHealth, ReplicaReport, ReplicaStage
from scheduler.agent.backoff import Backoff
from scheduler.agent.health_gate import HealthGate
from scheduler.agent.replica import LEAVE_S, PREDECESSOR_POLL_S
from scheduler.manifest.manifest import EXCLUSIVE_GRACE_S, STOP_GRACE_S
from scheduler.runtimes.messages import ReplicaPlan
from tests.sim.host import Host
from tests.sim.shims import Run
from tests.sim.world import World

FETCH_S = 0.2
"""Mean time until a source is fetched and unpacked."""


class Around(Protocol):
    """What a node gives to its replicas."""

    def entitled(self) -> float:
        """Boot-time at which the leader was last heard."""

    def confirm(self, plan: ReplicaPlan, done: Callable[[float | None], None]) -> None:
        """Ask the leader whether this is still so; `done` gets the boot-time of the question, or None."""

    def has_predecessor(self, plan: ReplicaPlan) -> bool:
        """Return whether a replica that must end first may still run."""

    def start(self, plan: ReplicaPlan, entitled: float) -> Run:
        """Start a run."""

    def gone(self, replica: Replica) -> None:
        """The replica's life on this node is over."""


class Replica:
    """From its assignment to its end.

    Args:
        run: What an earlier daemon started and still lives.
    """

    def __init__(
        self, world: World, host: Host, around: Around, plan: ReplicaPlan, run: Run | None, rng: random.Random
    ) -> None:
        self.plan = plan
        self.retiring = False
        self._awaits_room = False
        self.run: Run | None = None
        self._world, self._host, self._around, self._rng = world, host, around, rng
        self._life = host.lives
        self._backoff = Backoff(plan.restart, restarts=0, rng=rng)
        self._health, self._detail = ReplicaHealth.STARTING, "preparing"
        self._healthy_since: float | None = None
        if run is not None:
            self._attend(run)
        else:
            self._later(rng.expovariate(1.0 / FETCH_S), self._start)

    @property
    def report(self) -> ReplicaReport:
        port = 0 if self.run is None else 20_000
        plan = self.plan
        return ReplicaReport(
            plan.replica_id,
            plan.app,
            plan.release,
            plan.assignment_index,
            self._health,
            port,
            self._backoff.restarts,
            self._detail,
            awaits_room=self._awaits_room,
            stage=ReplicaStage.PREPARING if self._awaits_room else ReplicaStage.NONE,
        )

    def renew(self) -> None:
        """Show the shim that the daemon lives."""
        if self.run is not None:
            self.run.renew(self._around.entitled() if self.plan.exclusive else self._host.clock.boottime())

    def retire(self, reason: str) -> None:
        """End it for good: gracefully, and so that everybody hears of it first."""
        serving = self._health is ReplicaHealth.HEALTHY
        self._tell(ReplicaHealth.STOPPING, reason)
        self.retiring = True
        if self.run is None:
            self._around.gone(self)
        elif serving and not self.plan.exclusive:
            self._later(LEAVE_S, self._stop)
        else:
            self._stop()

    def _later(self, delay: float, action: Callable[[], None]) -> None:
        self._world.later(self._host, delay, action)

    def _now(self) -> float:
        return self._host.clock.monotonic()

    def _start(self) -> None:
        if self.retiring:
            return
        self._awaits_room = self._around.has_predecessor(self.plan)
        if self._awaits_room:
            self._later(PREDECESSOR_POLL_S, self._start)
        elif self.plan.exclusive:
            self._around.confirm(self.plan, self._confirmed)
        else:
            self._attend(self._around.start(self.plan, self._host.clock.boottime()))

    def _confirmed(self, asked_at: float | None) -> None:
        if self.retiring:
            return
        if asked_at is None:
            self._wait_before_restart("nobody could say whether it still belongs here")
        else:
            self._attend(self._around.start(self.plan, asked_at))

    def _attend(self, run: Run) -> None:
        self.run = run
        run.told = self._ended
        self._tell(ReplicaHealth.STARTING, "started")
        gate = HealthGate(self.plan.health, self._now())
        self._later(gate.next_probe() - self._now(), lambda: self._probe(run, gate))

    def _probe(self, run: Run, gate: HealthGate) -> None:
        if self.run is not run or self.retiring:
            return
        now = self._now()
        if gate.record(now, None if run.serves else "no answer"):
            if self._healthy_since is None:
                self._healthy_since = now
            self._tell(gate.health, gate.reason)
        hopeless = gate.hopeless(now)
        if hopeless is not None:
            self._tell(ReplicaHealth.UNHEALTHY, f"restarting: {hopeless}")
            run.stop(STOP_GRACE_S)
        else:
            self._later(gate.next_probe() - now, lambda: self._probe(run, gate))

    def _stop(self) -> None:
        if self.run is not None:
            self.run.stop(EXCLUSIVE_GRACE_S if self.plan.exclusive else STOP_GRACE_S)

    def _ended(self) -> None:
        """Told by the shim, to whichever life of the daemon there is then: only this one has ears for it."""
        if self._host.lives == self._life:
            self._later(0.0, self._has_ended)

    def _has_ended(self) -> None:
        self.run = None
        if self.retiring:
            self._around.gone(self)
        else:
            self._wait_before_restart("it ended")

    def _wait_before_restart(self, why: str) -> None:
        healthy_s = 0.0 if self._healthy_since is None else self._now() - self._healthy_since
        self._healthy_since = None
        wait_s = self._backoff.failed(healthy_s)
        if wait_s is None:
            self._tell(ReplicaHealth.FAILED, f"given up: {why}")
        else:
            self._tell(ReplicaHealth.BACKING_OFF, why)
            self._later(wait_s, self._start)

    def _tell(self, health: ReplicaHealth, detail: str) -> None:
        if not self.retiring:
            self._health, self._detail = health, detail
