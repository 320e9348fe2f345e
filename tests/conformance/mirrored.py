"""Two databases with the same tables, a real PostgreSQL's and ours, to be asked the same.

The tables are made and filled by the real server, in whatever way; `Mirror.refresh` copies what it then has.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import count, islice
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import apsw
import msgpack
import psycopg
from psycopg.pq import ExecStatus

from query.bind.context import Context
from query.bind.queries import Binder
from query.bind.simplifying import simplified
from query.catalog.catalog_reader import CatalogReader
from query.catalog.definitions import CATALOG, FIRST_OID, Column, Key, Table, View, ViewColumn
from query.context.settings import DEFAULT_SETTINGS, Settings, StatementContext
from query.emit.queries import Emitter, write_query
from query.errors import SqlError
from query.execution.connection import Connection
from query.execution.reading.sqlite_errors import translated
from query.parse import tree
from query.parse.statement import parse
from query.store.entries import SQL, Commit, ObjectChange, TableChanges
from query.store.numerics import key_of, scale_of, scaled
from query.types import NUMERIC, RECORD, Value
from query.values.codecs import codec_of
from tests.standalone_store import StandaloneStore

DATABASE, PUBLIC_SCHEMA, OWNER = "freecloud", 2200, 10
"""Of a new store."""

NUMBERS_FROM = 1_000_000
"""Added to the real server's numbers: the store gives out its own from 16384 on."""

ROWS_A_CHANGE = 2000

STATEMENTS_AT_ONCE = 500
"""On their way to the server: what it answers waits in memory meanwhile."""

EPOCH_S = 946_684_800
"""Of 2000-01-01, where PostgreSQL counts from."""

STEPS_MAX = 50_000
"""Of SQLite's machine, in thousands: a query that does not end is given up."""

RELATIONS = """
    select oid, relname, relkind = 'v' from pg_class
    where relkind in ('r', 'v') and relnamespace in ('public'::regnamespace, pg_my_temp_schema()) and not relispartition
    order by relkind, relnamespace = pg_my_temp_schema(), oid
"""
COLUMNS = """
    select attnum, attname, atttypid, atttypmod, attnotnull from pg_attribute
    where attrelid = %s and attnum > 0 and not attisdropped order by attnum
"""
KEYS = "select conname, conkey, contype = 'p' from pg_constraint where conrelid = %s and contype in ('p', 'u')"

PLAIN_SETTINGS = {
    "timezone": "UTC",
    "datestyle": "ISO, MDY",
    "intervalstyle": "postgres",
    "extra_float_digits": "1",
    "bytea_output": "hex",
}
"""In which rows are copied as text."""


@dataclass(frozen=True, slots=True)
class Answer:
    """What a query gave, as text; or why it gave nothing."""

    sqlstate: str = ""
    error: str = ""
    types: tuple[int, ...] = ()
    names: tuple[str, ...] = ()
    rows: tuple[tuple[str | None, ...], ...] = ()

    def in_one_form(self) -> Answer:
        """With one text for equal numbers: of 1.0 and 1.00 in a group anyone may stand for it."""
        numeric = [place for place, type_ in enumerate(self.types) if type_ == NUMERIC]

        def form(row: tuple[str | None, ...]) -> tuple[str | None, ...]:
            return tuple(
                value.rstrip("0").rstrip(".") if value and place in numeric and "." in value else value
                for place, value in enumerate(row)
            )

        return replace(self, rows=tuple(map(form, self.rows))) if numeric else self

    def difference(self, right: Answer, *, sorted_by: Sequence[int] | None = None) -> str:
        """What is not as in the right answer, in a few words; "" if all is the same.

        Args:
            sorted_by: The places of the columns that decide the order of rows, from 0; None: no order was asked for.
        """
        if self.sqlstate or right.sqlstate:
            if self.sqlstate == right.sqlstate:
                return ""
            instead = f", not {right.sqlstate} {right.error}" if right.sqlstate else ""
            return f"{self.sqlstate} {self.error}{instead}" if self.sqlstate else f"no error{instead}"
        if self.types != tuple(RECORD if type_ >= FIRST_OID else type_ for type_ in right.types):
            return "other types"
        if self.names != right.names:
            return "other names"
        if self.rows == right.rows:
            return ""
        if sorted(self.rows, key=repr) != sorted(right.rows, key=repr):
            return "other rows"
        if sorted_by is None:
            return ""
        ours, theirs = ([[row[place] for place in sorted_by] for row in rows] for rows in (self.rows, right.rows))
        return "" if ours == theirs else "another order"


