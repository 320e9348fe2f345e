"""One seed: sessions, a careless leader and failing holders take turns at random.

The leader may propose anything, from reports of any age, because the store must refuse what would lose rows. A second
store in memory applies the same entries, and is now and then rebuilt from a snapshot.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from shutil import rmtree
from typing import Any
from unittest.mock import patch

import apsw
import msgpack

from consensus.ledger.ledger_entries import Done
from consensus.ledger.ledger_facts import Context
from mesh.errors import ConflictError
from mesh.names import NodeId
from query.catalog.definitions import Index, ShardedTable, Table
from query.errors import SqlError
from query.shards.holding import draining
from query.shards.keys import shard_function
from query.shards.messages import Page, Poll, Scan, Unusable
from query.shards.shard_map import Holder, ShardMap, reported
from query.shards.snapshot import read_map, read_table, store_index
from query.shards.transitions import Advance, Assign, Assignment
from query.store.catalog import FIRST_ENTRY
from query.store.entries import SQL
from query.store.sharded import trimming
from tests.standalone_store import StandaloneStore
from tests.tools.store_model import StoreModel
from tests.unit.query.store.model.transactions import (
    DEFINITIONS,
    PARENTS,
    REGION,
    REGIONS,
    creation,
    entries_for,
    random_transaction,
)
from tests.unit.query.store.model.whole import Conflict, Row, Transaction, Whole

HOLDERS = ("node-1", "node-2", "node-3")
SESSIONS = 5
WORK_S = 600.0


class Mismatch(AssertionError):
    """The sharded tables do not behave like the model."""


@dataclass(eq=False)
class Session:
    """A transaction. The leader does not know of one that is cut off, so the horizon may pass it."""

    since: int
    is_cut_off: bool
    snapshot: apsw.Connection | None = None
    transaction: Transaction | None = None
    entries: list[bytes] = field(default_factory=list)


class Run:
    def __init__(self, folder: Path, seed: int) -> None:
        self.counts = Counter[str]()
        self._rng = random.Random(seed)
        self._store, self._replica = StandaloneStore(folder, len(HOLDERS)), StoreModel()
        self._newest = self._store.connect()
        self._whole = Whole()
        kinds = self._rng.choice((DEFINITIONS, self._rng.sample(DEFINITIONS, 1)))
        self._definitions = self._rng.choices(kinds, k=self._rng.choice((1, 3, 6)))
        self._cut_off_share = self._rng.choice((0.1, 0.5, 1.0))
        self._sessions: list[Session] = []
        self._constrained = 0
        self._reports: dict[str, tuple[int, Holder]] = {}  # with the version of the map
        self._stopped: set[str] = set()
        self._lost: set[str] = set()  # holders that have ever lost their file

    def play(self, steps: int) -> None:
        """Take these many random turns, and then drain everything."""
        rng = self._rng
        turns: dict[Callable[[], None], float] = {
            self._begin: 8,
            self._go_on: 16,
            self._round: rng.choice((1, 3)),
            self._drain: 0.7,
            self._poll_one: 1,
            self._advance: 0.5,
            self._assign: rng.choice((0.3, 1.5)),
            self._fail: rng.choice((0, 0.5)),
            self._rebuild_replica: 0.2,
        }
        with (
            patch.object(trimming, "TRIM_MARKS_MAX", rng.choice((2, 1000))),
            patch.object(draining, "BATCH_BYTES", rng.choice((1, 100_000))),
        ):
            first = creation()
            self._commit(Session(0, is_cut_off=False, transaction=first, entries=entries_for(rng, first, 0)))
            self._assign()
            for turn in rng.choices(list(turns), list(turns.values()), k=steps):
                turn()
            self._finish()

    def close(self) -> None:
        for session in self._sessions:
            if session.snapshot is not None:
                session.snapshot.close()
        self._newest.close()
        self._store.close()

    # --- the log ----------------------------------------------------------------------------------------------

    @property
    def _index(self) -> int:
        return max(self._store.part.applied, FIRST_ENTRY)

    @property
    def _map(self) -> ShardMap:
        return read_map(self._newest)

    def _apply(self, entry: bytes) -> str:
        """Apply an entry to both stores. Return "" or why it was refused."""
        result = self._replica.run(entry, Context(self._index + 1, 1, 0, NodeId("alone")))
        try:
            self._store.apply(entry)
        except SqlError as error:
            _expect(not isinstance(result, Done) and result.code == f"sql.{error.sqlstate}", "the results differ")
            return f"{error.sqlstate} {error.detail}"
        _expect(isinstance(result, Done), "the results differ")
        return ""

    def _rebuild_replica(self) -> None:
        self._replica.restore(self._replica.snapshot(0))

    # --- sessions ---------------------------------------------------------------------------------------------

    def _begin(self) -> None:
        if len(self._sessions) < SESSIONS:
            self._sessions.append(Session(self._index, is_cut_off=self._rng.random() < self._cut_off_share))

    def _go_on(self) -> None:
        if not self._sessions:
            return
        session = self._rng.choice(self._sessions[-self._rng.randint(1, SESSIONS) :])  # some stay open for long
        if session.transaction is None or session.snapshot is None:
            self._compute(session)
            return
        self._sessions.remove(session)
        with closing(session.snapshot):
            if self._rng.random() < 0.5:
                self._read(session.snapshot, session.transaction.base)
        self._commit(session)

    def _compute(self, session: Session) -> None:
        """Take a snapshot, and find a transaction that is valid in it."""
        session.snapshot = self._store.connect()
        session.snapshot.execute("BEGIN")
        index = store_index(session.snapshot)
        while session.transaction is None:
            transaction = random_transaction(self._rng, self._whole, index, self._definitions)
            with suppress(Conflict):
                self._whole.after(transaction, index + 1)
                session.transaction, session.entries = transaction, entries_for(self._rng, transaction, session.since)

    def _commit(self, session: Session) -> None:
        transaction = session.transaction
        assert transaction is not None
        refusal = [self._apply(entry) for entry in session.entries][-1]
        try:
            after = self._whole.after(transaction, self._index)
        except Conflict as conflict:
            _expect(refusal, f"a commit was applied although {conflict}")
            self.counts[f"refused: {conflict}"] += 1
            return
        if refusal:
            _expect(refusal.startswith("40001") and self._may_refuse(session), f"a valid commit got {refusal}")
            self.counts["refused: too old"] += 1
            return
        if any(_constrains(self._whole.objects.get(oid), now) for oid, now in transaction.objects.items()):
            self._constrained = self._index
        self._whole = after
        self.counts["committed"] += 1

    def _may_refuse(self, session: Session) -> bool:
        """Return whether one of the documented reasons for a needless 40001 applies."""
        transaction = session.transaction
        assert transaction is not None
        has_changed = bool(transaction.objects) and max(self._whole.changed.values()) > session.since
        has_old_images = transaction.base.entries[PARENTS] != self._whole.entries[PARENTS]
        return has_changed or has_old_images or session.since < max(self._map.horizon, self._constrained)

    # --- readers ----------------------------------------------------------------------------------------------

    def _read(self, snapshot: apsw.Connection, whole: Whole) -> None:
        """Check each table of a snapshot against the model, with every copy that accepts the snapshot."""
        for oid, expected in whole.rows.items():
            table = whole.table(oid)
            columns = "".join(f", c{column.number}" for column in table.columns)
            buffered = {row[0]: row[1:] for row in snapshot.execute(f"SELECT _id, _stamp{columns} FROM t{oid}")}
            _expect(buffered.items() <= expected.items(), f"the buffer of {table.name} has a wrong row")
            held = {number: row for number, row in expected.items() if number not in buffered}
            if isinstance(table, ShardedTable) and read_table(snapshot, oid).is_trimmed:
                self._read_holders(snapshot, table, held)
            else:
                _expect(not held, f"{table.name} lacks rows")

    def _read_holders(self, snapshot: apsw.Connection, table: ShardedTable, held: dict[int, Row]) -> None:
        state, shard_of = read_table(snapshot, table.oid), shard_function(table)
        marked = set(snapshot.execute("SELECT id, shard FROM shard_marks WHERE oid = ?", (table.oid,)))
        for shard in sorted(set(map(shard_of, range(REGIONS)))):
            place = state.map.place(shard)
            expected = [(number, *row) for number, row in sorted(held.items()) if shard_of(row[REGION]) == shard]
            _expect(place.floor or not expected, f"shard {shard} lacks rows")
            request = Scan(state.scope([shard]), tuple(column.number for column in table.columns))
            for holder in sorted(set(state.map.ids(place.holders)) - self._stopped) if place.floor else ():
                page = self._store.holders.service(holder).answer(holder, request)
                if isinstance(page, Unusable):
                    is_outdated = state.index < self._map.horizon or state.map.version != self._map.version
                    _expect(is_outdated or (holder in self._lost and not page.is_too_new), f"{holder}: {page.why}")
                    self.counts["unusable copy"] += 1
                    continue
                assert isinstance(page, Page) and page.is_last
                rows = [(row[0], *row[2:]) for row in msgpack.unpackb(page.rows) if tuple(row[:2]) not in marked]
                _expect(rows == expected, f"{holder} has {rows} in shard {shard} of {table.name}, not {expected}")
                self.counts["read from a holder"] += bool(rows)

    # --- the leader -------------------------------------------------------------------------------------------

    def _poll(self, holder: str) -> None:
        if holder in self._stopped:
            return
        current, service = self._map, self._store.holders.service(holder)
        service.answer(holder, Poll(current.version, current.horizon))
        assert service.wait(WORK_S)
        report = service.report(holder)
        _expect(not report.problem, f"{holder}: {report.problem}")
        self._reports[holder] = report.version, reported(current, holder, report.as_of, report.complete)

    def _poll_one(self) -> None:
        self._poll(self._rng.choice(HOLDERS))

    def _round(self) -> None:
        for holder in HOLDERS:
            self._poll(holder)
        self._advance()

    def _drain(self) -> None:
        self._advance()
        self._round()

    def _copied(self) -> tuple[Holder, ...]:
        return tuple(report for version, report in self._reports.values() if version == self._map.version)

    def _advance(self) -> None:
        horizon = min((one.since for one in self._sessions if not one.is_cut_off), default=self._index)
        _expect(not self._apply(SQL.encode(Advance(self._map.version, horizon, self._copied()))), "cannot advance")

    def _shards(self) -> list[int]:
        """Return the shards that can have rows. The others stay without holders, which saves time."""
        hashed = map(shard_function(ShardedTable(0, 0, "", 0, ())), range(REGIONS))
        return sorted({*hashed, *(one.number for one in self._map.named)})

    def _assign(self) -> None:
        """Place new shards; or else start, finish or abandon a move, or drop a holder."""
        rng, current, shards = self._rng, self._map, self._shards()
        if unplaced := [shard for shard in shards if not current.place(shard).holders]:
            self._propose([Assignment((shard,), tuple(rng.sample(HOLDERS, 2))) for shard in unplaced])
            return
        shard = rng.choice([shard for shard in shards if current.place(shard).target] or shards)
        place = current.place(shard)
        holders, target = tuple(current.ids(place.holders)), tuple(current.ids(place.target))
        for holder in HOLDERS if rng.random() < 0.7 else ():
            self._poll(holder)
        if target:
            moved = target if rng.random() < 0.8 else holders
            if self._propose([Assignment((shard,), moved)]) and place.floor and set(moved) - set(holders):
                self.counts["moved"] += 1
        elif len(holders) > 1 and rng.random() < 0.2:
            self._propose([Assignment((shard,), tuple(rng.sample(holders, len(holders) - 1)))])
        else:
            self._propose([Assignment((shard,), holders, tuple(rng.sample(HOLDERS, rng.choice((2, 2, 3)))))])

    def _propose(self, assignments: Sequence[Assignment]) -> bool:
        return not self._apply(SQL.encode(Assign(self._map.version, tuple(assignments), self._copied())))

    # --- failures ---------------------------------------------------------------------------------------------

    def _fail(self) -> None:
        """Restart the stopped holder, or else stop one. It may be in the middle of its work, or lose its file."""
        if self._stopped:
            self._store.start_holder(self._stopped.pop())
            return
        holder, what = self._rng.choice(HOLDERS), self._rng.choice(("stop", "crash", "crash", "lose"))
        if what == "crash":
            with self._failing_writes(holder, self._rng.randrange(5)):
                self._poll(holder)
        is_lost = what == "lose" and self._is_expendable(holder)
        self._store.stop_holder(holder)
        self._stopped.add(holder)
        self._reports.pop(holder, None)
        if is_lost:
            self._lost.add(holder)
            rmtree(self._store.holders.folder_of(holder), ignore_errors=True)
        self.counts["holder failed"] += 1

    @contextmanager
    def _failing_writes(self, holder: str, successes: int) -> Iterator[None]:
        file = self._store.holders.service(holder).file
        write, left = file.write, iter(range(successes))

        def failing(*arguments: Any) -> int:
            if next(left, None) is None:
                raise ConflictError("the holder was killed")
            return write(*arguments)

        with patch.object(file, "write", failing):
            yield

    def _is_expendable(self, holder: str) -> bool:
        for other in HOLDERS:
            self._poll(other)
        current = self._map
        places = {shard: current.place(shard) for shard in self._shards() if current.place(shard).floor}
        others = [one for one in self._copied() if one.id != holder]
        return all(
            any(one.id in current.ids(place.holders) and shard not in one.lacking for one in others)
            for shard, place in places.items()
        )

    # --- the end ----------------------------------------------------------------------------------------------

    def _finish(self) -> None:
        while self._sessions:
            self._go_on()
        while self._stopped:
            self._store.start_holder(self._stopped.pop())
        self._read(self._newest, self._whole)
        self._heal()
        _expect(
            self._newest.execute("SELECT marks, bytes, converted_bytes FROM shard_buffer").get == (0, 0, 0), "marks"
        )
        unusable = self.counts["unusable copy"]
        self._read(self._newest, self._whole)
        _expect(self.counts["unusable copy"] == unusable, "a copy is unusable in the end")
        for (name,) in self._replica.rows("SELECT name FROM sqlite_schema WHERE type = 'table' AND name != 'answers'"):
            text = f"SELECT * FROM {name} ORDER BY 1, 2"
            _expect(list(self._newest.execute(text)) == self._replica.rows(text), f"the replicas differ in {name}")

    def _heal(self) -> None:
        """Give every shard to all holders, and empty the buffer."""
        for is_last in (False, True):
            for _ in range(2):
                self._round()
            for holder in HOLDERS:  # the last round may have dropped an unused shard, which outdates the reports
                self._poll(holder)
            current, assignments = self._map, []
            for shard in self._shards():
                lacking = {one.id for one in self._copied() if shard in one.lacking}
                holders = tuple(name for name in current.ids(current.place(shard).holders) if name not in lacking)
                assignments.append(Assignment((shard,), *((HOLDERS, ()) if is_last else (holders, HOLDERS))))
            _expect(self._propose(assignments), "a shard has no valid copy")
        with patch.object(trimming, "TRIM_MARKS_MAX", 1000):
            for _ in range(2):
                self._round()


def _constrains(old: object, new: object) -> bool:
    if isinstance(old, Table) and isinstance(new, Table):
        return len(new.foreign_keys) > len(old.foreign_keys)
    return isinstance(new, Index)


def _expect(holds: object, what: str) -> None:
    if not holds:
        raise Mismatch(what)


def run_seed(folder: Path, seed: int, steps: int) -> Counter[str]:
    """Play one seed in a new folder, and return how often each kind of event happened."""
    with closing(Run(folder, seed)) as run:
        run.play(steps)
    rmtree(folder)
    return run.counts
