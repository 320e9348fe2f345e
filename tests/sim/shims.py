"""What a machine's shims run: apps that outlive the daemon and end without it.

The simulated counterpart of `scheduler/runtimes/shim_run.py`, whose rules of the lease it keeps to the letter. How an
app behaves stands in its environment, so that a release says it: START_S, BROKEN, CRASH_S, SICK_S.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from math import inf

from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.runtime import EXCLUSIVE_LIMIT_S, RENEWAL_LIMIT_S
from tests.sim.checkers.exclusive import Exclusive
from tests.sim.checkers.violation import Violation
from tests.sim.host import Host
from tests.sim.world import World

ASLEEP_S = 0.25
"""How often a shim of a sleeping host is looked after, in true time: it acts soon after the host has woken."""

END_S = 0.3
"""Mean time that an app takes to end when it is asked to."""


class Run:
    """One run of one replica under its shim.

    Args:
        entitled: Boot-time at which the replica was last known to belong here.
        exclusive: The checker that is told whenever an exclusive app runs.
    """

    def __init__(
        self, world: World, host: Host, plan: ReplicaPlan, entitled: float, exclusive: Exclusive, rng: random.Random
    ) -> None:
        self.plan = plan
        self.host = host
        self.told: Callable[[], None] = lambda: None  # the daemon's ear: called when the run has ended
        self._world, self._exclusive, self._rng = world, exclusive, rng
        self._limit_s = EXCLUSIVE_LIMIT_S if plan.exclusive else RENEWAL_LIMIT_S
        self._entitled = entitled
        self._is_ending = False
        self._naps = host.clock.naps
        environment = dict(plan.environment)
        starts_s = rng.expovariate(1.0 / float(environment.get("START_S", "0.2")))
        self._serves_at = inf if "BROKEN" in environment else host.clock.boottime() + starts_s
        self._sick_at = inf  # from then on it runs and answers nobody
        if "SICK_S" in environment:
            self._sick_at = host.clock.boottime() + rng.expovariate(1.0 / float(environment["SICK_S"]))
        if plan.replica_id in host.runs:
            raise Violation("two-lives", f"{plan.replica_id} is started on {host.name} beside an earlier life")
        host.runs[plan.replica_id] = self
        self._look()
        if "CRASH_S" in environment:
            world.agenda.after(rng.expovariate(1.0 / float(environment["CRASH_S"])), self._crash)

    @property
    def is_alive(self) -> bool:
        """Whether there is a process; one of a sleeping host counts."""
        return self.host.runs.get(self.plan.replica_id) is self

    @property
    def is_awake(self) -> bool:
        """Whether it runs, and its shim has looked since the host slept last."""
        return self.is_alive and not self.host.clock.is_asleep and self._naps == self.host.clock.naps

    @property
    def serves(self) -> bool:
        """Whether a request would be answered."""
        return self.is_alive and not self._is_ending and self._serves_at <= self.host.clock.boottime() < self._sick_at

    def renew(self, entitled: float) -> None:
        """The daemon says that this belongs here; too late, it revives nothing."""
        self._check_lease()
        if not self._is_ending:
            self._entitled = max(self._entitled, min(entitled, self.host.clock.boottime()))

    def stop(self, grace_s: float) -> None:
        """Ask the app to end; it is killed after this time."""
        if self.is_alive and not self._is_ending:
            self._is_ending = True
            self._world.agenda.after(min(grace_s, self._rng.expovariate(1.0 / END_S)), self._end)

    def _look(self) -> None:
        """The shim's loop: never asleep for longer than an eighth of the limit."""
        clock = self.host.clock
        if not self.is_alive or self._is_ending:
            return
        if clock.is_asleep:
            self._world.agenda.after(ASLEEP_S, self._look)
            return
        self._naps = clock.naps
        self._check_lease()
        if self._is_ending or not self.is_alive:
            return
        if self.plan.exclusive:
            self._exclusive.runs(self)
        left_s = self._entitled + self._limit_s - clock.boottime()
        self._world.agenda.at(clock.true_time_of(clock.monotonic() + min(self._limit_s / 8, left_s) + 1e-6), self._look)

    def _check_lease(self) -> None:
        if self.is_alive and self.host.clock.boottime() >= self._entitled + self._limit_s:
            self._world.note(self.host.name, "shim", f"{self.plan.replica_id}: no daemon for {self._limit_s:g} s")
            if self.plan.exclusive:
                self._end()
            else:
                self.stop(10.0)

    def _crash(self) -> None:
        if self.is_alive and not self._world.calm_core:
            self._world.note(self.host.name, "shim", f"{self.plan.replica_id} crashed")
            self._end()

    def _end(self) -> None:
        if self.is_alive:
            del self.host.runs[self.plan.replica_id]
            self.told()
