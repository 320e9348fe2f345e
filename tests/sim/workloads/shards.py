"""Transfers between the rows of a sharded table while its buffer is drained: the sum stays, and each happens once.

The store's commits, map entries and trimming are the real ones. The holders are a double: one whole table, `transfers`,
stands for all of them, so that each node can read the sharded tables from its own state, even after a recovery.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import msgpack

from consensus.ledger.ledger_entries import Entry, ForPart
from consensus.ledger.ledger_state import LedgerState
from query.catalog.definitions import CATALOG, ForeignKey, Key, ShardedTable
from query.shards.keys import shard_function
from query.shards.shard_map import Holder, ShardMap
from query.shards.snapshot import decode_map
from query.shards.transitions import Advance, Assign, Assignment
from query.store.entries import (
    PART,
    SQL,
    Commit,
    ObjectChange,
    RowImages,
    ShardedCommit,
    StageImages,
    TableChanges,
    Together,
)
from query.types import BYTEA, INT4, INT8, TEXT
from tests.sim.checkers.once import check_once
from tests.sim.checkers.violation import Violation
from tests.sim.client import Clients
from tests.sim.history import Outcome
from tests.sim.stored_parts import StoredTables
from tests.sim.workloads.workload import Workload, pick_weighted
from tests.sim.world import World
from tests.unit.query.store.script import packed, table_of
from tests.unit.query.store.sharded_script import sharded

_WALLET_KEY = Key(22001, "wallets_pkey", (1,), primary=True)
WHOLE_WALLETS = table_of(22000, "wallets", ("id", INT4), ("region", INT4), ("balance", INT4), keys=(_WALLET_KEY,))
WALLETS = sharded(WHOLE_WALLETS, key=2)
_PAYER = ForeignKey(22011, "receipts_payer_fkey", (2,), WALLETS.oid, (1,))
RECEIPTS = sharded(table_of(22010, "receipts", ("mark", TEXT), ("payer", INT4), foreign_keys=(_PAYER,)), key=2)
COPIES = table_of(22020, "copies", ("as_of", INT8), ("rows", BYTEA))

COUNT, EACH = 6, 100
SHARDS = tuple(sorted({shard_function(WALLETS)(key) for key in range(COUNT)}))
HOLDERS = ("a", "b", "c")
ACTS = (("pay", 0.45), ("drain", 0.35), ("assign", 0.05), ("look", 0.15))
STAGED_SHARE = 0.2

Row = list[Any]
"""`_id`, stamp and values."""


class Shards(Workload):
    name = "shards"

    def __init__(self, world: World, clients: Clients) -> None:
        super().__init__(world, clients)
        self._marks = 0

    def act(self, client: str, done: Callable[[], None]) -> None:
        host, act, chance = self.clients.any_host(self.rng), pick_weighted(self.rng, ACTS), self.rng.random()
        if act == "look":
            self.clients.read(host, self.clients.begin(client, "wealth", WALLETS.name), _total, done)
            return
        self._marks += 1
        mark = f"s{self._marks}"
        entries = {"pay": partial(_payment, mark=mark), "drain": _drain, "assign": _assignment}[act]

        def entry(state: LedgerState) -> Entry | None:
            view = _View(state)
            if act == "pay" and WALLETS.oid not in view.entries:
                return None
            return ForPart(PART, entries(view, chance=chance))

        is_together = act == "pay" and chance < STAGED_SHARE  # its result does not tell whether it was refused
        self.clients.propose(host, self.clients.begin(client, "staged" if is_together else act, "", mark), entry, done)

    def check(self, final: LedgerState) -> None:
        operations, view = self.clients.history.operations, _View(final)
        told = [
            replace(one, kind="pay", outcome=Outcome.DONE if one.answer == "\n" else Outcome.UNKNOWN)
            if one.kind == "staged"
            else one
            for one in operations
        ]
        check_once(told, [row[2] for row in view.rows(RECEIPTS)], kind="pay")
        seen = {one.answer for one in operations if one.kind == "wealth" and one.outcome is Outcome.DONE}
        if wrong := {*seen, _total(final)} - {f"{COUNT} {COUNT * EACH}", "0 0"}:
            raise Violation("once", f"the number and the sum of the wallets were {wrong}")
        counted = view.select("SELECT count(*), total(bytes) FROM shard_marks")
        if counted != view.select("SELECT marks, bytes + converted_bytes FROM shard_buffer"):
            raise Violation("once", f"the buffer's totals are not those of its marks, {counted}")


class _View:
    """The sharded tables as one node has them."""

    def __init__(self, state: LedgerState) -> None:
        tables = state.part(PART)
        assert isinstance(tables, StoredTables)
        self.select = tables.rows
        self.index = tables.applied
        self.entries = dict(self.select("SELECT oid, entry FROM objects"))
        self.map = next((decode_map(written) for (written,) in self.select("SELECT map FROM shard_map")), ShardMap())
        copied = self.select(f"SELECT _stamp, c1, c2 FROM t{COPIES.oid}")
        self.stamp, self.as_of, rows = copied[0] if copied else (0, 0, packed([]))
        self.copies: dict[tuple[int, int, int], Row] = {tuple(key): row for key, row in msgpack.unpackb(rows)}
        self.marks = {row[:3]: row[3:] for row in self.select("SELECT oid, id, shard, entry, live FROM shard_marks")}

    def rows(self, table: ShardedTable) -> list[Row]:
        held = [row for key, row in self.copies.items() if key[0] == table.oid and key not in self.marks]
        return sorted(held + [list(row) for row in self.select(f"SELECT * FROM t{table.oid}")])

    def reports(self) -> tuple[Holder, ...]:
        return tuple(Holder(name, self.as_of) for name in HOLDERS)


def _total(state: LedgerState) -> str:
    rows = _View(state).rows(WALLETS)
    return f"{len(rows)} {sum(row[4] for row in rows)}"


def _creation() -> bytes:
    made = tuple(ObjectChange(table.oid, 0, CATALOG.encode(table)) for table in (WHOLE_WALLETS, COPIES))
    wallets = TableChanges(WALLETS.oid, 0, (1, 2, 3), packed([(number, number, EACH) for number in range(COUNT)]))
    return SQL.encode(Commit(made, (wallets, TableChanges(COPIES.oid, 0, (1, 2), packed([(0, packed([]))])))))


def _payment(view: _View, mark: str, chance: float) -> bytes:
    """Return the entry that moves money and a wallet's shard key. The first one also converts the table."""
    wallets = view.rows(WALLETS)
    if len(wallets) != COUNT:
        raise Violation("once", f"a node shows {len(wallets)} wallets")
    is_first = RECEIPTS.oid not in view.entries
    objects = [
        ObjectChange(each.oid, view.entries.get(each.oid, 0), CATALOG.encode(each)) for each in (WALLETS, RECEIPTS)
    ]
    definition = 0 if is_first else view.entries[WALLETS.oid]
    first, amount = int(chance * 1000) % len(wallets), int(chance * 100_000) % 50
    payer, payee = wallets[first], wallets[first - 1]
    moved = [(*payer[:2], amount % COUNT, payer[4] - amount), (*payee[:2], payee[3], payee[4] + amount)]
    changes = (
        TableChanges(WALLETS.oid, definition, (2, 3), updated=packed(moved)),
        TableChanges(RECEIPTS.oid, definition, (1, 2), packed([(mark, payer[2])])),
    )
    images = (RowImages(WALLETS.oid, definition, (1, 2, 3), packed([payer, payee])),)
    commit = ShardedCommit(tuple(objects) if is_first else (), changes, since=view.index, images=images)
    if chance >= STAGED_SHARE:
        return SQL.encode(commit)
    name = mark.encode().ljust(16)
    pieces = StageImages(name, 0, images), replace(commit, staged=name, images=())
    return SQL.encode(Together(tuple(map(SQL.encode, pieces))))


