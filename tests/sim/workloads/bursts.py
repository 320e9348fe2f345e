"""Many requests at one instant, and now and then one that is too large: limits refuse, and what they refuse is nowhere.

Each key is written once and read once, so that the checkers of registers have their say at no cost.
"""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger_state import LedgerState
from tests.sim.checkers.violation import Violation
from tests.sim.client import Clients
from tests.sim.history import Operation, Outcome
from tests.sim.workloads.registers import value_of, write
from tests.sim.workloads.workload import Workload
from tests.sim.world import World

PAUSES = 12
REQUESTS_MAX = 24
TOO_LARGE = "x" * 20_000
TOO_LARGE_SHARE = 0.2


class Bursts(Workload):
    name = "bursts"

    def __init__(self, world: World, clients: Clients) -> None:
        super().__init__(world, clients)
        self._keys = 0
        self._too_large: list[Operation] = []

    def begin(self, names: list[str]) -> None:
        """One impatient program."""
        super().begin(names[:1])

    def pause(self, client: str) -> None:
        self.world.agenda.after(self.rng.expovariate(1.0 / (PAUSES * self.world.options.think_s)), self._turn, client)

    def act(self, client: str, done: Callable[[], None]) -> None:
        host = self.clients.any_host(self.rng)
        if self.rng.random() < TOO_LARGE_SHARE:
            operation = self.clients.begin(client, "large", "large")
            self._too_large.append(operation)
            self.clients.propose(host, operation, lambda state: write(state, "large", TOO_LARGE), done)
            return
        waiting = self.rng.randint(4, REQUESTS_MAX)

        def answered() -> None:
            nonlocal waiting
            waiting -= 1
            if not waiting:
                done()

        for _ in range(waiting):
            if self._keys and self.rng.random() < 0.4:
                key = f"b{self.rng.randint(1, self._keys)}"
                self.clients.read(host, self.clients.begin(client, "read", key), _look(key), answered)
                continue
            self._keys += 1
            key = f"b{self._keys}"
            operation = self.clients.begin(client, "write", key, "1")
            self.clients.propose(host, operation, lambda state, key=key: write(state, key, "1"), answered)

    def check(self, final: LedgerState) -> None:
        if any(operation.outcome is Outcome.DONE for operation in self._too_large) or "large" in final.secrets:
            raise Violation("committed", "an entry that is too large was agreed on")


def _look(key: str) -> Callable[[LedgerState], str]:
    return lambda state: value_of(state, key)
