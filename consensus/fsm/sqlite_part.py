"""A stored part in a file of SQLite: see `parts` for what it owes the ledger, `sqlite_state` for the file.

In one transaction stand an entry's effect, its answer, and how far the file is. The answers of the last entries are
kept: a node that starts again comes by them once more.

    parts/files/            the state
    parts/files.damaged/    the one before, which was damaged; kept until a copy from elsewhere has taken its place
"""

from __future__ import annotations

import shutil
import struct
import time
from collections.abc import Callable, Container, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Generic, TypeVar

from consensus.fsm.deferred_commits import DeferredCommits
from consensus.fsm.long_entry import LongEntry
from consensus.fsm.part_tables import GaplessTables, PartTables, PatientTables
from consensus.fsm.parts import CHECK, ReceivedPart
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_copies import ReceivedCopy, StateCopy, StateView
from consensus.ledger.ledger_entries import Done, Result, decode_result, encode_result
from consensus.ledger.ledger_facts import Context, refused
from consensus.log.disk import NoSpace, RealDisk
from consensus.replica.group_effects import Unfinished
from mesh.errors import DamagedError

ANSWER_TABLES = (
    "CREATE TABLE answers (entry INTEGER PRIMARY KEY, term INTEGER NOT NULL, result BLOB NOT NULL) STRICT",
)
"""To stand in the `Tables` of every such part."""

ANSWERS_KEPT = 100_000
"""The ledger takes a snapshot every 10,000 entries, and may have to begin with the one before the last; and whoever
fetches a copy has been given a snapshot some time before."""

MARKED = "damaged"
"""A file that says so."""

SETTLE_TRIES = 100
SETTLE_PAUSE_S = 0.1

FORGET_EVERY = 1000

ROOM_BYTES = 64 * 1024 * 1024
"""More than a batch ever writes."""

CHECKPOINT_ROOM_BYTES = 1024 * 1024
"""With less free space, an overdue checkpoint is taken to be waiting for room."""

_MARK = struct.Struct(">QQ")
"""Of the last entry: index and term name it, and all before it, for ever."""

_GIVEN_UP = refused("recover.given-up", "this change was given up, with those before it, when the mesh was recovered")

_ANSWERED = "INSERT INTO answers VALUES (?, ?, ?)"
_ANSWER = "SELECT term, result FROM answers WHERE entry = ?"
_LAST = "SELECT entry, term FROM answers WHERE entry <= ? ORDER BY entry DESC LIMIT 1"
_NEXT = "SELECT min(entry) FROM answers WHERE entry > ?"
_FORGET = "DELETE FROM answers WHERE entry <= (SELECT entry FROM answers ORDER BY entry DESC LIMIT 1 OFFSET ?)"


TablesT = TypeVar("TablesT", bound=PartTables)
GivenT = TypeVar("GivenT")


