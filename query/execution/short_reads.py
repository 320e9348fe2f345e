"""Queries that are over within some microseconds: found on the loop at once, for all sessions of a process.

They have a connection of their own, with a large cache: a session's own one would have to read and to unseal each page
for itself. What a session has changed, or defined for itself alone, is not seen here.

Which queries are short is asked of SQLite: each step of its program has to be short, whatever the rows are. So a sort
is none, nor are most functions. How many steps there are is seen when time is up: such a query is not tried again.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from math import inf
from typing import TYPE_CHECKING

import apsw
from trio.lowlevel import in_trio_run

from mesh.dataclass import dataclass
from query.access import Access
from query.catalog.catalog import Catalog
from query.catalog.catalog_reader import CatalogReader
from query.context.settings import Moment
from query.emit.queries import Written
from query.execution.connection import Connection
from query.execution.own_rows import Changed, with_own
from query.prepared import Row
from query.shards.writing.rechecks import stamp_query
from query.types import Value

if TYPE_CHECKING:
    from query.execution.plans import Place

ENDS_WITHIN_S = 0.001
"""A short one takes a hundredth of that; others wait meanwhile."""

STEPS = 1000
"""Of SQLite's program between two looks at the clock: some 50 µs."""

NOT_SEEN = 0.0

ROWS_MAX = 200
CACHE_BYTES = 32 * 1024 * 1024
KNOWN_MAX = 1000

SHORT_STEPS = """
    Init Goto Gosub Return Transaction Halt Noop Explain Trace ReleaseReg CollSeq Once BeginSubrtn OpenRead ReopenIdx
    Close TableLock Integer Int64 Real String8 String Null Blob Variable Move Copy SCopy IntCopy ResultRow Column Rowid
    IdxRowid Affinity RealAffinity MustBeInt Cast Eq Ne Lt Le Gt Ge ElseEq Compare Jump Permutation And Or Not BitAnd
    BitOr BitNot ShiftLeft ShiftRight Add Subtract Multiply Divide Remainder AddImm IsTrue If IfNot IsNull NotNull
    IsType ZeroOrNull IfPos IfNotZero DecrJumpZero OffsetLimit SeekLT SeekLE SeekGE SeekGT SeekHit SeekScan SeekRowid
    IfNotOpen IfNoHope NoConflict NotFound Found NotExists Last Rewind Next Prev DeferredSeek FinishSeek IdxLE IdxGT
    IdxLT IdxGE NullRow OpenEphemeral MakeRecord NewRowid Insert
    Concat
"""
"""Of SQLite's programs. Source: sqlite.org/opcode.html."""

_SHORT = frozenset(SHORT_STEPS.split())


LIGHT = frozenset(("pg_unscaled", "pg_text_of"))
"""Functions of ours by which numbers are read as they are stored: some microseconds each."""

QUICK = LIGHT | frozenset(
    (
        *(f"pg_int{kinds}{does}" for kinds in ("2", "4", "8", "24", "42", "48", "84") for does in ("pl", "mi", "mul")),
        *("pg_i4toi2", "pg_int82", "pg_int84", "pg_gen_random_uuid", "pg_current_user"),
        *("pg_nextval_oid", "pg_nextval_identity"),
        *("pg_now", "pg_timestamptz_timestamp", "pg_timestamptz_date"),
        *("pg_varchar", "pg_bpchar", "pg_bpchar_storable", "pg_numeric", "pg_scaled", "pg_key_of"),
    )
)
"""Others that changes are full of. What they are given has come in one packet, if it is a text."""


@dataclass(frozen=True, slots=True)
class ShortRead:
    """A query that was understood, and for which catalog and place: elsewhere it may mean something else."""

    written: Written
    stored: Catalog
    place: Place
    tables: frozenset[int]  # that it reads


