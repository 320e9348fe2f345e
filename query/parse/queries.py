"""Parse SELECT, VALUES, WITH and set operations.

Source: PostgreSQL 15, `gram.y` (SelectStmt).
"""

from __future__ import annotations

from dataclasses import replace

from query.catalog.catalog import PG_TEMP
from query.errors import unsupported
from query.parse.expressions import Expressions
from query.parse.reader import DEPTH_MAX
from query.parse.tokens import Kind
from query.parse.tree import (
    Alias,
    Call,
    CallSource,
    Combined,
    CommonTable,
    Delete,
    Expression,
    GroupingSets,
    Insert,
    Join,
    Literal,
    Locking,
    Name,
    Query,
    QuerySource,
    Row,
    Select,
    Source,
    TableSource,
    Target,
    TypeName,
    Update,
    Values,
    Window,
)
from query.parse.words import NEEDS_AS, OF_FUNCTIONS, RESERVED

JOINS = ("join", "inner", "left", "right", "full", "cross", "natural")
CHANGES = ("insert", "update", "delete")
TO_TARGETS = ("from", "where", "into", "union", "intersect", "except", "group", "having", "order", "limit")
"""Behind SELECT without anything to select."""

CONTINUATIONS = ("union", "intersect", "except", "order", "limit", "offset", "fetch", "for")

STARTS = ("select", "values", "with", "table")


