"""Sharded tables on real nodes: their state in a node's store, a bank on them, and kills during moves."""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from typing import LiteralString

import psycopg

from consensus.fsm.encrypted_sqlite import connect_to_read
from consensus.fsm.state_files import file_name, newest
from consensus.ledger.boot import _load
from consensus.log.disk import RealDisk
from daemon.config.home import Home
from mesh.errors import FreecloudError
from mesh.security.identity import load_identity
from query.shards import snapshot
from query.shards.shard_map import ShardMap
from query.store.entries import PART
from tests.e2e.background_worker import AtWork
from tests.e2e.bank_clients import EACH, NOTHING_HAPPENED, Teller, connect, open_accounts, wrong
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.leftovers import node_id
from tests.e2e.sql_kills import kill_sessions

ACCOUNTS = 5000
"""So many that most of the accounts that a transfer reads have left the buffer."""

TELLERS = 3
SEED = 46
SETTLE_S = 600.0

TABLES: LiteralString = """
CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL) WITH (shard_key = id);
CREATE TABLE moves (mark text NOT NULL, source int, target int, amount int) WITH (shard_key = mark);
CREATE INDEX ON moves (mark);
"""


@dataclass(frozen=True, slots=True)
class Stored:
    """The state of the shards in one node's store."""

    index: int
    map: ShardMap
    marks: int
    buffer_bytes: int

    def holders(self, shard: int) -> set[str]:
        return set(self.map.ids(self.map.place(shard).holders))

    def counts(self) -> Counter[str]:
        """Return the number of shards of each holder."""
        return Counter(holder for place in self.map.places for holder in self.map.ids(place.holders))

    def incoming(self) -> set[str]:
        places = self.map.all_places().values()
        return {self.map.holders[one].id for place in places for one in place.target if one not in place.holders}


def stored(node: Daemon) -> Stored:
    """Read the store of a running node, as its SQL process does."""
    home = Home(node.home)
    store_id = _load(RealDisk(home.root))[2][-1].store_id
    key = load_identity(home.identity).derive_key(f"part:{PART}:{store_id.hex()}")
    path = home.parts / PART / file_name(newest(RealDisk(home.parts / PART)))
    with closing(connect_to_read(str(path), key)) as connection, connection:
        assert snapshot.has_shards(connection), f"{node.name} has no sharded table yet"
        return Stored(
            snapshot.store_index(connection), snapshot.read_map(connection), *snapshot.buffer_size(connection)
        )


def holder_id(node: Daemon) -> str:
    found = node_id(node.home)
    assert found
    return found


def configure(mesh: Cluster, nodes: int, **limits: int) -> None:
    """Write the limits of a mesh's nodes before they start."""
    for number in range(1, nodes + 1):
        home = mesh.folder / f"n{number}"
        home.mkdir(mode=0o700)
        (home / "freecloud.toml").write_text("[limits]\n" + "".join(f"{key} = {limits[key]}\n" for key in limits))


def wait_placed(node: Daemon, holders: Sequence[Daemon], *, drained: bool = True) -> Stored:
    """Wait until exactly these nodes have equal shares, each shard has all its copies, and the buffer is empty."""
    ids, copies = set(map(holder_id, holders)), min(3, len(holders))

    def placed() -> Stored:
        state = stored(node)
        counts, share = state.counts(), copies * len(state.map.places) / len(ids)
        assert counts.keys() == ids and all(abs(count - share) < share / 10 for count in counts.values()), counts
        assert all(len(place.holders) == copies and not place.target for place in state.map.places), "shards are moving"
        assert not (drained and state.marks), f"{state.marks} rows are in the buffer"
        return state

    return wait_until("the shards are placed", placed, SETTLE_S)


class Auditor(AtWork):
    """Sums all accounts through any node. A statement may fail while nodes die, but never returns another sum."""

    def __init__(self, nodes: Sequence[Daemon]) -> None:
        self._nodes, self._rng = nodes, random.Random(SEED)
        self.sums = 0
        self.mistakes: list[str] = []
        super().__init__("auditor", 0.2)

    def work(self) -> None:
        node = self._rng.choice(self._nodes)
        try:
            with connect(node) as connection:
                if self._rng.random() < 0.5:
                    found = connection.execute("SELECT count(*), sum(balance) FROM accounts").fetchone()
                else:
                    balances = [int(row[0]) for row in connection.execute("SELECT balance FROM accounts")]
                    found = len(balances), sum(balances)
        except psycopg.Error as error:
            if error.sqlstate and error.sqlstate not in NOTHING_HAPPENED:
                self.mistakes.append(f"a sum at {node.name}: {error.sqlstate} {error}")
            return
        self.sums += 1
        if found != (ACCOUNTS, ACCOUNTS * EACH):
            self.mistakes.append(f"{node.name} counts and sums the accounts as {found}")


