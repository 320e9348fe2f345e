"""Money between accounts in SQL tables, moved through all nodes at the same time: the sum stays, and nothing is moved
twice.

Each transfer is computed from the rows that the asked node shows, which may be old, and leaves a mark of its own beside
them. Often two are ready at the same time and go in one entry, where each may be refused. Some want a place as well
that only one can have: a unique key that rows of several nodes compete for. Now and then an index comes, or goes, with
a transfer; each node gives it its rows while others follow. Some say that they had locks, under one tenure or
another.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import combinations

import msgpack

from consensus.ledger.ledger_entries import Entry, ForPart
from consensus.ledger.ledger_state import LedgerState
from query.catalog.definitions import CATALOG, Column, Index, IndexPart, Key, Table
from query.store.entries import (
    NO_TENURE,
    PART,
    REFUSED,
    SQL,
    Commit,
    ObjectChange,
    Reliance,
    RelyingCommit,
    RowsSeen,
    SharingCommit,
    TableChanges,
    Together,
)
from query.types import INT4, TEXT
from tests.sim.checkers.once import check_once
from tests.sim.checkers.violation import Violation
from tests.sim.client import Answer, Api
from tests.sim.history import Outcome
from tests.sim.workloads.workload import Workload, pick_weighted
from tests.tools.store_model import StoreModel

ACCOUNTS, MARKS = 20000, 20010
SUM, EACH = 500, 100
PLACES = 10
"""That are wanted at a time; then there are new ones."""

TABLES = (
    Table(
        ACCOUNTS,
        2200,
        "accounts",
        10,
        (Column(1, "id", INT4), Column(2, "balance", INT4)),
        (Key(20001, "accounts_pkey", (1,), primary=True),),
    ),
    Table(
        MARKS,
        2200,
        "marks",
        10,
        (Column(1, "mark", TEXT), Column(2, "place", INT4)),
        (Key(20011, "marks_pkey", (1,), primary=True), Key(20012, "marks_place_key", (2,), primary=False)),
    ),
)

INDEX = Index(20020, 2200, "by_place", MARKS, (IndexPart(2), IndexPart(1, descending=True)))
COMES, GOES = 0.5, 0.1
"""How often a transfer makes the index, if there is none, and how often it drops it."""

SHARES = 0.25, 0.4
"""With a chance between these it wants a third account to be as it was."""

RELIES = 0.35, 0.8
"""Likewise it has locked the accounts, or refers to them."""


class Transfers(Workload):
    name = "transfers"

    def __init__(self, *arguments: object) -> None:
        super().__init__(*arguments)  # type: ignore[arg-type]
        self._marks = 0
        self._relied: dict[str, Reliance] = {}

    def act(self, client: str, done: Callable[[], None]) -> None:
        host = self.clients.any_host(self.rng)
        if pick_weighted(self.rng, (("move", 0.75), ("look", 0.25))) == "look":
            self.clients.read(host, self.clients.begin(client, "sum", "accounts"), total, done)
            return
        together = Gathered(self.clients.api(host), self.rng.choice((1, 2)), done)
        for _ in range(together.count):
            self._marks += 1
            mark, chance = f"m{self._marks}", self.rng.random()
            place = self._marks // PLACES * PLACES + self.rng.randrange(PLACES) if chance < 0.3 else None
            operation = self.clients.begin(client, "transfer", "accounts", mark)
            moved = partial(transfer, mark=mark, place=place, chance=chance, relied=self._relied)
            self.clients.propose(host, operation, moved, together.end, by=together.propose)

    def check(self, final: LedgerState) -> None:
        operations = self.clients.history.operations
        tables = tables_of(final)
        marks = [mark for (mark,) in tables.rows(f"SELECT c1 FROM t{MARKS}")]
        check_once(operations, marks, kind="transfer")
        check_tenures(tables, self._relied)
        if (found := tables.look_over()) != "ok":
            raise Violation("once", f"an index is not what its table says: {found}")
        seen = {one.answer for one in operations if one.kind == "sum" and one.outcome is Outcome.DONE}
        if wrong := {*seen, total(final)} - {"None", f"{SUM}", ""}:
            raise Violation("once", f"the accounts have {wrong} together, and had {SUM}")


def check_tenures(tables: StoreModel, relied: dict[str, Reliance]) -> None:
    """While one had its locks, none was applied that they exclude, unless the same keeper knew of both."""
    marks = tables.rows(f"SELECT c1, _stamp FROM t{MARKS} ORDER BY _id")
    for (before, index), (mark, _) in combinations((each for each in marks if each[0] in relied), 2):
        first, second = relied[before], relied[mark]
        if index > second.since and (first.locked or second.locked) and not first.tenure == second.tenure != NO_TENURE:
            raise Violation("once", f"{before} and {mark} had one lock at the same time: {first}, {second}")


class Gathered:
    """Entries that are proposed as one when all are there, as the process with the sessions does it.

    Args:
        api: Of the node that is asked; None: it does not run, and nothing gets here.
        count: Of entries.
        done: Called when the last of them has ended.
    """

    def __init__(self, api: Api | None, count: int, done: Callable[[], None]) -> None:
        self.count = self._open = count
        self._api = api
        self._done = done
        self._entries: list[bytes] = []
        self._tell: list[Callable[[Answer], None]] = []

    def propose(self, entry: Entry, timeout_s: float, tell: Callable[[Answer], None]) -> None:
        """See `client.Propose`."""
        assert isinstance(entry, ForPart) and self._api is not None
        self._entries.append(entry.payload)
        self._tell.append(tell)
        if self.count == 1:
            self._api.propose(entry, timeout_s, tell)
        elif len(self._entries) == self.count:
            self._api.propose(ForPart(PART, SQL.encode(Together(tuple(self._entries)))), timeout_s, self._told)

    def _told(self, answer: Answer) -> None:
        words = answer.text.split("\n") if answer.outcome is Outcome.DONE else [answer.text] * self.count
        for tell, word in zip(self._tell, words, strict=True):
            tell(replace(answer, text=word, outcome=Outcome.REFUSED if word == REFUSED else answer.outcome))

    def end(self) -> None:
        """One of them has."""
        self._open -= 1
        if not self._open:
            self._done()


def tables_of(state: LedgerState) -> StoreModel:
    """The SQL tables of this state."""
    tables = state.part(PART)
    assert isinstance(tables, StoreModel)
    return tables


def total(state: LedgerState) -> str:
    """What all accounts have together; "" before there are any."""
    rows = tables_of(state).rows(f"SELECT sum(c2) FROM t{ACCOUNTS}")
    return f"{rows[0][0]}" if rows else ""


def transfer(state: LedgerState, mark: str, place: int | None, chance: float, relied: dict[str, Reliance]) -> Entry:
    """The entry that moves something, or makes the tables first. What it says of locks is noted by its mark."""
    tables = tables_of(state)
    accounts = tables.rows(f"SELECT _id, _stamp, c2 FROM t{ACCOUNTS}")
    if not accounts:
        made = tuple(ObjectChange(table.oid, 0, CATALOG.encode(table)) for table in TABLES)
        rows = msgpack.packb([[number, EACH] for number in range(SUM // EACH)])
        noted = TableChanges(MARKS, 0, (1,), msgpack.packb([[mark]]))
        return for_tables(Commit(made, (TableChanges(ACCOUNTS, 0, (1, 2), rows), noted)))
    ((definition,),) = tables.rows(f"SELECT entry FROM objects WHERE oid = {ACCOUNTS}")
    first = int(chance * 1000) % len(accounts)
    amount = int(chance * 100_000) % 50
    pair = accounts[first], accounts[first - 1]
    moved = [[row, stamp, had + sign * amount] for (row, stamp, had), sign in zip(pair, (1, -1), strict=True)]
    changes = (
        TableChanges(ACCOUNTS, definition, (2,), updated=msgpack.packb(moved)),
        TableChanges(MARKS, definition, (1, 2), msgpack.packb([[mark, place]])),
    )
    third = RowsSeen(ACCOUNTS, definition, (0,), msgpack.packb([accounts[first - 2][:2]]))
    seen = (third,) if SHARES[0] < chance < SHARES[1] else ()
    if RELIES[0] < chance < RELIES[1]:
        locked, referred = ((ACCOUNTS,), ()) if amount % 2 else ((), (ACCOUNTS,))
        relied[mark] = Reliance(amount % 3, max(stamp for _, stamp, _ in pair), locked, referred)
        return for_tables(RelyingCommit(index_changed(tables, chance), changes, seen=seen, reliance=relied[mark]))
    if seen:
        return for_tables(SharingCommit((), changes, seen=seen))
    return for_tables(Commit(index_changed(tables, chance), changes))


def index_changed(tables: StoreModel, chance: float) -> tuple[ObjectChange, ...]:
    """The index comes, or goes, or stays as it is."""
    known = tables.rows(f"SELECT entry FROM objects WHERE oid = {INDEX.oid}")
    if known:
        return (ObjectChange(INDEX.oid, known[0][0], b""),) if chance > 1 - GOES else ()
    return (ObjectChange(INDEX.oid, 0, CATALOG.encode(INDEX)),) if chance > 1 - COMES else ()


def for_tables(commit: Commit) -> Entry:
    """The ledger's entry that carries it."""
    return ForPart(PART, SQL.encode(commit))