class Queries(Expressions):
    """Parser for queries. The subclass `query.parse.changes.Changes` parses data-modifying statements in WITH."""

    def change(self, common: tuple[CommonTable, ...], *, recursive: bool) -> Insert | Update | Delete:
        raise NotImplementedError

    def starts_query(self) -> bool:
        place = 0  # no further than brackets may go: each of them asks anew
        while (token := self.ahead(place) if place else self.next).text == "(" and place <= DEPTH_MAX:
            place += 1
        return token.kind is Kind.WORD and token.text in STARTS

    def continues_query(self) -> bool:
        return self.next.kind is Kind.WORD and self.next.text in CONTINUATIONS

    def query_behind(self, first: Query) -> Query:
        return self._query((), False, first.at, first)

    def query(self) -> Query:
        if self.next.kind is Kind.WORD and self.next.text in CHANGES:
            self.refuse()
        found = self.deeper(self.query_or_change)
        return found if isinstance(found, Query) else self.refuse()

    def query_or_change(self) -> Query | Insert | Update | Delete:
        """What WITH may stand before, with it."""
        at = self.next.at
        common, recursive = self.common_tables()
        if self.is_word("merge", "into"):
            raise unsupported("MERGE", position=self.next.at + 1)
        if self.next.kind is Kind.WORD and self.next.text in CHANGES:
            return self.change(common, recursive=recursive)
        return self._query(common, recursive, at)

    def _query(self, common: tuple[CommonTable, ...], recursive: bool, at: int, begun: Query | None = None) -> Query:
        first = self._combination(0, begun)
        order = self.order()
        limit, offset, with_ties, locking = self._limits()
        if isinstance(first, Query) and not (common or order or limit or offset or locking):
            return first
        body = first.body if isinstance(first, Query) and _is_plain(first) else first
        if isinstance(body, Query):  # (SELECT … LIMIT 1) ORDER BY …
            body = Select((Target(Name(("*",), at), "", at),), (QuerySource(body, False, Alias("?"), at),))
        return Query(body, at, common, recursive, order, limit, offset, with_ties, locking)

    def common_tables(self) -> tuple[tuple[CommonTable, ...], bool]:
        """WITH, if it comes next, and whether it is RECURSIVE."""
        if not self.take("with"):
            return (), False
        recursive = self.take("recursive")
        return self.listed(self._common_table), recursive

    def _common_table(self) -> CommonTable:
        at = self.next.at
        name = self.name()
        columns = self.in_brackets(lambda: self.listed(self.name)) if self.is_mark("(") else ()
        self.expect("as")
        materialized = None
        if self.take("not", "materialized"):
            materialized = False
        elif self.take("materialized"):
            materialized = True
        self.expect_mark("(")
        statement = self.deeper(self.query_or_change)
        self.expect_mark(")")
        if self.is_word("search") or self.is_word("cycle"):
            raise unsupported(f"{self.next.text.upper()} in a recursive query", position=self.next.at + 1)
        return CommonTable(name, columns, statement, materialized, at)

    # --- what is combined -------------------------------------------------------------------------------------

    def _combination(self, least: int, begun: Query | None = None) -> Select | Values | Combined | Query:
        """INTERSECT (1) binds more strongly than UNION and EXCEPT (0)."""
        left: Select | Values | Combined | Query = begun or self._simple()
        while (operator := self.next.text) in ("union", "except", "intersect") and self.next.kind is Kind.WORD:
            strength = int(operator == "intersect")
            if strength < least:
                break
            at = self.advance().at
            every = self.one_of("all", "distinct") == "all"
            right = self._combination(strength + 1)
            left = Combined(operator, every, _as_query(left, at), _as_query(right, at), at)
        return left

    def _simple(self) -> Select | Values | Query:
        at = self.next.at
        if self.take_mark("("):
            query = self.query()
            self.expect_mark(")")
            return query
        if self.take("values"):
            return Values(self.listed(self._values_row), at)
        if self.take("table"):
            return Select((Target(Name(("*",), at), "", at),), (TableSource(self.names(), None, at),))
        self.expect("select")
        return self._select()

    def _values_row(self) -> tuple[Expression, ...]:
        return self.in_brackets(lambda: self.listed(self.expression))

    def _select(self) -> Select:
        distinct: tuple[Expression, ...] | None = None
        if self.take("distinct"):
            distinct = self.in_brackets(lambda: self.listed(self.expression)) if self.take("on") else ()
            if self._ends_targets():
                self.refuse()
        else:
            self.take("all")
        targets = () if self._ends_targets() else self.targets()
        into = self._into() if self.take("into") else ()
        sources = self.sources() if self.take("from") else ()
        where = self.expression() if self.take("where") else None
        group_by: tuple[Expression | GroupingSets, ...] = ()
        group_distinct = False
        if self.take("group", "by"):
            group_distinct = self.one_of("all", "distinct") == "distinct"
            group_by = self.listed(self._group_item)
        having = self.expression() if self.take("having") else None
        windows = self.listed(self._named_window) if self.take("window") else ()
        return Select(targets, sources, distinct, where, group_by, group_distinct, having, windows, into)

    def _ends_targets(self) -> bool:
        token = self.next
        if token.kind is Kind.WORD:
            return token.text in TO_TARGETS
        return token.kind is Kind.END or token.text in (")", ";")

    def _into(self) -> tuple[str, ...]:
        is_temporary = self.one_of("temporary", "temp", "unlogged") not in ("", "unlogged")
        self.take("table")
        name = self.names()
        return (PG_TEMP, *name) if is_temporary else name

    def targets(self) -> tuple[Target, ...]:
        """What SELECT or RETURNING lists."""
        return self.listed(self._target)

    def _target(self) -> Target:
        at = self.next.at
        if self.take_mark("*"):
            return Target(Name(("*",), at), "", at)
        expression = self.expression()
        if self.take("as"):
            return Target(expression, self.label(), at)
        if self.next.kind is Kind.NAME or (self.next.kind is Kind.WORD and self.next.text not in NEEDS_AS):
            return Target(expression, self.advance().text, at)
        return Target(expression, "", at)

    def _group_item(self) -> Expression | GroupingSets:
        at = self.next.at
        kind = self.one_of("rollup", "cube") if self.ahead().text == "(" else ""
        if not kind and self.take("grouping", "sets"):
            kind = "grouping sets"
        if kind:
            return GroupingSets(kind, self.in_brackets(lambda: self.listed(self._group_item)), at)
        if self.is_mark("(") and self.ahead().text == ")":
            self.advance()
            self.advance()
            return Row((), at)
        return self.expression()

    def _named_window(self) -> tuple[str, Window]:
        name = self.name()
        self.expect("as")
        return name, self.window()

    def _limits(self) -> tuple[Expression | None, Expression | None, bool, tuple[Locking, ...]]:
        limit: Expression | None = None
        offset: Expression | None = None
        with_ties = False
        locking: list[Locking] = []
        while True:
            if self.take("limit"):
                limit = None if self.take("all") else self.expression()
            elif self.take("offset"):
                offset = self.expression()
                self.one_of("row", "rows")
            elif self.take("fetch"):
                limit, with_ties = self._fetch()
            elif self.is_word("for"):
                locking.append(self._locking())
            else:
                return limit, offset, with_ties, tuple(locking)

    def _fetch(self) -> tuple[Expression, bool]:
        at = self.advance().at  # first, next
        limit: Expression = Literal("integer", "1", at)
        if not self.is_word("row") and not self.is_word("rows"):
            limit = self.operand()
        self.one_of("row", "rows")
        if self.take("with", "ties"):
            return limit, True
        self.expect("only")
        return limit, False

    def _locking(self) -> Locking:
        self.expect("for")
        if self.take("no", "key", "update"):
            strength = "no key update"
        elif self.take("key", "share"):
            strength = "key share"
        else:
            strength = self.one_of("update", "share") or self.refuse()
        tables = self.listed(self.name) if self.take("of") else ()
        wait = "nowait" if self.take("nowait") else "skip locked" if self.take("skip", "locked") else ""
        return Locking(strength, tables, wait)

    # --- FROM -------------------------------------------------------------------------------------------------

    def sources(self) -> tuple[Source, ...]:
        return self.listed(self._joined)

    def _joined(self, begun: Source | None = None) -> Source:
        left = begun or self._source()
        while self.next.kind is Kind.WORD and self.next.text in JOINS:
            left = self._join(left)
        return left

    def _join(self, left: Source) -> Source:
        at = self.next.at
        natural = self.take("natural")
        kind = self.one_of("inner", "left", "right", "full", "cross") or "inner"
        self.take("outer")
        self.expect("join")
        if natural or kind == "cross":
            return Join(kind, left, self._source(), at, natural=natural)
        right = self._source()
        while self.next.kind is Kind.WORD and self.next.text in JOINS:  # a JOIN b JOIN c ON … ON …
            right = self._join(right)
        if self.take("using"):
            columns = self.in_brackets(lambda: self.listed(self.name))
            return Join(kind, left, right, at, using=columns, using_alias=self.name() if self.take("as") else "")
        self.expect("on")
        return Join(kind, left, right, at, on=self.expression())

    def _source(self) -> Source:
        at = self.next.at
        lateral = self.take("lateral")
        if self.is_mark("("):
            return self._bracketed_source(lateral, at)
        if self.take("rows", "from"):
            calls = self.in_brackets(lambda: self.listed(self._call_in_from))
            return self._finish_call(calls, lateral, at)
        if self.next.kind is Kind.WORD and (self.next.text in OF_FUNCTIONS or self.next.text in RESERVED - {"only"}):
            special = self.special_call(self.next)
            if special is None and self.next.text in OF_FUNCTIONS:
                special = self.call((self.advance().text,), at)
            return self._finish_call((special,), lateral, at) if isinstance(special, Call) else self.refuse()
        only = self.take("only")
        name = self.in_brackets(self.names) if only and self.is_mark("(") else self.names()
        if self.is_mark("("):
            call = self.call(name, at)
            return self._finish_call((call if isinstance(call, Call) else self.refuse(),), lateral, at)
        self.take_mark("*")
        alias = self._alias()
        if self.is_word("tablesample"):
            raise unsupported("TABLESAMPLE", position=self.next.at + 1)
        return TableSource(name, alias, at)

    def _call_in_from(self) -> Call:
        at = self.next.at
        call = self.call(self.names(), at)
        return call if isinstance(call, Call) else self.refuse()

    def _finish_call(self, calls: tuple[Call, ...], lateral: bool, at: int) -> Source:
        ordinality = self.take("with", "ordinality")
        return CallSource(calls, ordinality, lateral, self._alias(), at)

    def _bracketed_source(self, lateral: bool, at: int) -> Source:
        """A query, or a join; both may begin with brackets of their own, and what follows those tells."""
        is_query = self.starts_query()
        self.expect_mark("(")
        if is_query and not self.is_mark("("):
            query = self.query()
            self.expect_mark(")")
            return QuerySource(query, lateral, self._alias(), at)
        first = self.deeper(self._source)
        if isinstance(first, QuerySource) and first.alias is None and (self.continues_query() or self.is_mark(")")):
            query = self.query_behind(first.query)
            self.expect_mark(")")
            return QuerySource(query, lateral, self._alias(), at)
        joined = self._joined(first)
        if not isinstance(joined, Join):
            self.refuse()
        self.expect_mark(")")
        alias = self._alias()
        return joined if alias is None else replace(joined, alias=alias)

    def _alias(self) -> Alias | None:
        if not self.take("as"):
            token = self.next
            is_name = token.kind is Kind.WORD and token.text not in RESERVED and token.text not in OF_FUNCTIONS
            if token.kind is not Kind.NAME and not is_name:
                return None
        elif self.is_mark("("):
            names, types = self._definitions()
            return Alias("", names, types)
        name = self.name()
        if not self.is_mark("("):
            return Alias(name)
        names, types = self._definitions()
        return Alias(name, names, types)

    def _definitions(self) -> tuple[tuple[str, ...], tuple[TypeName, ...]]:
        """Columns' names; of a function that gives records, with their types."""
        names: list[str] = []
        types: list[TypeName] = []
        self.expect_mark("(")
        while True:
            names.append(self.name())
            if not self.is_mark(",") and not self.is_mark(")"):
                types.append(self.type_name())
            if not self.take_mark(","):
                break
        self.expect_mark(")")
        return tuple(names), tuple(types) if len(types) == len(names) else ()  # an incomplete list only renames


def _is_plain(query: Query) -> bool:
    return not (query.common or query.order or query.limit or query.offset or query.locking)


def _as_query(found: Select | Values | Combined | Query, at: int) -> Query:
    return found if isinstance(found, Query) else Query(found, at)
