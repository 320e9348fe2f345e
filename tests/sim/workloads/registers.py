"""App secrets and members' addresses as registers: written through the log, read through a read barrier, linearizable.

A secret is removed for a fresh one after a while, sooner after unknown writes, which keeps the search of `wgl` short.
"""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger_entries import Entry, PutSecret, RemoveSecret
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import SecretRecord
from tests.sim.checkers.witness import ABSENT
from tests.sim.history import Outcome
from tests.sim.identities import node_id
from tests.sim.tales.telling import change
from tests.sim.workloads.workload import Workload

KEYS = 3
ADDRESS = "address of "
"""Before a node's name. Here nobody goes by what the ledger says of it."""

OPERATIONS_A_KEY = 30
LAST_READS = 6
"""Of a secret that is removed, before it is forgotten."""


class Registers(Workload):
    name = "registers"

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)  # type: ignore[arg-type]
        self._keys = [f"r{number}" for number in range(KEYS)]
        self._used = dict.fromkeys(self._keys, 0)
        self._removed: set[str] = set()
        self._values = 0

    def act(self, client: str, done: Callable[[], None]) -> None:
        host = self.clients.any_host(self.rng)
        key = self.rng.choice((*self._keys, ADDRESS + host.name))
        self._used[key] = self._used.get(key, 0) + 1
        is_old = key in self._keys and self._used[key] > OPERATIONS_A_KEY
        if is_old and key not in self._removed:
            self._removed.add(key)
            operation = self.clients.begin(client, "write", key, ABSENT)
            self.clients.propose(host, operation, lambda state: RemoveSecret(key), done)
            return
        if is_old and self._used[key] > OPERATIONS_A_KEY + LAST_READS:
            self._keys[self._keys.index(key)] = f"r{len(self._used)}"
        if is_old or self.rng.random() < 0.5:
            operation = self.clients.begin(client, "read", key)
            self.clients.read(host, operation, lambda state: value_of(state, key), done)
            return
        self._values += 1
        value = f"v{self._values}"
        operation = self.clients.begin(client, "write", key, value)

        def written() -> None:
            if operation.outcome is Outcome.UNKNOWN:
                self._used[key] += OPERATIONS_A_KEY // 6
            done()

        self.clients.propose(host, operation, lambda state: write(state, key, value), written)


def write(state: LedgerState, key: str, value: str) -> Entry | None:
    """The entry that writes the register: a secret, or a node's address."""
    if key.startswith(ADDRESS):
        return change(node_id(key.removeprefix(ADDRESS)), addresses=(value,))
    data_key = state.newest_key("data")
    if data_key is None:
        return None
    return PutSecret(SecretRecord(key, data_key.generation, value.encode(), 0))


def value_of(state: LedgerState, key: str) -> str:
    """What the register holds in this state."""
    if key.startswith(ADDRESS):
        member = state.members.get(node_id(key.removeprefix(ADDRESS)))
        return "" if member is None else "".join(member.addresses)
    secret = state.secrets.get(key)
    return "" if secret is None else secret.ciphertext.decode()