def _drain(view: _View, chance: float) -> bytes:
    """Return the entry that copies up to the horizon, reports the previous copy, and raises the horizon."""
    if not view.map.holders:
        return _assignment(view, chance)
    copies = dict(view.copies)
    for key, (entry, live) in view.marks.items():
        if entry <= view.map.horizon:
            copies.pop(key, None)
            if live:
                (copies[key],) = map(list, view.select(f"SELECT * FROM t{key[0]} WHERE _id = {key[1]}"))
    updated = packed([(1, view.stamp, view.map.horizon, msgpack.packb(sorted(copies.items())))])
    copy = Commit((), (TableChanges(COPIES.oid, view.entries[COPIES.oid], (1, 2), updated=updated),))
    advance = Advance(view.map.version, view.index - int(chance * 3), view.reports())
    return SQL.encode(Together((SQL.encode(copy), SQL.encode(advance))))


def _assignment(view: _View, chance: float) -> bytes:
    """Return the entry that creates the tables, places the shards, or starts or finishes the move of one."""
    if COPIES.oid not in view.entries:
        return _creation()
    moving = [shard for shard in SHARDS if view.map.place(shard).target]
    shard = moving[0] if moving else SHARDS[int(chance * len(SHARDS))]
    place = view.map.place(shard)
    holders, target = tuple(view.map.ids(place.holders)), tuple(view.map.ids(place.target))
    if not holders:
        assignment = Assignment(SHARDS, HOLDERS[:2])
    elif target:
        assignment = Assignment((shard,), target)
    else:
        assignment = Assignment((shard,), holders, tuple(name for name in HOLDERS if name != holders[0]))
    return SQL.encode(Assign(view.map.version, (assignment,), view.reports()))
