"""Mistaken people, late plans, old daemons: each tale (tests/sim/tales/) gets the answers that it has to get.

Two clients tell one tale after another, step by step. A step of which nothing came is asked again, at another node; an
answer that is not the one wanted, because nobody knows or somebody was faster, ends the tale. Only answers that no race
explains are violations.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from consensus.ledger.ledger_entries import Entry
from consensus.ledger.ledger_state import LedgerState
from tests.sim.checkers.violation import Violation
from tests.sim.client import Clients
from tests.sim.guest import Guest
from tests.sim.history import Operation, Outcome
from tests.sim.identities import node_id
from tests.sim.tales import governing, joining, standing, using
from tests.sim.tales.telling import DONE, SOMEBODY, Scene, Step, Tale, guest_name
from tests.sim.workloads.workload import Workload
from tests.sim.world import World

TALES: Mapping[str, Tale] = {**joining.TALES, **standing.TALES, **governing.TALES, **using.TALES}
TALES_A_SEED = 7
LIMIT = "limit."
"""A ledger that is full says so to anybody; whether it is, checkers/laws.py looks."""


@dataclass(slots=True)
class Telling:
    """One tale on its way."""

    number: int
    title: str
    next: int = 0  # step
    guests: dict[str, Guest] = field(default_factory=dict)
    told: list[tuple[Operation, Step]] = field(default_factory=list)


class Tales(Workload):
    name = "tales"

    def __init__(self, world: World, clients: Clients) -> None:
        super().__init__(world, clients)
        self._titles = sorted(TALES)
        self._tellings: list[Telling] = []
        self._present: dict[str, Telling] = {}  # by client

    def begin(self, names: list[str]) -> None:
        """Two tellers: mistakes must not crowd out the work of others."""
        super().begin(names[:2])

    def pause(self, client: str) -> None:
        self.world.agenda.after(self.rng.uniform(0.0, self.world.options.think_s), self._turn, client)

    def act(self, client: str, done: Callable[[], None]) -> None:
        telling = self._present.get(client) or self._begin_tale(client)
        tale = TALES[telling.title]
        step = tale[telling.next]
        operation = self.clients.begin(client, "tale", telling.title, f"{telling.number}.{telling.next}")
        telling.told.append((operation, step))

        def answered() -> None:
            goes_on = step.answers[0] in told(operation)
            telling.next += goes_on
            if telling.next == len(tale) or not (goes_on or operation.outcome is Outcome.NOTHING):
                del self._present[client]
            done()

        self.world.agenda.after(step.after_s, self._ask, telling, operation, step, answered)

    def _begin_tale(self, client: str) -> Telling:
        number = len(self._tellings)
        # Seeds that follow each other tell all of them.
        title = self._titles[(self.world.options.seed * TALES_A_SEED + number) % len(self._titles)]
        telling = self._present[client] = Telling(number, title)
        self._tellings.append(telling)
        return telling

    def _ask(self, telling: Telling, operation: Operation, step: Step, answered: Callable[[], None]) -> None:
        host = self.clients.any_host(self.rng)
        name = host.name if step.who == SOMEBODY else guest_name(telling.number, step.who)
        me, now_ms, number = node_id(name), host.clock.wall_ms(), telling.number

        def entry(state: LedgerState) -> Entry | None:
            # A node that has just lost its disk knows no mesh, and its clients nothing to ask for.
            return None if state.mesh is None else step.entry(Scene(state, me, now_ms, number))

        if step.who == SOMEBODY:
            self.clients.propose(host, operation, entry, answered)
        else:
            guest = telling.guests.setdefault(step.who, Guest(self.world, name, self.world.random(f"guest:{name}")))
            self.clients.propose(host, operation, entry, answered, by=guest.propose)

    def check(self, final: LedgerState) -> None:
        for telling in self._tellings:
            check_tale(telling.told)


def told(operation: Operation) -> tuple[str, ...]:
    """An answer in the words of the tales."""
    return (DONE, operation.answer) if operation.outcome is Outcome.DONE else (operation.answer,)


def check_tale(tale: Iterable[tuple[Operation, Step]]) -> None:
    """Raise `Violation` for the first answer that the tale doesn't explain; what nobody knows explains all after it."""
    for operation, step in tale:
        if operation.outcome is Outcome.NOTHING:
            continue
        if operation.outcome not in (Outcome.DONE, Outcome.REFUSED):
            return
        if not set(told(operation)) & set(step.answers):
            if operation.answer.startswith(LIMIT):
                return
            wanted = " or ".join(step.answers)
            what = f"{operation.outcome.value} {operation.answer!r}"
            raise Violation("tales", f"{operation.key} ({operation.argument}): {what}, not {wanted!r}")
