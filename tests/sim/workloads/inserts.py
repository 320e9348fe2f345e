"""Rows for an SQL table without a key, where nothing but the ledger keeps one from being there twice.

Some transactions come in pieces, and are there whole or not at all. Who reads finds all that was acknowledged before he
asked, and nothing that is not there in the end. Numbers of a sequence are given out once.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial

import msgpack

from consensus.ledger.ledger_entries import Entry, ForPart
from consensus.ledger.ledger_state import LedgerState
from query.catalog.definitions import CATALOG, Column, Table
from query.store.entries import JOINED, PART, SQL, Commit, Fragment, ObjectChange, Reserve, Stage, TableChanges
from query.store.sequences import OIDS
from query.types import INT4, TEXT
from tests.sim.checkers.once import check_once
from tests.sim.checkers.violation import Violation
from tests.sim.client import Clients
from tests.sim.history import Operation, Outcome
from tests.sim.host import Host
from tests.sim.steps import Step
from tests.sim.workloads.transfers import for_tables, tables_of
from tests.sim.workloads.workload import Workload, pick_weighted
from tests.sim.world import World

NOTES = Table(21000, 2200, "notes", 10, (Column(1, "mark", TEXT), Column(2, "piece", INT4)), ())
ACTS = (("insert", 0.35), ("in pieces", 0.3), ("reserve", 0.1), ("look", 0.25))


class Inserts(Workload):
    name = "inserts"

    def __init__(self, world: World, clients: Clients) -> None:
        super().__init__(world, clients)
        self._pieces: dict[str, int] = {}  # of each transaction, by its mark; the commit is the last one
        self._joined: dict[str, bytes] = {}  # of those whose first two rows come in two fragments

    def act(self, client: str, done: Callable[[], None]) -> None:
        host, act = self.clients.any_host(self.rng), pick_weighted(self.rng, ACTS)
        if act == "look":
            self.clients.read(host, self.clients.begin(client, "marks", NOTES.name), _marks, done)
        elif act == "reserve":
            entry = ForPart(PART, SQL.encode(Reserve(OIDS.oid, self.rng.randint(1, 3))))
            self.clients.propose(host, self.clients.begin(client, "reserve", OIDS.name), lambda state: entry, done)
        else:
            mark = f"i{len(self._pieces)}"
            self._pieces[mark] = 1 if act == "insert" else self.rng.choice((2, 3))
            self._send(client, host, mark, 0, done)

    def _send(self, client: str, host: Host, mark: str, piece: int, done: Callable[[], None]) -> None:
        is_last = piece == self._pieces[mark] - 1
        operation = self.clients.begin(client, "insert" if is_last else "stage", NOTES.name, mark)

        def go_on() -> None:
            if is_last or operation.outcome is not Outcome.DONE:
                done()
            else:
                self._send(client, host, mark, piece + 1, done)

        self.clients.propose(host, operation, partial(self._entry, host, mark, piece, is_last), go_on)

    def _entry(self, host: Host, mark: str, piece: int, is_last: bool, state: LedgerState) -> Entry | None:
        known = tables_of(state).rows(f"SELECT entry FROM objects WHERE oid = {NOTES.oid}")
        is_fragment = self._pieces[mark] == 3 and not is_last and int(mark[1:]) % 2
        values = [[mark, 0], [mark, 1]] if is_fragment else [[mark, piece]]
        rows = (TableChanges(NOTES.oid, known[0][0] if known else 0, (1, 2), msgpack.packb(values)),)
        self.world.reached(host, Step.STAGED if piece else Step.COMPUTED)
        name = mark.encode().ljust(16)
        if is_fragment:
            joined = self._joined.setdefault(mark, JOINED.encode(Commit((), rows)))
            return ForPart(PART, SQL.encode(Fragment(name, piece, joined[30:] if piece else joined[:30], bool(piece))))
        if not is_last:
            return ForPart(PART, SQL.encode(Stage(name, piece, rows)))
        made = () if known else (ObjectChange(NOTES.oid, 0, CATALOG.encode(NOTES)),)
        return for_tables(Commit(made, rows, staged=name if piece else b""))

    def check(self, final: LedgerState) -> None:
        history = self.clients.history
        rows = tables_of(final).rows(f"SELECT c1, c2 FROM t{NOTES.oid}")
        check_once(history.operations, [mark for mark, piece in rows if not piece], kind="insert")
        in_the_end = self._whole(_marks(final))
        inserted = _done(history.of_kind("insert"))
        for read in _done(history.of_kind("marks")):
            seen = self._whole(read.answer)
            if missed := {one.argument for one in inserted if one.end < read.start} - seen:
                raise Violation("once", f"read {read.number} lacks {sorted(missed)}, which were acknowledged before")
            if gone := seen - in_the_end:
                raise Violation("once", f"read {read.number} has seen {sorted(gone)}, which are not there in the end")
        taken = Counter[int]()
        for reserved in _done(history.of_kind("reserve")):
            first, last = map(int, reserved.answer.split())
            taken.update(range(first, last + 1))
        if twice := [number for number, times in taken.items() if times > 1]:
            raise Violation("once", f"a sequence has given out {twice} twice")

    def _whole(self, marks: str) -> set[str]:
        """The transactions that these rows are of."""
        found = Counter(marks.split())
        for mark, rows in found.items():
            if rows != self._pieces[mark]:
                raise Violation("once", f"transaction {mark} had {self._pieces[mark]} rows, and {rows} are there")
        return set(found)


def _marks(state: LedgerState) -> str:
    return " ".join(mark for (mark,) in tables_of(state).rows(f"SELECT c1 FROM t{NOTES.oid}"))


def _done(operations: list[Operation]) -> list[Operation]:
    return [one for one in operations if one.outcome is Outcome.DONE]