class Bank:
    """Tellers and an auditor on sharded tables. Nodes that join the list later get clients too."""

    def __init__(self, nodes: Sequence[Daemon]) -> None:
        self._nodes = nodes
        open_accounts(nodes[0], ACCOUNTS, TABLES)
        self.tellers = [Teller(number, nodes, ACCOUNTS) for number in range(TELLERS)]
        self.auditor = Auditor(nodes)

    @contextmanager
    def working(self) -> Iterator[None]:
        with ExitStack() as stack:
            for client in (*self.tellers, self.auditor):
                stack.enter_context(client)
            yield

    @property
    def changes(self) -> int:
        return sum(teller.changes for teller in self.tellers)

    def see_work(self) -> None:
        """Wait for one more transfer and one more sum."""
        changes, sums = self.changes, self.auditor.sums
        wait_until("more transfers and sums", lambda: self.changes > changes and self.auditor.sums > sums, SETTLE_S)

    def mistakes(self) -> list[str]:
        """Compare each node's tables with the answers that the clients got."""
        return self.auditor.mistakes + wrong(self._nodes, self.tellers, ACCOUNTS)


@dataclass(slots=True)
class Outcome:
    bank: Bank
    killed: Counter[str] = field(default_factory=Counter)
    during_moves: int = 0
    buffer_bytes_max: int = 0
    mistakes: list[str] = field(default_factory=list)


VICTIMS = ("leaders", "incoming holders", "holders", "SQL processes of incoming holders", "sources")


def kill_amid_moves(mesh: Cluster, kills: int, note: Callable[[str], None] = print) -> Outcome:
    """Start four nodes, and kill so many daemons and SQL processes while a bank works and shards move.

    Shards keep moving because one node after the other is drained, and returned to service once it is empty.
    """
    configure(mesh, 4, files_repair_after_s=5)
    rng, nodes = random.Random(SEED), mesh.start(4)
    outcome = Outcome(Bank(nodes))
    wait_placed(nodes[0], nodes)
    mover = _Mover(mesh, rng, outcome)
    with outcome.bank.working():
        for number in range(kills):
            kind = VICTIMS[number % len(VICTIMS)]
            leader, state = mover.wait_for_move()
            incoming = [node for node in nodes if holder_id(node) in state.incoming()]
            others = [node for node in nodes if node not in incoming and holder_id(node) in state.counts()] or nodes
            node = leader if kind == "leaders" else rng.choice(incoming if "incoming" in kind else others)
            if kind == "holders":
                time.sleep(rng.random())  # not an event: the moment is random
            outcome.during_moves += bool(stored(leader).incoming())
            if kind.startswith("SQL"):
                wait_until("a SQL process to kill", lambda node=node: kill_sessions(node))  # type: ignore[misc]
            else:
                assert node.pid is not None, f"{node.name} has ended by itself"
                node.kill_daemon()
                if kind == "holders":  # the mesh works without it
                    outcome.bank.see_work()
                done = node.up()
                assert done.status == 0, f"{node.name} did not start again: {done.err}"
            outcome.killed[kind] += 1
            outcome.bank.see_work()
            note(f"kill {number + 1}, of {kind}: {outcome.bank.changes} transfers")
    mover.end_drain()
    wait_placed(nodes[0], nodes)
    outcome.mistakes = outcome.bank.mistakes()
    return outcome


class _Mover:
    def __init__(self, mesh: Cluster, rng: random.Random, outcome: Outcome) -> None:
        self._mesh, self._rng, self._outcome = mesh, rng, outcome
        self._drained: Daemon | None = None

    def wait_for_move(self) -> tuple[Daemon, Stored]:
        """Return the leader and its state at a moment when shards are being copied."""

        def moving() -> tuple[Daemon, Stored] | None:
            leader = self._mesh.leader()
            state = stored(leader)
            self._outcome.buffer_bytes_max = max(self._outcome.buffer_bytes_max, state.buffer_bytes)
            if state.incoming():
                return leader, state
            if self._drained is None and len(state.counts()) == len(self._mesh.nodes):
                self._drained = self._rng.choice(self._mesh.nodes)
                self._drain(self._drained, on=True)
            elif self._drained is not None and holder_id(self._drained) not in state.counts():
                self.end_drain()
            return None

        return wait_until("a move", moving, SETTLE_S)

    def end_drain(self) -> None:
        if self._drained is not None:
            self._drain(self._drained, on=False)
            self._drained = None

    def _drain(self, node: Daemon, *, on: bool) -> None:
        def posted() -> bool:
            with suppress(FreecloudError):  # there may be no leader yet
                return bool(node.client.post(f"/v1/nodes/{node.name}/drain", {"on": on}))
            return False

        wait_until(f"the drain of {node.name} is switched", posted)
