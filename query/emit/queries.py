"""Translate bound queries to SQLite SQL.

Relations are named `r1`, `r2`, … and columns `c1`, `c2`, …, so user-chosen names cannot cause collisions.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace

from mesh.dataclass import dataclass
from query.bind.char_padding import is_whole
from query.bound.bound import (
    Aggregated,
    Bound,
    BoundCommon,
    BoundQuery,
    BoundSelect,
    BoundSet,
    BoundSource,
    BoundValues,
    CommonScan,
    Constant,
    Derived,
    FunctionScan,
    IsWhat,
    Joined,
    Relabel,
    RowOf,
    SystemScan,
    TableScan,
    Windowed,
    Zipped,
)
from query.bound.bound_changes import BoundChange
from query.bound.bound_parts import all_parts, common_uses, relations_of, within
from query.bound.plain_queries import pulled_up
from query.bound.volatile import gives_volatile, is_volatile
from query.emit.fallibility import query_may_fail
from query.emit.first_error import in_order
from query.emit.functions import Functions, calls_volatile, sql_name
from query.emit.guards import guarded
from query.emit.lateral import LateralEmitter
from query.emit.lazy_calls import streamed_queries, with_lazy_calls
from query.emit.literals import literal
from query.emit.query_splitting import (
    compares,
    expanded_last,
    expands_last,
    lifted,
    skipped_last,
    sorted_first,
    sources_of,
    with_aggregates_apart,
    with_keys_computed,
    with_mark,
    without_doubles,
)
from query.emit.side_effects import has_effects, ordered_having
from query.errors import SqlError, unsupported
from query.functions.library import Scalar
from query.resolution.system_tables import SEQUENCE
from query.resolution.types import type_of
from query.types import CITEXT, INT8, INTERVAL, JSON, JSONB, NUMERIC, RECORD, Value

LIFTED_FROM = 1_000_000
"""More relations than a statement has: the numbers of those that are made here are above."""


@dataclass(frozen=True, slots=True)
class EmittedQuery:
    """An emitted SQLite statement, with the functions and system tables that its connection needs."""

    text: str
    functions: Functions
    inputs: int  # the highest number of a parameter
    system: frozenset[str]  # tables that have to be made before


def write_query(emitter: Emitter, query: BoundQuery) -> EmittedQuery:
    """The whole statement."""
    return EmittedQuery(emitter.statement(query), emitter.functions, emitter.inputs, frozenset(emitter.system))


class Emitter(LateralEmitter):
    """Emits SQLite SQL for a bound query. Use one instance per statement."""

    _outermost: BoundQuery | None = None

    def inner(self) -> Emitter:
        return Emitter(self._catalog, around=self)

    def statement(self, query: BoundQuery) -> str:
        """A query that stands in no other."""
        self._outermost = in_order(query, self._catalog, self._new_source())
        return self.query(self._outermost)

    def query(self, query: BoundQuery) -> str:
        """A query with all its clauses; it can stand in brackets."""
        query = _merged(query)
        common = self._with_clause(query) if query.common else ""
        if isinstance(query.body, BoundSelect):
            self._note_whole_rows(query, query.body.source)
        query = self._in_steps(with_lazy_calls(query, self._catalog, self._new_source))
        if query.with_ties or (isinstance(query.body, BoundSelect) and query.body.distinct_on):
            return common + self._numbered(query)
        if query.locked:
            return common + self._locking(query)
        match query.body:
            case BoundSelect():
                body = self._select(query.body)
            case BoundValues():
                body = self._values(query.body)
            case BoundSet():
                body = self._set(query.body)
        if query.order:
            body = self._ordered(query, body)
        return common + body + self._limits(query)

    def _note_whole_rows(self, statement: object, source: BoundSource | None) -> None:
        if isinstance(source, Joined) and not all(isinstance(each, TableScan) for each in relations_of(source)):
            self._whole_rows.update((row.source, len(row.items)) for row in within(statement, RowOf))

    def _in_steps(self, query: BoundQuery) -> BoundQuery:
        """The same query, as SQLite can do it."""
        skips = query.offset is not None and query.offset != Constant(INT8, 0)
        if skips and not (query.with_ties or query.locked) and gives_volatile(query):
            return skipped_last(query, self._new_source())
        if isinstance(query.body, BoundSelect) and expands_last(query, query.body):
            query = expanded_last(query, query.body, self._new_source())
        if isinstance(query.body, BoundSelect) and query.body.is_grouped and gives_volatile(query):
            query = with_aggregates_apart(query, query.body)
        if isinstance(query.body, BoundSelect) and any(map(is_volatile, query.body.group)):
            query = with_keys_computed(query, query.body, self._new_source())
        if isinstance(query.body, BoundSelect) and _needs_steps(query, query.body):
            query = lifted(query, query.body, self._new_source())
        if not isinstance(body := query.body, BoundSelect):
            return query
        if body.distinct:
            return without_doubles(query, body, self._new_source()) if _has_keys(query) or query.with_ties else query
        if (query.order or body.distinct_on) and not (query.locked or body.rows) and gives_volatile(query):
            return sorted_first(query, body, self._new_source(), self._new_source())
        return query

    def _new_source(self) -> int:
        self._steps += 1
        return LIFTED_FROM + self._steps

    def _within(self, query: BoundQuery, *, is_joined: bool = False) -> str:
        """One whose rows another query reads. SQLite would compute a column wherever that one names it (hence OFFSET),
        else not at all (WITH), and anew for each row that it is joined with (MATERIALIZED)."""
        if not gives_volatile(query) and not (is_joined and (query.common or query.limit) and has_effects(query)):
            return self.query(query)
        rows = self.query(replace(query, offset=query.offset or Constant(INT8, 0)))
        return f"WITH once AS {'MATERIALIZED ' * is_joined}({rows}) SELECT * FROM once"

    def _ordered(self, query: BoundQuery, body: str) -> str:
        """With ORDER BY. A result's column that sorts as it is needs no expression of its own."""
        if not isinstance(query.body, BoundSelect):
            body = f"SELECT * FROM ({body})"  # all that is written here was written by this program
            return f"{body} ORDER BY {self.sorting(query.order)}"
        keys = []
        for key in query.order:
            is_plain = key.target and _sorts_as_it_is(key.expression.type, key.expression.typmod)
            keys.append(self.sorting_key(key, str(key.target) if is_plain else self._sorted(key.expression)))
        return f"{body} ORDER BY {', '.join(keys)}"

    def _limits(self, query: BoundQuery) -> str:
        if query.limit is None and query.offset is None:
            return ""
        limit = "-1" if query.limit is None else self._count(query.limit, "LIMIT", -1)
        offset = "" if query.offset is None else f" OFFSET {self._count(query.offset, 'OFFSET', 0)}"
        return f" LIMIT {limit}{offset}"

    def _count(self, value: Bound, clause: str, without: int) -> str:
        if isinstance(value, Constant) and isinstance(value.value, int) and value.value >= 0:
            return str(value.value)

        def count(number: Value) -> Value:
            if number is None:
                return without
            assert isinstance(number, int), "it was cast to int8"
            if number < 0:
                sqlstate = "2201W" if clause == "LIMIT" else "2201X"
                raise SqlError(sqlstate, f"{clause} must not be negative")
            return number

        return self.named(f"count {clause}", Scalar(count, strict=False), self.text(value))

    def _with_clause(self, statement: BoundQuery | BoundChange) -> str:
        uses = common_uses(statement)
        self._streamed |= (streamed := streamed_queries(statement, uses))
        return self._common(statement.common, uses, streamed)

    def _common(self, common: Sequence[BoundCommon], uses: Mapping[int, int], streamed: Container[int] = ()) -> str:
        written = []
        for each in common:
            columns = ", ".join(f"c{place}" for place in range(1, len(each.query.outputs) + 1))
            # Who is asked for twice gives the same rows both times, whatever is random in them.
            is_kept = (
                each.materialized
                if each.materialized is not None
                else uses[each.number] > 1 + each.recursive or bool(each.query.locked) or None
            )
            if each.recursive:
                self._with[each.number] = ""  # nobody else can name it before it is there
            if each.number in streamed and (is_kept or has_effects(each.query)):
                is_kept, rows = False, self.query(replace(each.query, offset=each.query.offset or Constant(INT8, 0)))
            elif calls_volatile(rows := self.query(each.query)) and not each.recursive:
                is_kept = True
            hint = "" if is_kept is None else "MATERIALIZED " if is_kept else "NOT MATERIALIZED "
            self._with[each.number] = f"w{each.number}({columns}) AS {hint}({rows})"
            written.append(self._with[each.number])
        recursive = "RECURSIVE " if any(each.recursive for each in common) else ""
        return f"WITH {recursive}{', '.join(written)} "

    # --- SELECT -----------------------------------------------------------------------------------------------

    def _select(self, body: BoundSelect, more: Callable[[], Sequence[str]] = tuple) -> str:
        """SELECT without what is behind its groups; `more` gives further columns, once it is known how tables lie."""
        whole, wanted = guarded(body.source, body.where, self._catalog)
        if body.rows is not None:
            whole = body.rows if whole is None else Joined("cross", whole, body.rows, None)
        source = "" if whole is None else f" FROM {self._source(whole)}"
        targets = [f"{self.text(target)} AS c{place}" for place, target in enumerate(body.targets, 1)]
        where = "" if wanted is None else f" WHERE {self.condition(wanted)}"
        keys = [self.key(key) for key in body.group if not _is_constant(key)]
        group = f" GROUP BY {', '.join(keys) or 'NULL'}" if body.group else ""  # a number would be a column's
        having = "" if body.having is None else f" HAVING {self.condition(ordered_having(body.having))}"
        if body.is_grouped and not body.group and not any(map(_has_aggregate, body.targets)):
            # To SQLite it is one group only if there is an aggregate among the results.
            first = targets[0].removesuffix(" AS c1") if targets else "NULL"
            targets[:1] = [f"CASE WHEN count(*) >= 0 THEN {first} END AS c1"]
        distinct = "DISTINCT " if body.distinct else ""
        listed = ", ".join([*targets, *more()]) or "NULL"
        return f"SELECT {distinct}{listed}{source}{where}{group}{having}"

    def _numbered(self, query: BoundQuery) -> str:
        """DISTINCT ON, and LIMIT … WITH TIES: rows get a number in their order, and some numbers are wanted."""
        body = query.body
        if not isinstance(body, BoundSelect):
            raise unsupported("WITH TIES on a set operation or VALUES")
        if body.distinct_on and query.with_ties:
            raise unsupported("WITH TIES combined with DISTINCT ON")
        condition = "n = 1"
        if not body.distinct_on:
            assert query.limit is not None, "without a limit there are no ties"
            offset = "" if query.offset is None else f" + {self._count(query.offset, 'OFFSET', 0)}"
            condition = f"n <= {self._count(query.limit, 'LIMIT', -1)}{offset}"

        def numbered() -> list[str]:
            order = self.sorting(query.order)
            by = f"ORDER BY {order}" if order else ""
            partition = ", ".join(map(self.key, body.distinct_on))
            number = f"row_number() OVER (PARTITION BY {partition} {by})" if partition else f"rank() OVER ({by})"
            keys = (f"{self._sorted(key.expression)} AS k{place}" for place, key in enumerate(query.order))
            return [f"{number} AS n", *keys]

        inner = self._select(replace(body, distinct_on=()), numbered)
        columns = ", ".join(f"c{place}" for place in range(1, len(body.targets) + 1)) or "NULL"
        found = f"SELECT {columns} FROM ({inner}) WHERE {condition}"
        if query.order:
            outer = (self.sorting_key(key, f"k{place}") for place, key in enumerate(query.order))
            found += f" ORDER BY {', '.join(outer)}"
        return found + self._limits(replace(query, limit=None) if query.with_ties else query)

    def _locking(self, query: BoundQuery) -> str:
        """FOR UPDATE and its like: each row is locked as it is found, in their order, until there are enough of them.

        LIMIT keeps SQLite from making one query of the two, which would lock rows before it knows which come first.
        """
        assert isinstance(query.body, BoundSelect), "nothing else can be locked"
        sources = [source for source, _ in query.locked]

        def whose() -> list[str]:
            return [f"r{source}._id AS i{source}, r{source}._stamp AS s{source}" for source in sources]

        found = self._select(query.body, whose)
        if query.order:
            found = self._ordered(query, found)
        wait = literal(query.lock_wait)
        lock_row = self.implementation("lock_row")
        assert isinstance(lock_row, Scalar), "the library has it so"
        locks = (
            self.named(
                "lock_row", lock_row, str(self._stored[source].oid), f"i{source}", f"s{source}", str(strength), wait
            )
            for source, strength in query.locked
        )
        columns = ", ".join(f"c{place}" for place in range(1, len(query.outputs) + 1)) or "NULL"
        return f"SELECT {columns} FROM ({found} LIMIT -1) WHERE {' AND '.join(locks)}{self._limits(query)}"

    # --- VALUES and set operations ----------------------------------------------------------------------------

    def _values(self, body: BoundValues) -> str:
        if len(body.rows) == 1:
            items = (f"{self.text(item)} AS c{place}" for place, item in enumerate(body.rows[0], 1))
            return f"SELECT {', '.join(items)}"
        texts = [list(map(self.text, row)) for row in body.rows]
        texts[0] = [f"+{text}" for text in texts[0]]  # a bare column there would lend its name
        rows = ", ".join(f"({', '.join(row)})" for row in texts)
        columns = ", ".join(f"column{place} AS c{place}" for place in range(1, len(body.rows[0]) + 1))
        return f"SELECT {columns} FROM (VALUES {rows})"

    def _set(self, body: BoundSet) -> str:
        is_plain = body.all and body.operator == "union"
        reads_all = not is_plain and bool(body.left.outputs) and self._reads_all(body)
        by_keys = reads_all or (_has_keys(body.left) and not is_plain)
        left, right = (
            f"SELECT * FROM ({self._within(side)})" if by_keys and gives_volatile(side) else self._side(side)
            for side in (body.left, body.right)
        )
        if by_keys:
            return self._set_by_keys(body, left, right)
        if not body.all or body.operator == "union":
            return f"{left} {body.operator.upper()}{' ALL' if body.all else ''} {right}"
        columns = ", ".join(f"c{place}" for place in range(1, len(body.left.outputs) + 1)) or "1"
        numbered = [
            f"SELECT {columns}, row_number() OVER (PARTITION BY {columns}) AS n FROM ({side})" for side in (left, right)
        ]
        return f"SELECT {columns} FROM ({f' {body.operator.upper()} '.join(numbered)})"

    def _reads_all(self, body: BoundSet) -> bool:
        """Whether errors would show that SQLite reads the sides by turns, and no further than it has to."""
        is_whole = self._outermost is not None and self._outermost.body is body  # else a WHERE around has to get in
        if body.operator == "union":
            return is_whole and query_may_fail(body.left) and query_may_fail(body.right)
        return (is_whole and query_may_fail(body.left)) or query_may_fail(body.right)

    def _set_by_keys(self, body: BoundSet, left: str, right: str) -> str:
        """The same where equal values may have several forms: what is on which side is counted for each key."""
        outputs = body.left.outputs
        columns = ", ".join(f"c{place}" for place in range(1, len(outputs) + 1))
        keys = ", ".join(
            self.key_of(f"c{place}", output.type, output.typmod) for place, output in enumerate(outputs, 1)
        )
        number = ""
        if body.all:
            number, keys = f", row_number() OVER (PARTITION BY {keys}) AS n", f"{keys}, n"
        sides = " UNION ALL ".join(
            f"SELECT {columns}, {side} AS side{number} FROM ({text})" for side, text in enumerate((left, right))
        )
        wanted = {"union": "", "except": " HAVING max(side) = 0", "intersect": " HAVING count(DISTINCT side) = 2"}
        return f"SELECT {columns} FROM ({sides}) GROUP BY {keys}{wanted[body.operator]}"

    def _side(self, query: BoundQuery) -> str:
        """SQLite takes operands from left to right, and none with clauses of its own."""
        is_plain = isinstance(query.body, BoundSelect) and not query.body.distinct_on
        if is_plain and not (query.common or query.order or query.limit or query.offset):
            return self.query(query)
        columns = ", ".join(f"c{place}" for place in range(1, len(query.outputs) + 1))
        return f"SELECT {columns} FROM ({self.query(query)})"

    # --- FROM -------------------------------------------------------------------------------------------------

    def _source(self, source: BoundSource, *, is_joined: bool = False) -> str:
        if not isinstance(source, Joined):
            self._declared.add(source.source)
            if source.source in self._whole_rows and source.source in self._nullable:
                source = self._with_mark(source)
        match source:
            case Derived(lateral=True):
                return self._lateral(source)
            case FunctionScan():
                return self._function_scan(source)
            case Zipped():
                return self._zipped(source)
            case TableScan():
                self._stored[source.source] = self._catalog.table(source.table)
                return f"t{source.table} AS r{source.source}"
            case Derived():
                return f"({self._within(source.query, is_joined=is_joined)}) AS r{source.source}"
            case CommonScan():
                self._named_outside = self._named_outside or source.common not in self._with
                return f"w{source.common} AS r{source.source}"
            case SystemScan() if source.name.startswith(SEQUENCE):
                return f"({self.sequence_row(int(source.name.removeprefix(SEQUENCE)))}) AS r{source.source}"
            case SystemScan():
                self.system.add(source.name)
                return f"{sql_name(source.name)} AS r{source.source}"
            case Joined():
                return self._joined(source)

    def _with_mark(self, source: BoundSource) -> BoundSource:
        """Add a column that tells a row of NULLs from a row that an outer join did not find."""
        if isinstance(source, Derived | CommonScan):
            self._marked.add(source.source)
            return with_mark(source, self._whole_rows[source.source], self._new_source())
        if isinstance(source, FunctionScan | Zipped) and not source.ordinality:
            self._marked.add(source.source)
            return replace(source, ordinality=True)
        return source

    def _joined(self, source: Joined) -> str:
        if source.kind == "right" and all(isinstance(side, TableScan) for side in (source.left, source.right)):
            source = Joined("left", source.right, source.left, source.condition)  # else SQLite makes no index for it
        if source.kind in ("left", "full"):
            self._nullable.update(sources_of(source.right))
        if source.kind in ("right", "full"):
            self._nullable.update(sources_of(source.left))
        left, right = self._source(source.left, is_joined=True), self._source(source.right, is_joined=True)
        is_plain = source.condition is None and source.kind in ("inner", "cross")
        if isinstance(source.right, Joined) and not (is_plain and _goes_on(source.right)):
            right = f"({right})"
        word = "" if source.kind == "inner" else f"{source.kind.upper()} "
        condition = "" if source.condition is None else f" ON {self.condition(source.condition)}"
        return f"{left} {word}JOIN {right}{condition}"


