"""Convert query and DML syntax trees back to SQL text, laid out like PostgreSQL's view definitions.

Source: PostgreSQL 15, `ruleutils.c` (get_query_def).
"""

from __future__ import annotations

from collections.abc import Iterable

from query.parse import tree
from query.parse.written import ExpressionWriter, qualified, quoted

INNER = 8
"""So much further to the right stands a query within another."""


class QueryWriter(ExpressionWriter):
    """Converts queries to SQL text. `level` is the indentation of the current query."""

    def __init__(self) -> None:
        self.level = 0

    def _line(self, text: str, more: int = 0) -> str:
        return "\n" + " " * (self.level + more) + text

    def inner_query(self, found: tree.Query) -> str:
        self.level += INNER
        text = self.query(found)
        self.level -= INNER
        return f"({text})"

    def query(self, found: tree.Query) -> str:
        text = self.common(found.common, recursive=found.recursive) + self._body(found.body)
        if found.order:
            text += self._line(f" {self.order(found.order)}", 1)
        if found.offset is not None:
            text += self._line(f" OFFSET {self.expression(found.offset)}")
        if found.with_ties and found.limit is not None:
            text += self._line(f" FETCH FIRST ({self.expression(found.limit)}) ROWS WITH TIES")
        elif found.limit is not None:
            text += self._line(f" LIMIT {self.expression(found.limit)}")
        for lock in found.locking:
            tables = f" OF {', '.join(map(quoted, lock.tables))}" if lock.tables else ""
            text += self._line(f" FOR {lock.strength.upper()}{tables}{' ' * bool(lock.wait)}{lock.wait.upper()}")
        return text

    def common(self, tables: tuple[tree.CommonTable, ...], *, recursive: bool) -> str:
        """WITH, or nothing."""
        if not tables:
            return ""
        found = []
        for table in tables:
            columns = f"({', '.join(map(quoted, table.columns))})" if table.columns else ""
            kind = {None: "", True: "MATERIALIZED ", False: "NOT MATERIALIZED "}[table.materialized]
            self.level += INNER
            inner = self._line(self.statement(table.statement)) + self._line(")")
            self.level -= INNER
            found.append(f"{quoted(table.name)}{columns} AS {kind}({inner}")
        return f" WITH {'RECURSIVE ' * recursive}{', '.join(found)}{self._line('')}"

    def _body(self, body: tree.Select | tree.Values | tree.Combined) -> str:
        match body:
            case tree.Select():
                return self._select(body)
            case tree.Values():
                return f" VALUES {', '.join(f'({self.listed(row)})' for row in body.rows)}"
            case tree.Combined():
                operator = f"{body.operator.upper()}{' ALL' * body.all}"
                return self._side(body.left) + self._line(operator) + self._line(self._side(body.right))

    def _side(self, found: tree.Query) -> str:
        """Of UNION and its like; brackets say what belongs together."""
        is_plain = found == tree.Query(found.body, found.at) and not isinstance(found.body, tree.Combined)
        return self.query(found) if is_plain else self.inner_query(found)

    def _select(self, found: tree.Select) -> str:
        text = " SELECT"
        if found.distinct is not None:
            text += f" DISTINCT{f' ON ({self.listed(found.distinct)})' if found.distinct else ''}"
        text += f" {self.targets(found.targets)}".rstrip()
        if found.into:
            text += self._line(f" INTO {qualified(found.into)}", 2)
        if found.sources:
            text += self._line(f" FROM {self.sources(found.sources)}", 2)
        if found.where is not None:
            text += self._line(f" WHERE {self.expression(found.where)}", 1)
        if found.group_by:
            distinct = "DISTINCT " * found.group_distinct
            text += self._line(f" GROUP BY {distinct}{', '.join(map(self._group, found.group_by))}", 1)
        if found.having is not None:
            text += self._line(f" HAVING {self.expression(found.having)}")
        if found.windows:
            windows = ", ".join(f"{quoted(name)} AS {self.window(window)}" for name, window in found.windows)
            text += self._line(f" WINDOW {windows}", 1)
        return text

    def targets(self, found: Iterable[tree.Target]) -> str:
        """One in each line."""
        return ("," + self._line("", 4)).join(map(self._target, found))

    def _target(self, found: tree.Target) -> str:
        name = f" AS {quoted(found.name)}" if found.name else ""
        return f"{self.expression(found.expression)}{name}"

    def _group(self, found: tree.Expression | tree.GroupingSets) -> str:
        if isinstance(found, tree.GroupingSets):
            return f"{found.kind.upper()} ({', '.join(map(self._group, found.items))})"
        if isinstance(found, tree.Row) and len(found.items) != 1:
            return f"({self.listed(found.items)})"
        return self.expression(found)

    # --- FROM -------------------------------------------------------------------------------------------------

    def sources(self, found: Iterable[tree.Source]) -> str:
        return ("," + self._line("", 4)).join(map(self.source, found))

    def source(self, found: tree.Source) -> str:
        match found:
            case tree.TableSource():
                return qualified(found.name) + self._alias(found.alias)
            case tree.QuerySource():
                return f"{'LATERAL ' * found.lateral}{self.inner_query(found.query)}{self._alias(found.alias)}"
            case tree.CallSource():
                calls = ", ".join(map(self.call, found.calls))
                text = calls if len(found.calls) == 1 else f"ROWS FROM ({calls})"
                ordinality = " WITH ORDINALITY" * found.ordinality
                return f"{'LATERAL ' * found.lateral}{text}{ordinality}{self._alias(found.alias)}"
            case tree.Join():
                return self._join(found)

    def _join(self, found: tree.Join) -> str:
        kind = "" if found.kind == "inner" else f"{found.kind.upper()} "
        right = self.source(found.right)
        text = self.source(found.left) + self._line(f" {'NATURAL ' * found.natural}{kind}JOIN {right}", 4)
        if found.using:
            text += f" USING ({', '.join(map(quoted, found.using))})"
            text += f" AS {quoted(found.using_alias)}" if found.using_alias else ""
        elif found.on is not None:
            text += f" ON {self.expression(found.on)}"
        return f"({text}){self._alias(found.alias)}"

    def _alias(self, alias: tree.Alias | None) -> str:
        if alias is None:
            return ""
        name = f" {quoted(alias.name)}" if alias.name else " AS "
        if not alias.columns:
            return name
        columns = [quoted(column) for column in alias.columns]
        if alias.types:
            columns = [f"{column} {self.type_name(type_)}" for column, type_ in zip(columns, alias.types, strict=True)]
        return f"{name}({', '.join(columns)})"

    # --- changes of rows --------------------------------------------------------------------------------------

    def statement(self, found: tree.Query | tree.Insert | tree.Update | tree.Delete) -> str:
        match found:
            case tree.Query():
                return self.query(found)
            case tree.Insert():
                text = self._insert(found)
            case tree.Update():
                text = f"UPDATE {qualified(found.table)}{self._renamed(found.alias)}"
                text += self._line(f"SET {self._assignments(found.assignments)}", 2)
                text += self._line(f"FROM {self.sources(found.sources)}", 2) if found.sources else ""
            case tree.Delete():
                text = f"DELETE FROM {qualified(found.table)}{self._renamed(found.alias)}"
                text += self._line(f"USING {self.sources(found.sources)}", 2) if found.sources else ""
        if not isinstance(found, tree.Insert) and found.where is not None:
            text += self._line(f"WHERE {self.expression(found.where)}", 2)
        elif not isinstance(found, tree.Insert) and found.cursor:
            text += self._line(f"WHERE CURRENT OF {quoted(found.cursor)}", 2)
        if found.returning:
            text += self._line(f"RETURNING {self.targets(found.returning)}", 2)
        return self.common(found.common, recursive=found.recursive) + text

    def _renamed(self, alias: str) -> str:
        return f" AS {quoted(alias)}" if alias else ""

    def _insert(self, found: tree.Insert) -> str:
        text = f"INSERT INTO {qualified(found.table)}{self._renamed(found.alias)}"
        text += f" ({', '.join(map(quoted, found.columns))})" if found.columns else ""
        text += f" OVERRIDING {found.overriding.upper()} VALUE" if found.overriding else ""
        text += self._line(" DEFAULT VALUES" if found.source is None else self.query(found.source), 2)
        if found.conflict is None:
            return text
        conflict = found.conflict
        text += self._line("ON CONFLICT", 2)
        if conflict.columns:
            text += f" ({self.listed(conflict.columns)})"
            text += f" WHERE {self.expression(conflict.where)}" if conflict.where is not None else ""
        elif conflict.constraint:
            text += f" ON CONSTRAINT {quoted(conflict.constraint)}"
        if conflict.assignments is None:
            return f"{text} DO NOTHING"
        text += f" DO UPDATE SET {self._assignments(conflict.assignments)}"
        if conflict.update_where is not None:
            text += f" WHERE {self.expression(conflict.update_where)}"
        return text

    def _assignments(self, found: Iterable[tree.Assignment]) -> str:
        return ", ".join(map(self._assignment, found))

    def _assignment(self, found: tree.Assignment) -> str:
        columns = ", ".join(map(quoted, found.columns))
        field = f".{quoted(found.field)}" if found.field else ""
        return f"{columns if len(found.columns) == 1 else f'({columns})'}{field} = {self.expression(found.value)}"


def written(found: tree.Query | tree.Insert | tree.Update | tree.Delete | tree.Expression) -> str:
    """A statement, or an expression, as text."""
    writer = QueryWriter()
    if isinstance(found, tree.Query | tree.Insert | tree.Update | tree.Delete):
        return writer.statement(found)
    return writer.expression(found)
