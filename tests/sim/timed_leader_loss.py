"""Deposes the leader exactly when a SQL transaction reaches a chosen step.

Most steps take no time, so faults that follow the clock rarely fall between two of them. Each attempt chooses another
step, and counts once a node leads in a later term.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import cycle

from consensus.ledger.ledger_entries import LEDGER, ForPart, Proposal
from query.store.entries import PART
from tests.sim.disk import ProcessDied
from tests.sim.faults.chance import outage
from tests.sim.host import Host
from tests.sim.node import Node
from tests.sim.steps import Step
from tests.sim.world import World

LOOK_S = 0.1
PEACE_S = 0.3
"""Mean time that a new leader is left alone."""

ELSEWHERE = frozenset({Step.COMPUTED, Step.STAGED, Step.REPLICATED})
"""Steps that the leader does not take itself."""


class Ambush:
    """Of one run."""

    def __init__(self, world: World) -> None:
        self.lost: Counter[str] = Counter()
        """How often leadership was lost, by step."""
        self._world = world
        self._rng = world.random("ambush")
        self._steps = cycle(self._rng.sample(list(Step), len(Step)))
        self._awaited: Step | None = None
        self._is_over = False

    def begin(self) -> None:
        """Lie in wait for the first step."""
        self._world.reached = self._reached
        self._rest()

    def stop(self) -> None:
        """No further one; what has begun ends in its own time."""
        self._is_over = True

    def _rest(self) -> None:
        self._world.agenda.after(self._rng.expovariate(1.0 / PEACE_S), self._await_next)

    def _await_next(self) -> None:
        self._awaited = next(self._steps)

    def _reached(self, host: Host, step: Step, proposals: Iterable[bytes] | None = None) -> None:
        if step is not self._awaited or self._is_over:
            return
        term, leader = self._leader()
        if leader is None or leader.frozen or (host is not leader and step not in ELSEWHERE):
            return
        if proposals is not None and not any(map(_is_of_sql, proposals)):
            return
        self._awaited = None
        way = self._rng.choice((self._kill, self._cut_power, self._cut_off, self._pause, self._hand_over))
        self._world.note("!", "ambush", f"{leader.name} {step.value}: {way.__name__.strip('_')}", term=term)
        self._world.agenda.after(LOOK_S, self._look, step, term, self._world.agenda.now + 2 * self._election_s)
        way(leader, host is leader)

    @property
    def _election_s(self) -> float:
        return 1.5 * self._world.options.constants.election_s_max

    def _leader(self) -> tuple[int, Host | None]:
        """Of the latest term that has one."""
        leading = {
            node.agreeing.group.status().term: host
            for host in self._world.alive()
            if isinstance(node := host.process, Node) and node.leads()
        }
        term = max(leading, default=0)
        return term, leading.get(term)

    def _look(self, step: Step, term: int, until: float) -> None:
        present, leader = self._leader()
        if present > term:
            self.lost[step.value] += 1
        elif leader is None or self._world.agenda.now < until:
            self._world.agenda.after(LOOK_S, self._look, step, term, until)
            return
        self._rest()

    def _kill(self, leader: Host, is_at_work: bool) -> None:
        if is_at_work:
            raise ProcessDied
        self._world.kill(leader, "killed")
        self._world.start_later(leader, outage(self._world, self._rng))

    def _cut_power(self, leader: Host, is_at_work: bool) -> None:
        self._world.agenda.after(0.0, self._world.power_off, leader, "power lost")
        self._kill(leader, is_at_work)

    def _cut_off(self, leader: Host, is_at_work: bool) -> None:
        network = self._world.network
        for other in self._world.hosts:
            for path in ((leader.name, other), (other, leader.name)) if other != leader.name else ():
                network.cut(*path)
                self._world.agenda.after(self._election_s, network.mend, *path)

    def _pause(self, leader: Host, is_at_work: bool) -> None:
        life = leader.lives
        self._world.freeze(leader)
        self._world.agenda.after(self._election_s, lambda: self._world.thaw(leader) if leader.lives == life else None)

    def _hand_over(self, leader: Host, is_at_work: bool) -> None:
        node = leader.process
        assert isinstance(node, Node)

        def hand_over() -> None:
            node.agreeing.hand_over()

        self._world.later(leader, 0.0, hand_over)


def _is_of_sql(proposal: bytes) -> bool:
    entry = LEDGER.decode(proposal, Proposal).entry
    return isinstance(entry, ForPart) and entry.part == PART
