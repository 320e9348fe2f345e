"""Parse INSERT, UPDATE and DELETE.

Source: PostgreSQL 15, `gram.y` (InsertStmt, UpdateStmt, DeleteStmt).
"""

from __future__ import annotations

from query.errors import SqlError, unsupported
from query.parse.queries import Queries
from query.parse.tokens import Kind
from query.parse.tree import (
    Assignment,
    CommonTable,
    Conflict,
    Delete,
    Expression,
    Insert,
    Target,
    Update,
)
from query.parse.words import OF_FUNCTIONS, RESERVED


class Changes(Queries):
    """Parser for INSERT, UPDATE and DELETE."""

    def change(self, common: tuple[CommonTable, ...], *, recursive: bool) -> Insert | Update | Delete:
        word = self.one_of("insert", "update", "delete")
        if word == "insert":
            return self._insert(common, recursive)
        if word == "update":
            return self._update(common, recursive)
        return self._delete(common, recursive) if word else self.refuse()

    def _insert(self, common: tuple[CommonTable, ...], recursive: bool) -> Insert:
        self.expect("into")
        at = self.next.at
        table = self.names()
        alias = self.name() if self.take("as") else ""
        columns: tuple[str, ...] = ()
        places: list[int] = []
        if self.is_mark("(") and not self.starts_query():

            def column() -> str:
                places.append(self.next.at)
                return self._column()

            columns = self.in_brackets(lambda: self.listed(column))
        overriding = ""
        if self.take("overriding"):
            overriding = self.one_of("system", "user") or self.refuse()
            self.expect("value")
        source = None if self.take("default", "values") else self.query()
        conflict = self._conflict() if self.is_word("on", "conflict") else None
        returning = self._returning()
        return Insert(
            table, alias, columns, source, overriding, conflict, returning, at, common, recursive, tuple(places)
        )

    def _column(self) -> str:
        name = self.name()
        if self.is_mark("[") or self.is_mark("."):
            raise unsupported("assignment to an array element or a field of a column", position=self.next.at + 1)
        return name

    def _conflict(self) -> Conflict:
        at = self.next.at
        self.expect("on", "conflict")
        columns: tuple[Expression, ...] = ()
        where = update_where = None
        constraint = ""
        columns_at = self.next.at
        if self.is_mark("("):
            columns = self.in_brackets(lambda: self.listed(self._conflicting))
            where = self.expression() if self.take("where") else None
        elif self.take("on", "constraint"):
            constraint = self.name()
        self.expect("do")
        if self.take("nothing"):
            return Conflict(columns, where, constraint, None, None, at, columns_at)
        self.expect("update", "set")
        if not columns and not constraint:
            what = "ON CONFLICT DO UPDATE requires inference specification or constraint name"
            hint = "For example, ON CONFLICT (column_name)."
            raise SqlError("42601", what, hint=hint, position=at + 1)
        assignments = self.listed(self._assignment)
        update_where = self.expression() if self.take("where") else None
        return Conflict(columns, where, constraint, assignments, update_where, at, columns_at)

    def _conflicting(self) -> Expression:
        found = self.expression()
        if self.next.kind in (Kind.WORD, Kind.NAME):  # an operator class
            self.names()
        return found

    def _update(self, common: tuple[CommonTable, ...], recursive: bool) -> Update:
        table, alias, at = self._changed_table("set")
        self.expect("set")
        assignments = self.listed(self._assignment)
        sources = self.sources() if self.take("from") else ()
        where, cursor = self._where()
        return Update(table, alias, assignments, sources, where, self._returning(), at, common, recursive, cursor)

    def _delete(self, common: tuple[CommonTable, ...], recursive: bool) -> Delete:
        self.expect("from")
        table, alias, at = self._changed_table("using")
        sources = self.sources() if self.take("using") else ()
        where, cursor = self._where()
        return Delete(table, alias, sources, where, self._returning(), at, common, recursive, cursor)

    def _changed_table(self, following: str) -> tuple[tuple[str, ...], str, int]:
        self.take("only")
        at = self.next.at
        table = self.names()
        self.take_mark("*")
        if self.take("as"):
            return table, self.name(), at
        token = self.next
        is_alias = token.kind is Kind.NAME or (
            token.kind is Kind.WORD and token.text not in RESERVED and token.text not in OF_FUNCTIONS
        )
        return table, self.name() if is_alias and token.text != following else "", at

    def _where(self) -> tuple[Expression | None, str]:
        """The condition, or the cursor on whose row it is."""
        if not self.take("where"):
            return None, ""
        return (None, self.name()) if self.take("current", "of") else (self.expression(), "")

    def _assignment(self) -> Assignment:
        at = self.next.at
        if self.is_mark("("):
            columns = self.in_brackets(lambda: self.listed(self._column))
            self.expect_mark("=")
            return Assignment(columns, self.expression(), at)
        column, field = self.name(), ""
        if self.is_mark("["):
            raise unsupported("assignment to an array element or a field of a column", position=self.next.at + 1)
        while self.take_mark("."):
            field = self.name()
        self.expect_mark("=")
        return Assignment((column,), self.expression(), at, field)

    def _returning(self) -> tuple[Target, ...]:
        return self.targets() if self.take("returning") else ()