class ShortReads:
    """Those of one process. Threads may ask for `stamp` and `row_with`; all else is for the loop.

    Args:
        access: To the node.
        catalogs: That statements are understood by.
    """

    def __init__(self, access: Access, catalogs: CatalogReader) -> None:
        self._access = access
        self._catalogs = catalogs
        self._connection: Connection | None = None
        self._sqlite: apsw.Connection | None = None  # of that
        self._aside: list[Connection] = []  # that no thread has at the moment
        self._known: OrderedDict[str, bool] = OrderedDict()  # whether it is short, by SQLite's text
        self._looked_at = -1  # the state of the tables that has the newest catalog
        self._ends = NOT_SEEN  # the query at work, by the processor's time

    def is_short(self, written: Written) -> bool:
        """Whether `rows` may try it."""
        known = self._known.get(written.text)
        if known is None:
            self._ends = inf  # SQLite may have to read all definitions first
            connection = self._connected()
            connection.provide(written.functions, written.system)
            try:
                steps = connection.sqlite.execute(f"EXPLAIN {written.text}", (None,) * written.inputs)
                known = all(map(_is_short, steps))
            except (apsw.SQLError, UnicodeDecodeError):
                known = False  # it is about a session's own tables; or has a constant of bytes, which is no text
            self._note(written.text, is_short=known)
        return known

    def _note(self, text: str, *, is_short: bool) -> None:
        self._known[text] = is_short
        if len(self._known) > KNOWN_MAX:
            self._known.popitem(last=False)

    def rows(
        self,
        read: ShortRead,
        inputs: Sequence[Value],
        own: Sequence[Changed] = (),
        moment: Callable[[], Moment] | None = None,
    ) -> Sequence[Row] | None:
        """All that was committed anywhere by now counts. None: it has to be executed in the usual way.

        Args:
            read: For the newest catalog that is known here. If it reads no tables, that is for the caller to mind.
            inputs: Its parameters.
            own: What the transaction has changed in its tables.
            moment: For functions that are told of it.

        Raises:
            SqlError, NoValueLeft: By functions.
        """
        written, sqlite, connection = read.written, self._sqlite, self._connection
        if sqlite is None or connection is None or (read.tables and not self._access.is_newest()):
            return None
        text, inputs = written.text, inputs[: written.inputs]
        if own:
            told = with_own(text, written.inputs, own)
            if told is None or self._known.get(told[0]) is False:
                return None
            text, inputs = told[0], (*inputs, *told[1])
        if moment is not None:
            connection.begin(moment)
        self._ends = NOT_SEEN
        try:
            found = sqlite.execute(text, inputs).fetchall()
        except apsw.Error:  # whatever it is, there it is met again, and told; most often that it takes long
            self._note(text, is_short=False)
            return None
        if len(found) > ROWS_MAX:
            return None
        # The catalog may be another one by now. Whoever stood still meanwhile has to ask the others.
        is_known = sqlite.data_version("store") == self._looked_at or self._look_at(sqlite, read.stored)
        return found if is_known and (not read.tables or self._access.is_newest()) else None

    def knows_catalog(self, read: ShortRead) -> bool:
        """Whether it is still the present one here. Who has read no table has not looked at the file either, and SQLite
        tells of changes only when it does."""
        return bool(read.tables) or (self._sqlite is not None and self._look_at(self._sqlite, read.stored))

    @property
    def known_catalog(self) -> Catalog | None:
        """The newest one that a session has read. Threads may ask for it."""
        return self._catalogs.newest

    def newest_catalog(self) -> Catalog:
        """As everybody sees it now."""
        self._ends = inf
        return self._catalogs.read(self._connected().sqlite)

    def stamp(self, table: int, row: int, known: int = 0) -> int | None:
        """Of a row as everybody sees it now; None: it is gone, or its table is.

        Args:
            known: The stamp that the transaction has read. It is returned for an unchanged row that only holders have.
        """
        return self._number(stamp_query(self._catalogs.newest, table), (row, known))

    def has_lost_key(self, table: int, row: int, stamp: int, match: str, key: Sequence[Value]) -> bool:
        """Return whether a row that had this key and stamp has changed, and no row has the key now."""
        return self.stamp(table, row, stamp) != stamp and self.row_with(table, match, key) is None

    def row_with(self, table: int, match: str, key: Sequence[Value]) -> int | None:
        """The number of the row for which SQLite finds this to be true now; None: there is none.

        Of a sharded table only buffered rows count. They include all that changed after the transaction began.
        """
        return self._number(f"SELECT _id FROM t{table} WHERE {match}", key)

    def numbers(self, text: str, inputs: Sequence[Value]) -> Sequence[Sequence[int]]:
        """What a short query of ours finds now; nothing if its table is gone, or another one."""
        self._ends = inf
        try:
            return list(self._connected().sqlite.execute(text, inputs))
        except apsw.SQLError:
            return ()

    def _number(self, text: str, inputs: Sequence[Value]) -> int | None:
        found = (self.numbers if in_trio_run() else self._numbers_aside)(f"{text} LIMIT 1", inputs)
        return int(found[0][0]) if found and found[0][0] is not None else None

    def _numbers_aside(self, text: str, inputs: Sequence[Value]) -> Sequence[Sequence[int]]:
        """`numbers` for a thread. On the loop's connection it would block others, or keep them on its snapshot."""
        try:
            connection = self._aside.pop()
        except IndexError:
            connection = Connection(self._access.connect())
        try:
            found = list(connection.sqlite.execute(text, inputs))
        except apsw.SQLError:
            found = []
        self._aside.append(connection)
        return found

    def _look_at(self, sqlite: apsw.Connection, stored: Catalog) -> bool:
        """Whether the tables are in a state that has this catalog."""
        self._ends = inf
        is_same = self._catalogs.read(sqlite) is stored
        self._looked_at = sqlite.data_version("store") if is_same else -1
        return is_same

    def _connected(self) -> Connection:
        if self._connection is None:
            self._sqlite = self._access.connect()
            self._sqlite.pragma("cache_size", -(CACHE_BYTES // 1024), schema="store")
            self._sqlite.pragma("temp_store", "memory")  # there is no time to fill it
            self._sqlite.set_progress_handler(self._is_over, STEPS)
            self._connection = Connection(self._sqlite)
        return self._connection

    def _is_over(self) -> bool:
        """SQLite asks now and then whether to end the query.

        It counts the steps of all times that a statement was executed, so at first this one may have taken one of them.
        What counts is the time of the processor: a busy machine has this process stand still anywhere, and a query that
        was there at that moment would be taken for a long one by all who ask it later.
        """
        now = time.thread_time()
        if self._ends == NOT_SEEN:
            self._ends = now + ENDS_WITHIN_S
            return False
        return now > self._ends


def _is_short(step: Sequence[Value]) -> bool:
    """Whether a line of EXPLAIN tells of a short one; of a function it has the name, and how many arguments."""
    if step[1] in ("Function", "PureFunc"):  # `rtrim`: a parameter that is compared with a char(n)
        return step[5] == "rtrim(1)" or str(step[5]).partition("(")[0] in QUICK
    return step[1] in _SHORT
