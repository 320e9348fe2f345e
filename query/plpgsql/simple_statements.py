"""Parses the PL/pgSQL statements that contain no other statements."""

from __future__ import annotations

import re

from query.errors import SqlError, unsupported
from query.parse.tokens import Kind
from query.plpgsql import tree
from query.plpgsql.conditions import is_sqlstate, sqlstates_of
from query.plpgsql.reader import BodyReader, is_token, syntax_error

LEVELS = ("exception", "warning", "notice", "info", "log", "debug")
RAISE_OPTIONS = ("errcode", "message", "detail", "hint", "column", "constraint", "datatype", "table", "schema")
CURRENT_ITEMS = ("row_count", "pg_context")
STACKED_ITEMS = (
    *("returned_sqlstate", "message_text", "pg_exception_detail", "pg_exception_hint", "pg_exception_context"),
    *("column_name", "constraint_name", "pg_datatype_name", "table_name", "schema_name"),
)


class SimpleStatements(BodyReader):
    """Parser for the PL/pgSQL statements that contain no others, each from its first word up to its semicolon."""

    def is_assignment(self) -> bool:
        count = 1
        while is_token(self.ahead(count), "."):
            count += 2
        return self.next.kind in (Kind.WORD, Kind.NAME, Kind.PARAMETER) and is_token(self.ahead(count), ":=", "=", "[")

    def assign_statement(self, line: int) -> tree.Assign:
        target = self.target()
        subscripts = []
        while self.take_mark("["):
            subscripts.append(self.expression_until("]", ":"))
            if self.is_mark(":"):
                raise unsupported("assignment to an array slice", position=self.next.at + 1)
            self.advance()
        if self.is_mark("."):
            raise unsupported("assignment to a field of an array element", position=self.next.at + 1)
        if not self.take_assignment():
            self.refuse()
        target = tree.Target(target.variable, target.field, tuple(subscripts))
        return tree.Assign(line, target, self.expression_until(";"))

    def sql_statement(self, line: int) -> tree.Run:
        return tree.Run(line, *self.statement_with_into())

    def perform_statement(self, line: int) -> tree.Perform:
        first, last = self.skip_to(";")
        return tree.Perform(line, self.embedded("SELECT" + self.text[first.end : last.end], first.at + 1))

    def execute_statement(self, line: int) -> tree.Run:
        self.expect("execute")
        text = self.expression_until(";", "into", "using")
        into = self.into_clause() if self.take("into") else None
        using = self.using_clause(";", "into")
        if into is None and self.take("into"):
            into = self.into_clause()
        return tree.Run(line, tree.Dynamic(text, using), into)

    def using_clause(self, *ends: str) -> tuple[tree.Sql, ...]:
        return self.listed(lambda: self.expression_until(*ends, ",")) if self.take("using") else ()

    def row_source(self, end: str) -> tree.Sql | tree.Dynamic:
        """Read a query, or EXECUTE with its parameters."""
        if self.take("execute"):
            return tree.Dynamic(self.expression_until(end, "using"), self.using_clause(end))
        return self.query_until(end)

    def exit_statement(self, line: int) -> tree.Exit:
        first = self.advance()
        continues, named = first.text == "continue", self.next
        label = "" if is_token(self.next, ";", "when") else self.identifier()
        level: tree.Namespace | None = self.namespace
        while level is not None and not (level.label == label if label else level.is_loop):
            level = level.outer
        if level is None and label:
            raise syntax_error(
                f'there is no label "{label}" attached to any block or loop enclosing this statement', named
            )
        if level is None:
            unless = "" if continues else ", unless it has a label"
            raise syntax_error(f"{first.text.upper()} cannot be used outside a loop{unless}", first)
        if continues and not level.is_loop:
            raise syntax_error(f'block label "{label}" cannot be used in CONTINUE', named)
        return tree.Exit(line, level, continues, self.expression_until(";") if self.take("when") else None)

    def return_statement(self, line: int) -> tree.Statement:
        first, header = self.advance(), self.header
        is_variable = self.next.kind is Kind.WORD and self.namespace.find((self.next.text,), self.next.at) is not None
        form = "" if is_variable else self.one_of("next", "query")
        if form and not header.returns_set:
            what = f"cannot use RETURN {form.upper()} in a non-SETOF function"
            raise SqlError("42804", what, position=first.at + 1)
        if form == "query":
            return tree.ReturnQuery(line, self.row_source(";"))
        if form == "next":
            if header.has_outputs:
                return tree.ReturnNext(line, self._no_value("RETURN NEXT", "with OUT parameters"))
            return tree.ReturnNext(line, self.expression_until(";"))
        if header.returns_set:
            return tree.Return(line, self._no_value("RETURN", "returning set", "Use RETURN NEXT or RETURN QUERY."))
        if header.has_outputs:
            return tree.Return(line, self._no_value("RETURN", "with OUT parameters"))
        if header.returns_void:
            return tree.Return(line, self._no_value("RETURN", "returning void"))
        return tree.Return(line, self.expression_until(";"))

    def _no_value(self, statement: str, function: str, hint: str = "") -> tree.Sql | None:
        if self.is_mark(";"):
            return None
        what = f"{statement} cannot have a parameter in function {function}"
        raise SqlError("42804", what, hint=hint, position=self.next.at + 1)

    def raise_statement(self, line: int) -> tree.Raise:
        self.expect("raise")
        if self.is_mark(";"):
            return tree.Raise(line, "")
        level = self.one_of(*LEVELS) or "exception"
        condition = ""
        message: tuple[str, ...] = ()
        arguments: tuple[tree.Sql, ...] = ()
        if self.next.kind is Kind.STRING:
            message = _split_format(self.string())
            if self.take_mark(","):
                arguments = self.listed(lambda: self.expression_until(";", ",", "using"))
            if len(arguments) != len(message) - 1:
                amount = "many" if len(arguments) >= len(message) else "few"
                raise SqlError("42601", f"too {amount} parameters specified for RAISE")
        elif self.take("sqlstate"):
            condition = self.sqlstate()
        elif not self.is_word("using"):
            condition = self.identifier()
            sqlstates_of(condition)
        options = self.listed(self._raise_option) if self.take("using") else ()
        return tree.Raise(line, level, condition, message, arguments, options)

    def sqlstate(self) -> str:
        if self.next.kind is Kind.STRING and not is_sqlstate(self.next.text):
            raise self.error_here("invalid SQLSTATE code")
        return self.string()

    def _raise_option(self) -> tuple[str, tree.Sql]:
        name = self.one_of(*RAISE_OPTIONS)
        if not name:
            raise self.error_here("unrecognized RAISE statement option")
        if not self.take_assignment():
            raise self.error_here('syntax error, expected "="')
        return name, self.expression_until(";", ",")

    def assert_statement(self, line: int) -> tree.Assert:
        self.expect("assert")
        condition = self.expression_until(";", ",")
        return tree.Assert(line, condition, self.expression_until(";") if self.take_mark(",") else None)

    def diagnostics_statement(self, line: int) -> tree.Diagnostics:
        first = self.advance()
        area = self.one_of("current", "stacked") or "current"
        self.expect("diagnostics")
        items = self.listed(self._diagnostics_item)
        for _, name in items:
            if name not in (STACKED_ITEMS if area == "stacked" else CURRENT_ITEMS) and name != "pg_context":
                what = f"diagnostics item {name.upper()} is not allowed in GET {area.upper()} DIAGNOSTICS"
                raise syntax_error(what, first)
        return tree.Diagnostics(line, area == "stacked", items)

    def _diagnostics_item(self) -> tuple[tree.Target, str]:
        target = self.target()
        if not self.take_assignment():
            self.refuse()
        name = self.one_of(*CURRENT_ITEMS, *STACKED_ITEMS)
        if not name:
            raise self.error_here("unrecognized GET DIAGNOSTICS item")
        return target, name


def _split_format(text: str) -> tuple[str, ...]:
    """Split the message of RAISE at each `%`; `%%` is a percent sign."""
    parts: list[list[str]] = [[]]
    for chunk in re.split("(%%?)", text):
        if chunk == "%":
            parts.append([])
        else:
            parts[-1].append("%" if chunk == "%%" else chunk)
    return tuple("".join(part) for part in parts)
