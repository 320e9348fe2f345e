"""Parses a PL/pgSQL body: blocks, declarations, branches and loops."""

from __future__ import annotations

from collections.abc import Callable

from query.errors import SqlError, unsupported
from query.parse.tokens import Kind
from query.parse.tree import TypeName
from query.plpgsql import tree
from query.plpgsql.conditions import OTHERS, sqlstates_of
from query.plpgsql.reader import is_token, syntax_error
from query.plpgsql.simple_statements import SimpleStatements
from query.resolution.types import read_type, type_named

UNSUPPORTED = ("open", "fetch", "move", "close", "commit", "rollback", "call")
LOOPS = ("loop", "while", "for", "foreach")
COMMON_TYPES = (
    *("int", "integer", "bigint", "boolean", "bool", "numeric", "text", "varchar"),
    *("uuid", "json", "jsonb", "bytea", "date", "timestamp", "timestamptz"),
)
CASE_SUBJECT = "__case_subject__"


def parse_body(body: str, header: tree.Header) -> tree.Program:
    """Parse the body of a function or DO block.

    Raises:
        SqlError: With a position in the body. 0A000 names a part of the language that is not supported.
    """
    return Parser(body, header).program()


class Parser(SimpleStatements):
    def __init__(self, body: str, header: tree.Header) -> None:
        super().__init__(body, header)
        self._declarations: list[tree.Declaration] = []
        self._readers: dict[str, Callable[[int], tree.Statement]] = {
            "if": self._if,
            "case": self._case,
            "exit": self.exit_statement,
            "continue": self.exit_statement,
            "return": self.return_statement,
            "raise": self.raise_statement,
            "assert": self.assert_statement,
            "perform": self.perform_statement,
            "execute": self.execute_statement,
            "get": self.diagnostics_statement,
        }

    def program(self) -> tree.Program:
        on_conflict = "error"
        while self.take_mark("#"):
            if self.is_word("option") or self.is_word("print_strict_params"):
                raise unsupported(f"#{self.next.text} in PL/pgSQL", position=self.next.at + 1)
            self.expect("variable_conflict")
            on_conflict = self.one_of("error", "use_variable", "use_column") or self.refuse()
        block = self._block(self._label())
        self.take_mark(";")
        if not self.is_at_end():
            self.refuse()
        return tree.Program(self.header, block, tuple(self.variables), tuple(self._declarations), on_conflict)

    def _label(self) -> str:
        if not self.take_mark("<<"):
            return ""
        label = self.identifier()
        self.expect_mark(">>")
        return label

    def _end_label(self, label: str) -> None:
        if self.is_mark(";") or self.is_at_end():
            return
        token = self.next
        written = self.identifier()
        if not label:
            raise syntax_error(f'end label "{written}" specified for unlabeled block', token)
        if written != label:
            raise syntax_error(f'end label "{written}" differs from block\'s label "{label}"', token)

    def _block(self, label: str) -> tree.Block:
        with self.nested(label) as names:
            first = len(self._declarations)
            if self.take("declare"):
                while not self.is_word("begin"):
                    if not self.take("declare"):
                        self._declaration()
            declarations, line = tuple(self._declarations[first:]), self.line
            self.expect("begin")
            body = self._body()
            error_slot, handlers = len(self.variables), []
            if self.take("exception"):
                for name in ("sqlstate", "sqlerrm"):
                    self.new_variable(name, is_scalar=True).is_constant = True
                handlers.append(self._handler())
                while self.is_word("when"):
                    handlers.append(self._handler())
            self.expect("end")
            self._end_label(label)
        return tree.Block(line, names, declarations, body, tuple(handlers), error_slot)

    def _handler(self) -> tree.Handler:
        self.expect("when")
        conditions: list[str] = []
        while not conditions or self.take("or"):
            if self.take("sqlstate"):
                conditions.append(self.sqlstate())
            else:
                name = self.identifier()
                conditions += (OTHERS,) if name == OTHERS else sqlstates_of(name)
        self.expect("then")
        return tree.Handler(tuple(conditions), self._body())

    def _declaration(self) -> None:
        line = self.line
        if self.next.text in self.namespace.variables:
            raise self.error_here("duplicate declaration")
        name = self.identifier()
        if self.take("alias", "for"):
            self._alias(name)
            return
        is_constant = self.take("constant")
        if is_token(self.next, "cursor", "scroll", "no", "refcursor"):
            raise unsupported("a cursor in PL/pgSQL", position=self.next.at + 1)
        type_ = self._type()
        if self.is_word("collate"):
            raise unsupported("COLLATE in a PL/pgSQL declaration", position=self.next.at + 1)
        constraint = self.next
        not_null = self.take("not", "null")
        default = self.expression_until(";") if self.take_assignment() or self.take("default") else None
        if not_null and default is None:
            what = f'variable "{name}" must have a default value, since it\'s declared NOT NULL'
            raise SqlError("22004", what, position=constraint.at + 1)
        self.expect_mark(";")
        variable = self.new_variable(name, is_scalar=_is_scalar(type_))
        variable.is_constant, variable.not_null = is_constant, not_null
        self._declarations.append(tree.Declaration(line, variable, type_, default, _built_in(type_)))

    def _alias(self, name: str) -> None:
        token = self.next
        parts = self.dotted_name()
        found = self.namespace.find(parts, token.at)
        if found is None or found[1]:
            raise SqlError("42704", f'variable "{".".join(parts)}" does not exist', position=token.at + 1)
        self.expect_mark(";")
        self.namespace.variables[name] = found[0], self.next.at

    def _type(self) -> TypeName | tree.CopiedType:
        count = 1
        while is_token(self.ahead(count), "."):
            count += 2
        if not is_token(self.ahead(count), "%"):
            return self.type_name()
        at = self.next.at
        parts = self.dotted_name()
        self.expect_mark("%")
        is_row = (self.one_of("type", "rowtype") or self.refuse()) == "rowtype"
        found = None if is_row else self.namespace.find(parts, at)
        return tree.CopiedType(parts, is_row, found[0] if found and not found[1] else None)

    def _body(self) -> tree.Body:
        statements = []
        while not is_token(self.next, "end", "else", "elsif", "elseif", "when", "exception") or self.is_assignment():
            if not self.take("null"):
                statements.append(self._statement())
            self.expect_mark(";")
        return tuple(statements)

    def _statement(self) -> tree.Statement:
        label = self._label()
        line, word = self.line, self.next.text if self.next.kind is Kind.WORD else ""
        if word in ("declare", "begin"):
            return self._block(label)
        if word in LOOPS:
            return self._loop(label, line)
        if label:
            self.refuse()
        if self.is_assignment():
            return self.assign_statement(line)
        if word in UNSUPPORTED:
            raise unsupported(f"{word.upper()} in PL/pgSQL", position=self.next.at + 1)
        if not word:
            self.refuse()
        return self._readers.get(word, self.sql_statement)(line)

    def _branch(self, condition: tree.Sql) -> tuple[tree.Sql, tree.Body]:
        self.expect("then")
        return condition, self._body()

    def _if(self, line: int) -> tree.If:
        self.expect("if")
        with self.nested():
            branches = [self._branch(self.expression_until("then"))]
            while self.one_of("elsif", "elseif"):
                branches.append(self._branch(self.expression_until("then")))
            otherwise = self._body() if self.take("else") else ()
        self.expect("end", "if")
        return tree.If(line, tuple(branches), otherwise)

    def _case(self, line: int) -> tree.Case:
        self.expect("case")
        subject = None
        with self.nested():
            if not self.is_word("when"):
                value = self.expression_until("when")
                subject = tree.Assign(line, tree.Target(self.new_variable(CASE_SUBJECT)), value)
            branches: list[tuple[tree.Sql, tree.Body]] = []
            while not branches or self.is_word("when"):
                self.expect("when")
                condition = self.expression_until("then")
                if subject is not None:
                    condition = self.embedded(f"{CASE_SUBJECT} IN ({condition.text})", condition.at, is_expression=True)
                branches.append(self._branch(condition))
            otherwise = self._body() if self.take("else") else None
        self.expect("end", "case")
        return tree.Case(line, subject, tuple(branches), otherwise)

    def _loop(self, label: str, line: int) -> tree.Statement:
        with self.nested(label, is_loop=True) as names:
            if self.take("foreach"):
                targets = self.listed(self.target)
                dimensions = self.integer() if self.take("slice") else 0
                if dimensions < 0:
                    self.refuse()
                self.expect("in", "array")
                return tree.ForEach(line, names, targets, dimensions, self.expression_until("loop"), self._loop_body())
            if self.take("for"):
                return self._for_range(line) if self._is_range() else self._for_rows(line)
            condition = self.expression_until("loop") if self.take("while") else None
            return tree.Loop(line, names, condition, self._loop_body())

    def _loop_body(self) -> tree.Body:
        self.expect("loop")
        body = self._body()
        self.expect("end", "loop")
        self._end_label(self.namespace.label)
        return body

    def _is_range(self) -> bool:
        place = self.place
        self.skip_to("loop", "..")
        is_range = self.is_mark("..")
        self.back_to(place)
        return is_range

    def _for_range(self, line: int) -> tree.ForRange:
        name = self.identifier()
        self.expect("in")
        is_reverse = self.take("reverse")
        first = self.expression_until("..")
        self.advance()
        last = self.expression_until("loop", "by")
        step = self.expression_until("loop") if self.take("by") else None
        variable = self.new_variable(name, is_scalar=True)
        return tree.ForRange(line, self.namespace, variable, first, last, step, is_reverse, self._loop_body())

    def _for_rows(self, line: int) -> tree.ForRows:
        if is_token(self.ahead(), "in") and self.namespace.find((self.next.text,), self.next.at) is None:
            what = "loop variable of loop over rows must be a record variable or list of scalar variables"
            raise syntax_error(what, self.next)
        targets = self.listed(self.target)
        self.expect("in")
        return tree.ForRows(line, self.namespace, targets, self.row_source("loop"), self._loop_body())


def _built_in(type_: TypeName | tree.CopiedType) -> tuple[int, int] | None:
    """Resolve the most common types once, instead of in every call."""
    if isinstance(type_, tree.CopiedType) or type_.modifiers or type_.dimensions or type_.fields:
        return None
    return read_type(type_.name[0]) if len(type_.name) == 1 and type_.name[0] in COMMON_TYPES else None


def _is_scalar(type_: TypeName | tree.CopiedType) -> bool:
    if isinstance(type_, tree.CopiedType):
        return not type_.is_row and (type_.source is None or type_.source.is_scalar)
    return type_.dimensions > 0 or (type_.name != ("record",) and type_named(type_.name[-1]) is not None)