class SqlitePart(Generic[TablesT]):
    """Made at each start; its file outlives that.

    A file that turns out to be damaged is marked so: from then on each call raises that, the start ends, and the next
    one begins without it. Where nobody else has another, a file with a damaged page is better than none: then whatever
    needs that page fails, and nothing else.

    Args:
        name: Of the part.
        folder: Of its file and of nothing else.
        open_state: Opens what lies there.
        tables: Made on an opened state.
        has_others: Whether there are nodes that could give a copy; asked when damage is met, by any thread.
        stint_s: So long one step of a long entry follows the other before the loop has a turn.

    Raises:
        UpgradeNeeded: A newer program wrote the file.
        DamagedError: It is damaged, and there are no others.
    """

    def __init__(
        self,
        name: str,
        folder: Path,
        open_state: Callable[[Path], SqliteState],
        tables: Callable[[SqliteState], TablesT],
        *,
        has_others: Callable[[], bool] = lambda: True,
        stint_s: float = 0.0,
    ) -> None:
        self.name = name
        self._stint_s = stint_s
        self._folder, self._aside = folder, folder.with_name(f"{folder.name}.damaged")
        self._has_others = has_others
        if (folder / MARKED).exists() and has_others():
            self._set_aside()
        try:
            self._state = open_state(folder)
        except DamagedError:
            if not has_others():
                raise
            self._set_aside()
            self._state = open_state(folder)
        self._disk = RealDisk(folder)
        self._tables = tables(self._state)
        self._damage: DamagedError | None = None
        self.on_damage: Callable[[DamagedError], None] = lambda error: None
        self._view: StateView | None = None  # of the last check
        self._answers = 0  # since some were forgotten
        self._wanted: tuple[int, int] | None = None
        made: object = self._tables
        self._patient = made if isinstance(made, PatientTables) else None
        self._long: LongEntry | None = None
        self._awaited = 0  # the next entry that the file has had and the ledger is still to come by; 0: none
        with self._minding():
            self._awaited = self._entry_after(0)

    def _set_aside(self) -> None:
        shutil.rmtree(self._aside, ignore_errors=True)
        self._folder.rename(self._aside)

    def reading(self) -> AbstractContextManager[TablesT]:
        """The tables as they are now.

        Raises:
            DamagedError: `damaged.state`.
        """
        return _Minding(self, self._tables)

    def _minding(self) -> AbstractContextManager[None]:
        return _Minding(self, None)

    def check_damage(self) -> None:
        """Raise what has made this file no good, if something has."""
        if self._damage is not None:
            raise self._damage

    def discard(self, error: DamagedError) -> None:
        """This file is no good: the next start begins without it, and this one has to end."""
        if self._damage is None and self._has_others():
            self._damage = error
            self._mark()
            self.on_damage(error)

    def _mark(self) -> None:
        with suppress(OSError):  # without the mark the next start finds out by itself
            (self._folder / MARKED).touch()

    # --- as a part of the ledger ------------------------------------------------------------------------------

    @property
    def is_changing(self) -> bool:
        """Whether a `batch` is open, which stays so between the steps of an entry that takes long."""
        return self._state.is_changing

    @contextmanager
    def batch(self) -> Iterator[None]:
        """Damage that its beginning or its end meets is this file's; what is raised within may be another part's."""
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
        """See `Part`. Raises DamagedError as `reading` does."""
        with self._minding():
            if self._long is not None:
                assert self._long.context == context, "nothing else is applied meanwhile"
                return self._go_on(self._long, payload)
            if self._state.note and context.term < self.gap_term:
                return _GIVEN_UP
            if context.index <= self._state.applied:
                return self._answer_again(context)
            if self._state.is_overdue:
                if self._disk.free_bytes() < CHECKPOINT_ROOM_BYTES:
                    raise NoSpace("the disk is full", why=f"cannot checkpoint the {self.name} data")
                raise Unfinished
            if self._patient is not None and payload != CHECK and self._patient.takes_long(payload):
                if self._state.is_changing:  # with others: it has to be alone
                    raise Unfinished
                steps = self._patient.steps(payload, context)
                return self._go_on(LongEntry(self._state, context, steps, self._note), payload)
            with self._state.batch(can_wait=True):
                result = Done("") if payload == CHECK else self._tables.run(payload, context)
                self._note(result, context)
            if payload == CHECK:
                self._close_view()
                self._view = self._state.view()
            return result

    def _note(self, result: Result, context: Context) -> None:
        self._state.run(_ANSWERED, (context.index, context.term, encode_result(result)))
        self._forget_some()
        self._state.advance(context.index, context.term)

    def _go_on(self, long: LongEntry, payload: bytes) -> Result:
        """Do a bit more of it; raises `Unfinished` until it is done."""
        self._long = None  # and so it stays if this raises
        result = long.go_on(self._stint_s)
        if result is None:
            self._long = long
            raise Unfinished
        if not isinstance(result, Done):
            assert self._patient is not None, "no others have long entries"
            with self._state.batch():
                self._patient.refuse(payload)
                self._note(result, long.context)
        return result

    def _give_up(self) -> None:
        """Take back what a long entry has done so far. If it is too late for that, the file is ahead of the ledger."""
        long, self._long = self._long, None
        with suppress(NoSpace):  # then it is taken back after all
            if long is not None and long.break_off():
                self._awaited = long.context.index

    def take_view(self) -> _View | None:
        view, self._view = self._view, None
        return None if view is None else _View(view)

    def _close_view(self) -> None:
        if (view := self.take_view()) is not None:
            view.close()

    def _forget_some(self) -> None:
        self._answers += 1
        if self._answers % FORGET_EVERY == 0:
            self._state.run(_FORGET, (ANSWERS_KEPT,))

    def _answer_again(self, context: Context) -> Result:
        known = self._state.row(_ANSWER, (context.index,)) if context.index == self._awaited else None
        if known is None or known[0] != context.term:
            raise _other_history(context.index)
        self._awaited = self._entry_after(context.index)
        assert isinstance(known[1], bytes), "the table is STRICT"
        return decode_result(known[1])

    def snapshot(self, at: int) -> bytes:
        if self._wanted is not None:
            return _MARK.pack(*self._wanted)
        with self._minding():
            last = self._state.row(_LAST, (at,)) if self._state.applied else None
        return b"" if last is None else _MARK.pack(*last)

    def check(self, payload: bytes) -> None:
        if len(payload) not in (0, _MARK.size):
            raise DamagedError(f"invalid snapshot marker for the {self.name} state", code="damaged.snapshot")

    def restore(self, payload: bytes) -> None:
        self.check(payload)
        self._give_up()
        index, term = _MARK.unpack(payload) if payload else (0, 0)
        with self._minding():
            self._wanted = None if not index or self.has(index, term) else (index, term)
            self._awaited = 0 if self._wanted else self._entry_after(index)

    def go_without(self, term: int) -> None:
        assert self._wanted is not None, "nothing is lacking"
        index, _ = self._wanted
        was_tried = self._state.applied == index and self.has(index, self._noted_gap())
        if self._state.applied >= index and not was_tried:
            self._state.throw_away()  # it is of another history
        with self._state.batch():
            if isinstance(self._tables, GaplessTables):
                self._tables.break_off()
                self._state.note = term.to_bytes(8, "big")
                self._state.run("DELETE FROM answers WHERE entry = ?", (index,))  # of that try
            self._state.run(_ANSWERED, (index, term, encode_result(Done(""))))
            self._state.advance(index, term)
        self.settle()
        self._wanted, self._awaited = None, 0

    def _noted_gap(self) -> int:
        return int.from_bytes(self._state.note, "big")

    @property
    def gap_term(self) -> int:
        """See `GaplessPart`; only `GaplessTables` get one."""
        return 0 if self._wanted else self._noted_gap()

    def recall_gap(self, terms: Container[int]) -> None:
        if self._wanted and self._noted_gap() in terms and self.has(self._wanted[0], self._noted_gap()):
            with self._minding():
                self._awaited = self._entry_after(self._wanted[0])
            self._wanted = None

    @property
    def wanted(self) -> tuple[int, int] | None:
        return self._wanted

    @property
    def applied(self) -> int:
        return self._state.applied

    def has(self, index: int, term: int) -> bool:
        with self._minding():
            known = self._state.row(_ANSWER, (index,)) if self._state.applied else None
        return known is not None and known[0] == term

    def is_ahead(self, applied: int) -> bool:
        with self._minding():
            if self._awaited and self._awaited <= applied:
                raise _other_history(self._awaited)
        return self._awaited > 0

    def _entry_after(self, index: int) -> int:
        """The next one that the file has had; 0: none."""
        if self._state.applied <= index:
            return 0
        row = self._state.row(_NEXT, (index,))
        assert row is not None, "a minimum has a row"
        return row[0] if isinstance(row[0], int) else 0

    # --- the file ---------------------------------------------------------------------------------------------

    def make(self) -> None:
        """For a thread: have a file, which a part gets with its first entry otherwise."""
        with self._minding():
            self._state.make()

    @property
    def has_room(self) -> bool:
        return self._disk.free_bytes() > ROOM_BYTES and not self._state.is_overdue

    def deferred_commits(self) -> DeferredCommits:
        """For whoever knows when the file is read by others; once."""
        return DeferredCommits(self._state, lambda: self.has_room)

    @property
    def is_grown(self) -> bool:
        return self._state.is_unsettled

    def flush(self) -> int:
        """Commit what was deferred, and tell how many pages the write-ahead log has then."""
        self._state.flush()
        return self._state.log_pages

    @property
    def is_overdue(self) -> bool:
        return self._state.is_overdue

    def mind_long_log(self) -> None:
        with self._minding():
            self._state.mind_long_log()

    def settle(self) -> None:
        applied = self._state.applied
        for _ in range(SETTLE_TRIES):
            try:
                self._state.settle()
            except DamagedError:  # in a thread, which can tell nobody else; it ends the start
                if self._has_others():
                    self._mark()
                raise
            if self._state.durable >= applied:
                return
            time.sleep(SETTLE_PAUSE_S)  # in a thread: whoever writes pauses soon
        raise NoSpace(f"cannot checkpoint the {self.name} state", why="the file is being written continuously")

    def give(self) -> Callable[[], StateCopy]:
        return self._state.view().copy

    def receive(self) -> ReceivedCopy:
        return self._state.receive()

    def prepare(self, received: ReceivedPart) -> Callable[[], None]:
        assert isinstance(received, ReceivedCopy), "what is taken was received here"
        wanted = self._wanted
        self._state.prepare(received)

        def take() -> None:
            if wanted is None or self._wanted != wanted:
                return  # another one is wanted by now, or none
            self._state.become()
            if self.has(*wanted):
                self._awaited = self._entry_after(wanted[0])
                self._wanted = None
                shutil.rmtree(self._aside, ignore_errors=True)

        return take

    def rest(self) -> None:
        """Close the file; whatever needs it opens it again."""
        self._give_up()
        self._state.rest()


class _Minding(Generic[GivenT]):
    """Whoever finds damage within ends this start. It is entered several times with each request, and no generator."""

    __slots__ = ("_given", "_part")

    def __init__(self, part: SqlitePart[Any], given: GivenT) -> None:
        self._part = part
        self._given = given

    def __enter__(self) -> GivenT:
        self._part.check_damage()
        return self._given

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, DamagedError):
            self._part.discard(error)


class _View:
    """See `PartView`."""

    def __init__(self, view: StateView) -> None:
        self._view = view

    @property
    def applied(self) -> int:
        return self._view.head.applied

    def take_digest(self) -> bytes:
        """Answers are no part of it: each node forgets them when it likes."""
        with self._view as view:
            found = view.digest(leave_out=frozenset({"answers"}))
        return b"%d:%b" % (found.tables, found.digest)

    def close(self) -> None:
        self._view.close()


def _other_history(index: int) -> DamagedError:
    """Of an epoch that was given up, perhaps."""
    return DamagedError(f"a state file diverges from the Raft log at entry {index}", code="damaged.state")