@dataclass(frozen=True, slots=True)
class Asked:
    """A query, and what is wrong with our answer; "": nothing, "0A000 …": it was refused."""

    query: str
    cause: str


def sorted_by(query: tree.Query, names: Sequence[str]) -> tuple[int, ...] | None:
    """The first columns of an answer that its query sorts by, from 0, as far as names tell; None: it does not sort."""
    if not query.order:
        return None
    found: list[int] = []
    for key in query.order:
        match key.expression:
            case tree.Literal(kind="integer", text=text):
                found.append(int(text) - 1)
            case tree.Name(parts=(*_, name)) if name in names:
                found.append(names.index(name))
            case _:
                break
    return tuple(found)


class Mirror:
    """Both of them.

    Args:
        conninfo: Of the real server's database.
    """

    def __init__(self, conninfo: str) -> None:
        self.server = psycopg.connect(conninfo, autocommit=True)
        self._folder = TemporaryDirectory(prefix="mirror-")
        self._store = StandaloneStore(Path(self._folder.name))
        self._connection = Connection(self._store.connect())
        self._connection.sqlite.set_progress_handler(self._is_too_long, 1000)
        self._reader = CatalogReader()
        self._settings = DEFAULT_SETTINGS
        self._steps = 0
        self._numbers = count(NUMBERS_FROM)
        self._copied: dict[str, tuple[object, int]] = {}  # by name: what it looked like, and its number here
        self.skipped: dict[str, str] = {}
        """Tables and views that ours cannot have, and why."""

    def close(self) -> None:
        """Both are gone; the real one's tables stay."""
        self.server.close()
        self._connection.close()
        self._store.close()
        self._folder.cleanup()

    # --- asking -----------------------------------------------------------------------------------------------

    def run(self, statement: str, copied: str = "") -> str:
        """A statement for the real server alone; returns its SQLSTATE, "" if all went well.

        Args:
            copied: What COPY … FROM STDIN is given.
        """
        connection = self.server.pgconn
        result = connection.exec_(statement.encode())
        if result.status == ExecStatus.COPY_IN:
            connection.put_copy_data(copied.encode())
            connection.put_copy_end()
        elif result.status == ExecStatus.COPY_OUT:
            while connection.get_copy_data(0)[0] > 0:
                pass
        else:
            return _sqlstate(result)
        sqlstate = ""
        while (rest := connection.get_result()) is not None:
            sqlstate = sqlstate or _sqlstate(rest)
        return sqlstate

    @property
    def has_failed(self) -> bool:
        """Whether the real one's session is in a transaction that can only be rolled back."""
        return self.server.pgconn.transaction_status == psycopg.pq.TransactionStatus.INERROR

    def judge(self, query: str) -> Answer:
        """What the real server answers."""
        return answer_of(self.server.pgconn.exec_(query.encode()))

    def judge_all(self, statements: Iterable[str]) -> Iterator[Answer]:
        """What the real server answers to each; it goes on with the next ones while an answer is looked at."""
        connection, left = self.server.pgconn, iter(statements)
        connection.nonblocking = 0  # else libpq does not read while it sends, and both wait for each other
        connection.enter_pipeline_mode()

        def send(count: int) -> int:
            some = list(islice(left, count))
            for statement in some:
                connection.send_query_params(statement.encode(), None)
                connection.pipeline_sync()  # an error ends what stands before the next of these
            return len(some)

        waiting = send(STATEMENTS_AT_ONCE)
        while waiting:
            result = connection.get_result()
            assert result is not None
            while (rest := connection.get_result()) is None or rest.status != ExecStatus.PIPELINE_SYNC:
                pass
            waiting -= 1
            yield answer_of(result)
            if waiting <= STATEMENTS_AT_ONCE // 2:
                waiting += send(STATEMENTS_AT_ONCE // 2)
        connection.exit_pipeline_mode()
        connection.nonblocking = 1  # as psycopg has it

    def ask(self, query: str) -> Answer:
        """What ours answers."""
        try:
            return translated(partial(self._ask, query))
        except SqlError as error:
            return Answer(error.sqlstate, error.what)
        except apsw.InterruptError:
            return Answer("57014", "it takes too long")
        except Exception as error:
            return Answer("XX000", f"{type(error).__name__} {error}")

    def _is_too_long(self) -> bool:
        self._steps += 1
        return self._steps > STEPS_MAX

    def _ask(self, query: str) -> Answer:
        self._steps = 0
        written = parse(query)
        assert isinstance(written, tree.Query), "nothing else is asked here"
        catalog = self._reader.read(self._connection.sqlite)
        role = catalog.role(DATABASE)
        assert role is not None, "a store is born with it"
        context = Context(catalog, catalog.databases[DATABASE], role, settings=self._settings, may_fail=True)
        bound, failure = simplified(Binder(context).query(written, None), context)
        statement = write_query(Emitter(catalog), bound)
        if failure is not None:
            raise failure
        now_us = time.time_ns() // 1000 - EPOCH_S * 1_000_000
        settings = replace(self._settings, now_us=now_us)
        moment = StatementContext(settings, now_us, now_us, "postgres", "postgres", random=Random(6))
        self._connection.begin(lambda: moment)
        codecs = [(codec_of(output.type), output.typmod) for output in bound.outputs]

        def text(value: Value, place: int) -> str | None:
            codec, typmod = codecs[place]
            return None if value is None else codec.write_text(value, typmod, self._settings)

        rows = tuple(
            tuple(text(value, place) for place, value in enumerate(row[: len(codecs)]))
            for row in self._connection.run(statement, ())
        )
        outputs = bound.outputs
        return Answer("", "", tuple(one.type for one in outputs), tuple(one.name for one in outputs), rows)

    # --- copying ----------------------------------------------------------------------------------------------

    def refresh(self) -> None:
        """Ours has the tables, the views and the settings that the real one's session has now."""
        answers = self.judge_all(f"show {name}" for name in PLAIN_SETTINGS)
        shown = {name: answer.rows[0][0] or "" for name, answer in zip(PLAIN_SETTINGS, answers, strict=True)}
        style, _, order = shown["datestyle"].partition(", ")
        self._settings = Settings(
            shown["timezone"],
            style,
            order,
            shown["intervalstyle"],
            int(shown["extra_float_digits"]),
            shown["bytea_output"],
        )
        self._set(PLAIN_SETTINGS)
        try:
            self._copy()
        finally:
            self._set(shown)

    def _value(self, query: str) -> str:
        return self.judge(query).rows[0][0] or ""

    def _set(self, settings: Mapping[str, str]) -> None:
        texts = [f"set {name} = {value if name == 'datestyle' else repr(value)}" for name, value in settings.items()]
        assert not any(answer.sqlstate for answer in self.judge_all(texts)), texts

    def _copy(self) -> None:
        relations = {name: (oid, is_view) for oid, name, is_view in self.server.execute(RELATIONS.encode()).fetchall()}
        for name in self._copied.keys() - relations.keys():
            self._drop(name)
        self.skipped = {}
        seen = self.judge_all(_look(oid, name, is_view=is_view) for name, (oid, is_view) in relations.items())
        for (name, (oid, is_view)), looks in zip(relations.items(), list(seen), strict=True):
            try:
                if name in self._copied and self._copied[name][0] == looks:
                    continue
                self._drop(name)
                number = self._copy_view(oid, name) if is_view else self._copy_table(oid, name)
                self._copied[name] = looks, number
            except (SqlError, psycopg.Error) as error:
                self.skipped[name] = str(error)

    def _drop(self, name: str) -> None:
        if name not in self._copied:
            return
        number = self._copied.pop(name)[1]
        entry = self._reader.read(self._connection.sqlite).entry_of(number)
        self._commit(objects=(ObjectChange(number, entry, b""),))

    def _copy_table(self, oid: int, name: str) -> int:
        described = self.server.execute(COLUMNS, [oid]).fetchall()
        columns = tuple(Column(place, *each[1:]) for place, each in enumerate(described, 1))
        for column in columns:
            codec_of(column.type)
        places = {each[0]: place for place, each in enumerate(described, 1)}
        keys = tuple(
            Key(next(self._numbers), key_name, tuple(places[each] for each in numbers), primary)
            for key_name, numbers, primary in self.server.execute(KEYS, [oid]).fetchall()
        )
        table = Table(next(self._numbers), PUBLIC_SCHEMA, name, OWNER, columns, keys)
        stored = self._stored_rows(table)
        self._commit(objects=(ObjectChange(table.oid, 0, CATALOG.encode(table)),))
        made, numbers = self._store.part.applied, tuple(range(1, len(columns) + 1))
        for first in range(0, len(stored), ROWS_A_CHANGE):
            packed = msgpack.packb(stored[first : first + ROWS_A_CHANGE])
            self._commit(tables=(TableChanges(table.oid, made, numbers, packed),))
        return table.oid

    def _stored_rows(self, table: Table) -> list[list[Value]]:
        if not table.columns:
            return []
        selected = ", ".join(f"{_quoted(column.name)}::text" for column in table.columns)
        rows = self.judge(f"select {selected} from {_quoted(table.name)}").rows
        return [[_stored(value, column) for value, column in zip(row, table.columns, strict=True)] for row in rows]

    def _copy_view(self, oid: int, name: str) -> int:
        described = self.server.execute(COLUMNS, [oid]).fetchall()
        columns = tuple(ViewColumn(each[1], each[2], each[3]) for each in described)
        query = self._value(f"select pg_get_viewdef({oid})").rstrip("; ")
        view = View(next(self._numbers), PUBLIC_SCHEMA, name, OWNER, query, columns)
        self._commit(objects=(ObjectChange(view.oid, 0, CATALOG.encode(view)),))
        return view.oid

    def _commit(self, objects: Iterable[ObjectChange] = (), tables: Sequence[TableChanges] = ()) -> None:
        self._store.apply(SQL.encode(Commit(tuple(objects), tuple(tables))))


def answer_of(result: psycopg.pq.abc.PGresult) -> Answer:
    """As libpq has it."""
    if sqlstate := _sqlstate(result):
        primary = result.error_field(psycopg.pq.DiagnosticField.MESSAGE_PRIMARY) or b""
        return Answer(sqlstate, primary.decode())
    width = range(result.nfields)
    rows = (
        tuple(None if (value := result.get_value(row, place)) is None else value.decode() for place in width)
        for row in range(result.ntuples)
    )
    names = tuple((result.fname(place) or b"").decode() for place in width)
    return Answer("", "", tuple(result.ftype(place) for place in width), names, tuple(rows))


def _sqlstate(result: psycopg.pq.abc.PGresult) -> str:
    return (result.error_field(psycopg.pq.DiagnosticField.SQLSTATE) or b"").decode()


def _look(oid: int, name: str, *, is_view: bool) -> str:
    """Asks for what is another one once a relation has changed."""
    rows = f"select count(*), max(xmin::text::bigint), max(ctid) from {_quoted(name)}"
    what = f"select pg_get_viewdef({oid}), null, null" if is_view else rows
    return f"select {oid}, a::text, l::text from ({what}) l left join ({COLUMNS.replace('%s', str(oid))}) a on true"


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _stored(text: str | None, column: Column) -> Value:
    """As it lies in a table."""
    if text is None:
        return None
    value = codec_of(column.type).read_text(text, column.typmod, DEFAULT_SETTINGS)
    if column.type != NUMERIC:
        return value
    assert isinstance(value, str), "the stored form of numeric"
    scale = scale_of(column.typmod)
    return key_of(value) if scale is None else scaled(value, scale)
