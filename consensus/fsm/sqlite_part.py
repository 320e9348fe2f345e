"""A sub-state-machine stored in a SQLite file.

See `consensus.fsm.parts` for the contract and `consensus.fsm.sqlite_state` for the file. One transaction holds an
entry's effect, its result and the applied index. Recent results are kept, because a restart replays their entries.

    parts/files/            the state
    parts/files.damaged/    the previous, damaged state; kept until a peer's copy has replaced it
"""

from __future__ import annotations

import shutil
import struct
import time
from collections.abc import Callable, Container, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any

from consensus.fsm.deferred_commits import DeferredCommits
from consensus.fsm.long_entry import LongEntry
from consensus.fsm.part_tables import GaplessTables, IncrementalTables, PartTables
from consensus.fsm.parts import CHECK, ReceivedPart
from consensus.fsm.sqlite_state import CHECKPOINT_PAGES, ReportedEntry, SqliteState
from consensus.fsm.state_copies import ReceivedCopy, StateCopy, StateView
from consensus.ledger.ledger_entries import Done, Result, decode_result, encode_result
from consensus.ledger.ledger_facts import Context, refused
from consensus.log.disk import NoSpace, RealDisk
from consensus.replica.group_effects import Unfinished
from mesh import file_checks
from mesh.errors import DamagedError

RESULT_TABLES = (
    "CREATE TABLE answers (entry INTEGER PRIMARY KEY, term INTEGER NOT NULL, result BLOB NOT NULL) STRICT",
)
"""The table of recent entries' results, which the schema of every `SqlitePart` must include."""

RESULTS_KEPT = 100_000
"""How many entries' results are kept for replay.

Snapshots are 10,000 entries apart, replay may start at the second newest, and a peer that fetches a copy of the file
received its snapshot some time earlier.
"""

DAMAGE_MARKER = "damaged"
"""The name of the marker file that flags a state as damaged."""

CHECKPOINT_TRIES = 100
CHECKPOINT_PAUSE_S = 0.1

PRUNE_EVERY = 1000

ROOM_BYTES = 64 * 1024 * 1024
"""Free disk space required to open a batch; more than any batch writes."""

CHECKPOINT_ROOM_BYTES = 1024 * 1024
"""With less free space, an overdue checkpoint is taken to be waiting for room."""

_MARK = struct.Struct(">QQ")
"""The snapshot marker: the last entry's index and term, which identify the whole history up to it."""

_GIVEN_UP = refused("recover.given-up", "this change was given up, with those before it, when the mesh was recovered")

_INSERT_RESULT = "INSERT INTO answers VALUES (?, ?, ?)"
_SELECT_RESULT = "SELECT term, result FROM answers WHERE entry = ?"
_LAST = "SELECT entry, term FROM answers WHERE entry <= ? ORDER BY entry DESC LIMIT 1"
_NEXT = "SELECT min(entry) FROM answers WHERE entry > ?"
_UNUSED_BYTES = "SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size"
_PRUNE = "DELETE FROM answers WHERE entry <= (SELECT entry FROM answers ORDER BY entry DESC LIMIT 1 OFFSET ?)"


