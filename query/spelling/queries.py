"""Deparse queries, with each clause on its own line.

Source: PostgreSQL 15, `ruleutils.c` (get_select_query_def, get_setop_query, get_target_list).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from query.bind.queries import NAMELESS
from query.bind.result_names import name_of
from query.bound.bound import CommonScan, Constant
from query.bound.volatile import is_volatile
from query.errors import unsupported
from query.parse import tree
from query.parse.written import quoted
from query.resolution.casts import common_type
from query.spelling.calls import ordered
from query.spelling.sources import Sources, in_brackets, singles
from query.spelling.terms import BREAK, STEP, Kind, Term
from query.types import INT8


class Deparser(Sources):
    """Deparses one view or one stored expression of a table."""

    def query(self, found: tree.Query, *, is_named: bool, names: Sequence[str] = (), types: Sequence[int] = ()) -> str:
        """The query, without brackets.

        Args:
            is_named: Whether the names of its columns matter to anybody.
            names: Those of the view's columns.
            types: What UNION and its like make of strings and NULL.
        """
        with self.within(found):
            text = self._with(found)
            if isinstance(found.body, tree.Combined):
                text += self._combined(found.body, names, is_named=is_named)
                if found.order:
                    text += f"{self.line(STEP)}  {ordered(found.order, lambda each: str(self._place(found, each)))}"
                return text + self._limits(found)
            with self.indented():
                if isinstance(found.body, tree.Values):
                    return text + self._values(found, found.body, names) + self._limits(found)
                pairs = zip(found.body.targets, types or self._types(found), strict=False)
                terms = [self.typed(self.item(each.expression), type_) for each, type_ in pairs]
                return text + self._select(found, found.body, terms, names, is_named=is_named) + self._limits(found)

    def _types(self, found: tree.Query) -> list[int]:
        return [output.type for output in self.meanings.outputs[id(found)]]

    def _with(self, found: tree.Query) -> str:
        tables = []
        with self.indented():
            for each in found.common:
                assert isinstance(each.statement, tree.Query), "a view changes no rows"
                name = quoted(each.name) + (in_brackets(each.columns) if each.columns else "")
                kind = {None: "", True: "MATERIALIZED ", False: "NOT MATERIALIZED "}[each.materialized]
                tables.append(
                    f"{name} AS {kind}({self.line()}{self.query(each.statement, is_named=True)}{self.line()})"
                )
        return f" WITH {'RECURSIVE ' * found.recursive}{', '.join(tables)}{self.line()}" if tables else ""

    def _limits(self, found: tree.Query) -> str:
        clauses = []
        if found.offset is not None:
            clauses.append(f"OFFSET {self.implied(self.term(found.offset), INT8).text}")
        if found.limit is not None:
            count = self.implied(self.term(found.limit), INT8).text
            plain = f"LIMIT {'ALL' if count == 'NULL::bigint' else count}"
            clauses.append(f"FETCH FIRST ({count}) ROWS WITH TIES" if found.with_ties else plain)
        for lock in found.locking:
            for each in singles(found):
                if isinstance(each, tree.CallSource) or isinstance(self.meanings.relations[id(each)][0], CommonScan):
                    continue
                if not lock.tables or self.relation(each)[1].name in lock.tables:
                    clauses.append(f"FOR {lock.strength.upper()} OF {self.name(each)} {lock.wait.upper()}".rstrip())
        return "".join(f"{self.line(STEP)} {clause}" for clause in clauses)

    # --- VALUES and set operations ----------------------------------------------------------------------------

    def _values(self, found: tree.Query, body: tree.Values, names: Sequence[str]) -> str:
        if found.order:
            raise unsupported("the spelling of VALUES with ORDER BY")
        types = self._types(found)
        rows = (
            ",".join(term.text for term in map(self.implied, map(self.item, row), types, strict=False))
            for row in body.rows
        )
        text = f"VALUES {', '.join(f'({row})' for row in rows)}"
        own = [output.name for output in self.meanings.outputs[id(found)]]
        if not names or list(names) == own:
            return f" {text}"
        terms = [Term(f'"*VALUES*".{name}', 0, Kind.COLUMN, bare=name) for name in own]
        return f' SELECT{self._targets(terms, names, is_named=True)}{self.line(STEP)}   FROM ({text}) "*VALUES*"'

    def _combined(self, body: tree.Combined, names: Sequence[str], *, is_named: bool) -> str:
        pairs = zip(self._types(body.left), self._types(body.right), strict=True)
        types = [common_type(pair, body.operator) for pair in pairs]

        def side(found: tree.Query, *, is_left: bool) -> tuple[str, bool]:
            """Its text, and whether that has brackets in lines of their own."""
            spell = partial(self.query, found, is_named=is_named and is_left, names=names, types=types)
            if found.common or found.order or found.limit or found.offset or found.locking:
                return f"({spell()})", False
            inner = found.body
            if not isinstance(inner, tree.Combined) or (is_left and _word(inner) == _word(body)):
                return spell(), False
            with self.indented():
                text = f"({self.line()}{spell()}"
            return f"{text}{self.line()})", True

        (left, is_closed), (right, is_opened) = side(body.left, is_left=True), side(body.right, is_left=False)
        return f"{left}{' ' if is_closed else self.line()}{_word(body)}{' ' if is_opened else self.line()}{right}"

    # --- SELECT -----------------------------------------------------------------------------------------------

    def _select(
        self, found: tree.Query, body: tree.Select, terms: Sequence[Term], names: Sequence[str], *, is_named: bool
    ) -> str:
        names = names or [each.name or name_of(each.expression) or NAMELESS for each in body.targets]

        def key(each: tree.Expression) -> str:
            term = self.item(each) if id(each) in self.meanings.values else self._result(found, body, terms, each)
            if any(term.text == quoted(name) != other.text for name, other in zip(names, terms, strict=True)):
                raise unsupported("the spelling of a column of USING whose name another result has")
            return self.key(term)

        def group(each: tree.Expression | tree.GroupingSets, *, is_set: bool = False) -> str:
            if isinstance(each, tree.GroupingSets):
                has_sets = each.kind not in ("rollup", "cube")
                items = ", ".join(group(item, is_set=has_sets) for item in each.items)
                return f"{each.kind.upper()}{' ' * has_sets}({items})"
            if isinstance(each, tree.Row) and id(each) not in self.meanings.values:
                return f"({', '.join(map(group, each.items))})"
            return f"({key(each)})" if is_set else key(each)

        text = " SELECT" + " DISTINCT" * (body.distinct is not None)
        text += f" ON ({', '.join(map(key, body.distinct))})" if body.distinct else ""
        clauses = [text + self._targets(terms, names, is_named=is_named)]
        if body.sources:
            clauses.append("   FROM " + f",{self.line(STEP)}    ".join(map(self.source, body.sources)))
        if body.where is not None:
            clauses.append(f"  WHERE {self.condition(body.where)}")
        if body.group_by:
            flat = (each.items if isinstance(each, tree.Row) and each.items else (each,) for each in body.group_by)
            groups = [group(item) for items in flat for item in items]
            text = ", ".join(groups if _has_sets(body) else dict.fromkeys(groups))
            clauses.append(f"  GROUP BY {'DISTINCT ' * body.group_distinct}{text}")
        if body.having is not None:
            clauses.append(f" HAVING {self.condition(body.having)}")
        if body.windows:
            windows = (f"{quoted(name)} AS {self.window(window)}" for name, window in body.windows)
            clauses.append(f"  WINDOW {', '.join(windows)}")
        if found.order:
            clauses.append(f"  {ordered(found.order, key)}")
        return self.line(STEP).join(clauses)

    def _targets(self, terms: Sequence[Term], names: Sequence[str], *, is_named: bool) -> str:
        texts: list[str] = []
        for term, name in zip(terms, names, strict=True):
            own = term.bare if term.kind is Kind.COLUMN else "" if is_named else NAMELESS
            start = f"{self.line(STEP)}    " if texts and not term.text.startswith(BREAK) else " "
            texts.append(f"{start}{term.text}{'' if name == own else f' AS {quoted(name)}'}")
        return ",".join(texts)

    def _result(self, found: tree.Query, body: tree.Select, terms: Sequence[Term], key: tree.Expression) -> Term:
        """The one that a number or a name means, unless it would be another one if it were written twice."""
        place = self._place(found, key) - 1
        value = self.meanings.value(body.targets[place].expression)
        if is_volatile(value) or (_has_sets(body) and (isinstance(value, Constant) or terms.count(terms[place]) > 1)):
            raise unsupported("the spelling of such a result as a key")
        return terms[place]

    def _place(self, found: tree.Query, key: tree.Expression) -> int:
        """Of the result that a number or a name means, from 1."""
        if isinstance(key, tree.Literal):
            return int(key.text)
        return [output.name for output in self.meanings.outputs[id(found)]].index(name_of(key)) + 1


def _has_sets(body: tree.Select) -> bool:
    return any(isinstance(each, tree.GroupingSets) for each in body.group_by)


def _word(body: tree.Combined) -> str:
    return body.operator.upper() + " ALL" * body.all