def _merged(query: BoundQuery) -> BoundQuery:
    """Pull up a plain subquery if the order of conditions matters. A WITH query with side effects stays apart."""
    body = query.body
    if isinstance(body, BoundSelect) and isinstance(body.source, Derived) and has_effects(body.where):
        source = replace(body.source, query=pulled_up(body.source.query) or body.source.query)
        query = replace(query, body=replace(body, source=source))
    if (one := pulled_up(query)) is None or not query_may_fail(one):
        return query
    return query if one.common is not query.common and has_effects(query.common) else one


def _has_keys(query: BoundQuery) -> bool:
    """Whether a column has a type whose equal values may differ as they are stored: 1.0 and 1.00."""
    return not all(_sorts_as_it_is(output.type, output.typmod) for output in query.outputs)


def _needs_steps(query: BoundQuery, body: BoundSelect) -> bool:
    """Whether SQLite cannot do it in one: `lifted` tells."""
    if body.groups is not None or (body.is_grouped and compares(query, body, Aggregated)):
        return True
    if compares(query, body, Windowed):
        return True
    values = (*body.targets, *body.distinct_on, *(key.expression for key in query.order))
    return body.rows is not None and (body.is_grouped or any(map(_has_window, values)))


def _goes_on(source: BoundSource) -> bool:
    """Whether joins may stand behind others without brackets: SQLite would see nothing of those from within."""
    if not isinstance(source, Joined):
        return True
    return source.kind in ("inner", "cross", "left") and _goes_on(source.left) and not isinstance(source.right, Joined)


def _is_constant(value: Bound) -> bool:
    return isinstance(value, Constant) or (isinstance(value, Relabel | IsWhat) and _is_constant(value.operand))


def _has_aggregate(value: Bound) -> bool:
    return any(isinstance(part, Aggregated) for part in all_parts(value))


def _has_window(value: Bound) -> bool:
    return any(isinstance(part, Windowed) for part in all_parts(value))


def _sorts_as_it_is(type_: int, typmod: int) -> bool:
    if is_whole(type_, typmod):
        return False
    return type_ not in (NUMERIC, INTERVAL, CITEXT, JSON, JSONB, RECORD) and not type_of(type_).element