class SqlitePart[TablesT: PartTables]:
    """A sub-state-machine whose state is in a SQLite file that survives restarts.

    A file found to be damaged is marked. Every later call raises the error, and the node restarts without the file. If
    no other node has a copy, the file is kept and only operations that need the damaged page fail.

    Args:
        name: The sub-state-machine's name.
        folder: A directory used only for its file.
        open_state: Opens the state in that directory.
        tables: Builds the apply logic on an opened state.
        has_others: Whether another node could supply a copy; called from any thread when damage is found.
        slice_s: How long a long-running entry works before it yields to the event loop.

    Raises:
        UpgradeNeeded: A newer version wrote the file.
        DamagedError: The file is damaged, and no other node has a copy.
    """

    def __init__(
        self,
        name: str,
        folder: Path,
        open_state: Callable[[Path], SqliteState],
        tables: Callable[[SqliteState], TablesT],
        *,
        has_others: Callable[[], bool] = lambda: True,
        slice_s: float = 0.0,
    ) -> None:
        self.name = name
        self._slice_s = slice_s
        self._folder, self._damaged_folder = folder, folder.with_name(f"{folder.name}.damaged")
        self._has_others = has_others
        if file_checks.exists(folder / DAMAGE_MARKER) and has_others():
            self._quarantine()
        try:
            self._state = open_state(folder)
        except DamagedError:
            if not has_others():
                raise
            self._quarantine()
            self._state = open_state(folder)
        self._disk = RealDisk(folder)
        self._tables = tables(self._state)
        self._damage: DamagedError | None = None
        self.on_damage: Callable[[DamagedError], None] = lambda error: None
        self._view: StateView | None = None  # taken at the last check entry
        self._results_recorded = 0  # results recorded, counted for periodic pruning
        self._required_entry: tuple[int, int] | None = None
        made: object = self._tables
        self._incremental = made if isinstance(made, IncrementalTables) else None
        self._long: LongEntry | None = None
        self._next_replayed = 0  # the next entry in the file that replay has yet to reach; 0 if none
        with self._damage_guard():
            self._next_replayed = self._entry_after(0)

    def _quarantine(self) -> None:
        shutil.rmtree(self._damaged_folder, ignore_errors=True)
        self._folder.rename(self._damaged_folder)

    def reading(self) -> AbstractContextManager[TablesT]:
        """Return a context that yields the tables for reading, and discards the file if a read finds damage.

        Raises:
            DamagedError: `damaged.state`.
            NoSpace: A full disk has undone applied entries, and still has no room for them.
        """
        if self._state.is_behind:
            self.flush()
        return self.maintaining()

    def maintaining(self) -> AbstractContextManager[TablesT]:
        """Like `reading`, for a caller that calls `flush` before it relies on the rows."""
        return _DamageGuard(self, self._tables)

    def _damage_guard(self) -> AbstractContextManager[None]:
        return _DamageGuard(self, None)

    def check_damage(self) -> None:
        """Raise the recorded error if the file was found to be damaged."""
        if self._damage is not None:
            raise self._damage

    def discard(self, error: DamagedError) -> None:
        """Mark the file as damaged and have the node restart without it, if another node can supply a copy."""
        if self._damage is None and self._has_others():
            self._damage = error
            self._mark_damaged()
            self.on_damage(error)

    def _mark_damaged(self) -> None:
        with suppress(OSError):  # without the marker, the next boot finds the damage itself
            (self._folder / DAMAGE_MARKER).touch()

    # --- applying entries ---------------------------------------------------------------------------------------

    @property
    def in_transaction(self) -> bool:
        """Whether a transaction is open, as it also is between the steps of a long-running entry."""
        return self._state.in_transaction

    @contextmanager
    def batch(self) -> Iterator[None]:
        """Run the block in one SQLite transaction, and discard the file if BEGIN or COMMIT finds it corrupt.

        An error raised inside the block does not discard the file, because it may come from another state machine.
        """
        within: BaseException | None = None
        try:
            with self._state.batch():
                try:
                    yield
                except BaseException as error:
                    within = error
                    raise
        except DamagedError as error:
            if within is None:
                self.discard(error)
            raise

    def run(self, payload: bytes, context: Context) -> Result:
        """Apply an entry, or return its recorded result on replay. Raises as `Part.run`, or DamagedError."""
        with self._damage_guard():
            if self._long is not None:
                assert self._long.context == context, "nothing else is applied meanwhile"
                return self._resume(self._long, payload)
            if self._state.is_behind:
                self._state.flush()
            if self._state.metadata and context.term < self.gap_term:
                return _GIVEN_UP
            if context.index <= self._state.applied:
                return self._replay_result(context)
            if self._state.is_checkpoint_overdue:
                if self._disk.free_bytes() < CHECKPOINT_ROOM_BYTES:
                    raise NoSpace("the disk is full", why=f"cannot checkpoint the {self.name} data")
                raise Unfinished
            if self._incremental is not None and payload != CHECK and self._incremental.takes_long(payload):
                if self._state.in_transaction:  # a long entry needs its own transaction
                    raise Unfinished
                steps = self._incremental.steps(payload, context)
                return self._resume(LongEntry(self._state, context, steps, self._record_result), payload)
            with self._state.batch(can_defer=payload != CHECK):
                result = self._apply(payload, context)
            self._state.note_reported(
                ReportedEntry(context.index, context.term, partial(self._apply, payload, context))
            )
            if payload == CHECK:
                self._close_view()
                self._view = self._state.view()
            return result

    def _apply(self, payload: bytes, context: Context) -> Result:
        result = Done("") if payload == CHECK else self._tables.run(payload, context)
        self._record_result(result, context)
        return result

    def _record_result(self, result: Result, context: Context) -> None:
        self._state.run(_INSERT_RESULT, (context.index, context.term, encode_result(result)))
        self._prune_results()
        self._state.advance(context.index, context.term)

    def _resume(self, long: LongEntry, payload: bytes) -> Result:
        """Apply more steps of a long-running entry. Raises `Unfinished` until it is done."""
        self._long = None  # stays None if the step raises
        result = long.resume(self._slice_s)
        if result is None:
            self._long = long
            raise Unfinished
        if not isinstance(result, Done):
            assert self._incremental is not None, "no others have long entries"
            with self._state.batch():
                self._incremental.refuse(payload)
                self._record_result(result, long.context)
        return result

    def _abort_long_entry(self) -> None:
        """Roll back a Raft entry that is being applied in steps, if there is one.

        If its SQLite commit has begun, it finishes, and the file is then ahead of the Raft group's applied index.
        """
        long, self._long = self._long, None
        with suppress(NoSpace):  # a failed commit rolls it back too
            if long is not None and long.abort():
                self._next_replayed = long.context.index

    def take_view(self) -> _View | None:
        view, self._view = self._view, None
        return None if view is None else _View(view)

    def _close_view(self) -> None:
        if (view := self.take_view()) is not None:
            view.close()

    def _prune_results(self) -> None:
        self._results_recorded += 1
        if self._results_recorded % PRUNE_EVERY == 0:
            self._state.run(_PRUNE, (RESULTS_KEPT,))

    def _replay_result(self, context: Context) -> Result:
        known = self._state.row(_SELECT_RESULT, (context.index,)) if context.index == self._next_replayed else None
        if known is None or known[0] != context.term:
            raise _diverged_error(context.index)
        self._next_replayed = self._entry_after(context.index)
        assert isinstance(known[1], bytes), "the table is STRICT"
        return decode_result(known[1])

    def snapshot(self, at: int) -> bytes:
        if self._required_entry is not None:
            return _MARK.pack(*self._required_entry)
        if self._state.is_behind and (undone := self._state.last_reported) is not None:
            return _MARK.pack(undone.entry_index, undone.term)
        with self._damage_guard():
            last = self._state.row(_LAST, (at,)) if self._state.applied else None
        return b"" if last is None else _MARK.pack(*last)

    def check(self, payload: bytes) -> None:
        if len(payload) not in (0, _MARK.size):
            raise DamagedError(f"invalid snapshot marker for the {self.name} state", code="damaged.snapshot")

    def restore(self, payload: bytes) -> None:
        self.check(payload)
        self._abort_long_entry()
        self._state.forget_undone()
        index, term = _MARK.unpack(payload) if payload else (0, 0)
        with self._damage_guard():
            self._required_entry = None if not index or self.has(index, term) else (index, term)
            self._next_replayed = 0 if self._required_entry else self._entry_after(index)

    def accept_data_loss(self, term: int) -> None:
        assert self._required_entry is not None, "nothing is lacking"
        index, _ = self._required_entry
        was_tried = self._state.applied == index and self.has(index, self._stored_gap_term())
        if self._state.applied >= index and not was_tried:
            self._state.reset()  # the file is from another history
        with self._state.batch():
            if isinstance(self._tables, GaplessTables):
                self._tables.discard_unfinished()
                self._state.metadata = term.to_bytes(8, "big")
                self._state.run("DELETE FROM answers WHERE entry = ?", (index,))  # left by an earlier attempt
            self._state.run(_INSERT_RESULT, (index, term, encode_result(Done(""))))
            self._state.advance(index, term)
        self.checkpoint()
        self._required_entry, self._next_replayed = None, 0

    def _stored_gap_term(self) -> int:
        return int.from_bytes(self._state.metadata, "big")

    @property
    def gap_term(self) -> int:
        """The Raft term of the last forced recovery that accepted losing this file's data, or 0.

        Only state machines whose entries depend on earlier ones (`GaplessTables`) record it.
        """
        return 0 if self._required_entry else self._stored_gap_term()

    def restore_gap(self, terms: Container[int]) -> None:
        if (
            self._required_entry
            and self._stored_gap_term() in terms
            and self.has(self._required_entry[0], self._stored_gap_term())
        ):
            with self._damage_guard():
                self._next_replayed = self._entry_after(self._required_entry[0])
            self._required_entry = None

    @property
    def required_entry(self) -> tuple[int, int] | None:
        return self._required_entry

    @property
    def applied(self) -> int:
        return self._state.applied

    def has(self, index: int, term: int) -> bool:
        with self._damage_guard():
            known = self._state.row(_SELECT_RESULT, (index,)) if self._state.applied else None
        return known is not None and known[0] == term

    def is_ahead(self, applied: int) -> bool:
        with self._damage_guard():
            if self._next_replayed and self._next_replayed <= applied:
                raise _diverged_error(self._next_replayed)
        return self._next_replayed > 0

    def _entry_after(self, index: int) -> int:
        """Return the index of the first entry after `index` that was applied to the file; 0 if none."""
        if self._state.applied <= index:
            return 0
        row = self._state.row(_NEXT, (index,))
        assert row is not None, "a minimum has a row"
        return row[0] if isinstance(row[0], int) else 0

    # --- the file ---------------------------------------------------------------------------------------------

    def create_file(self) -> None:
        """Create the state file now instead of at the first entry. Call it in a thread."""
        with self._damage_guard():
            self._state.create_file()

    @property
    def has_room(self) -> bool:
        return self._disk.free_bytes() > ROOM_BYTES and not self._state.is_checkpoint_overdue

    def disk_space(self) -> tuple[int, int]:
        """Return the free bytes on the disk, and the size of the state."""
        return self._disk.free_bytes(), self._state.size_bytes

    @property
    def has_long_wal(self) -> bool:
        """Whether the write-ahead log has outgrown a routine checkpoint, as it does while a reader holds it back."""
        return self._state.needs_checkpoint and self._state.wal_pages > 2 * CHECKPOINT_PAGES

    def growth_bytes(self) -> int:
        """Return the part of the free disk space that the next checkpoint needs."""
        with self._damage_guard():
            return self._state.growth_bytes

    def unused_bytes(self) -> int:
        """Return the size of the file's free pages, which new rows reuse."""
        with self._damage_guard():
            row = self._state.row(_UNUSED_BYTES)
        assert row is not None and isinstance(row[0], int), "each pragma has one row"
        return row[0]

    def watch_undone(self, callback: Callable[[], None]) -> None:
        """Set the function that is called when a full disk undoes applied entries, which other connections miss."""
        self._state.on_behind = callback

    def deferred_commits(self) -> DeferredCommits:
        """Create the object that delays this file's SQLite commits, so that several Raft entries share one.

        Call it once, from the code that knows when other connections read.
        """
        return DeferredCommits(self._state, lambda: self.has_room)

    @property
    def needs_checkpoint(self) -> bool:
        return self._state.needs_checkpoint

    def flush(self) -> int:
        """Commit deferred changes, and return the number of pages in the write-ahead log."""
        self._state.flush()
        return self._state.wal_pages

    @property
    def is_checkpoint_overdue(self) -> bool:
        return self._state.is_checkpoint_overdue

    def schedule_wal_truncation(self) -> None:
        with self._damage_guard():
            self._state.schedule_wal_truncation()

    def checkpoint(self) -> None:
        reported = self._state.last_reported  # read first, because a rollback lowers `applied`
        applied = max(0 if reported is None else reported.entry_index, self._state.applied)
        for _ in range(CHECKPOINT_TRIES):
            try:
                self._state.checkpoint()
            except DamagedError:  # this thread cannot call `on_damage`; the error itself ends the run
                if self._has_others():
                    self._mark_damaged()
                raise
            if self._state.durable >= applied:
                return
            if self._state.is_behind:
                raise NoSpace("the disk is full", why=f"cannot write the {self.name} data")
            time.sleep(CHECKPOINT_PAUSE_S)  # in a thread; the writer will pause soon
        raise NoSpace(f"cannot checkpoint the {self.name} state", why="the file is being written continuously")

    def copier(self) -> Callable[[], StateCopy]:
        return self._state.view().copy

    def receive(self) -> ReceivedCopy:
        return self._state.receive()

    def prepare(self, received: ReceivedPart) -> Callable[[], None]:
        assert isinstance(received, ReceivedCopy), "what is taken was received here"
        required = self._required_entry
        self._state.prepare(received)

        def install() -> None:
            if required is None or self._required_entry != required:
                return  # a different copy is needed by now, or none
            self._state.install_prepared()
            if self.has(*required):
                self._next_replayed = self._entry_after(required[0])
                self._required_entry = None
                shutil.rmtree(self._damaged_folder, ignore_errors=True)

        return install

    def close_file(self) -> None:
        """Close the file; it is reopened on demand."""
        self._abort_long_entry()
        self._state.close_file()


class _DamageGuard[ValueT]:
    """A context that discards the state file on DamagedError. It is a class for speed: requests enter it often."""

    __slots__ = ("_part", "_value")

    def __init__(self, part: SqlitePart[Any], value: ValueT) -> None:
        self._part = part
        self._value = value

    def __enter__(self) -> ValueT:
        self._part.check_damage()
        return self._value

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, DamagedError):
            self._part.discard(error)


class _View:
    """A read snapshot of a state machine's SQLite file, hashed to compare replicas; implements `PartView`."""

    def __init__(self, view: StateView) -> None:
        self._view = view

    @property
    def applied(self) -> int:
        return self._view.head.applied

    def compute_digest(self) -> bytes:
        """Return the schema version and a hash of the rows, for comparing replicas.

        The table of past Raft entries' results is omitted, because nodes prune it independently.
        """
        with self._view as view:
            found = view.digest(exclude=frozenset({"answers"}))
        return b"%d:%b" % (found.tables, found.digest)

    def close(self) -> None:
        self._view.close()


def _diverged_error(index: int) -> DamagedError:
    """Return the error for a SQLite file whose applied entries differ from the Raft log, as after a recovery."""
    return DamagedError(f"a state file diverges from the Raft log at entry {index}", code="damaged.state")
