"""The lowest layer of the PL/pgSQL parser: namespaces, assignment targets and embedded SQL."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice

from query.errors import SqlError, too_deep, unsupported
from query.parse import tree as sql
from query.parse.rewriting import nodes
from query.parse.statement import TOKENS_MAX, Statement, parse
from query.parse.tokens import Kind, Token, each_token
from query.parse.type_names import TypeNames
from query.plpgsql.tree import TRIGGER_VARIABLES, Header, Into, Namespace, Sql, Target, Variable

NESTING_MAX = 100
"""Of blocks, loops and branches within each other."""

RESERVED = frozenset(
    """all begin by case declare else end execute for foreach from if in into loop not null or strict then to using
    when while""".split()  # noqa: SIM905
)


def syntax_error(what: str, token: Token, *, hint: str = "") -> SqlError:
    return SqlError("42601", what, hint=hint, position=token.at + 1)


def is_token(token: Token, *texts: str) -> bool:
    """Tell whether a token is one of these keywords or punctuation marks."""
    return token.text in texts and token.kind in (Kind.WORD, Kind.MARK, Kind.OPERATOR)


class BodyReader(TypeNames):
    """The base of the PL/pgSQL parser: a token cursor over a function's body that tracks the variables in scope."""

    def __init__(self, body: str, header: Header) -> None:
        tokens = list(islice(each_token(body), TOKENS_MAX))
        if tokens[-1].kind is not Kind.END:
            raise SqlError("54001", f"function body has more than {TOKENS_MAX} tokens")
        super().__init__(body, tokens)
        self.header = header
        self.variables: list[Variable] = []
        self.namespace = Namespace(header.name, None)
        self._line_ends = [found.start() for found in re.finditer("\n", body)]
        self._nesting = 0
        for number, name in enumerate(header.parameters, 1):
            variable = self.new_variable(name or f"${number}")
            self.namespace.variables[f"${number}"] = variable, 0
        self.new_variable("found", is_scalar=True)
        for name in TRIGGER_VARIABLES if header.is_trigger else ():
            self.new_variable(name)

    @property
    def line(self) -> int:
        """The line of the next token."""
        return bisect_left(self._line_ends, self.next.at) + 1

    def expression(self) -> sql.Expression:
        """Read a type modifier, the only expression that is not passed on as text."""
        at = self.next.at
        return sql.Literal("integer", str(self.integer()), at)

    def new_variable(self, name: str, *, is_scalar: bool = False) -> Variable:
        """Add a variable to the innermost namespace, visible from the next token on."""
        variable = Variable(name, len(self.variables), is_scalar=is_scalar)
        self.variables.append(variable)
        self.namespace.variables[name] = variable, self.next.at
        return variable

    @contextmanager
    def nested(self, label: str = "", *, is_loop: bool = False) -> Iterator[Namespace]:
        """Open an inner namespace."""
        if self._nesting >= NESTING_MAX:
            raise too_deep()
        outer = self.namespace
        self.namespace = Namespace(label, outer, is_loop)
        self._nesting += 1
        yield self.namespace
        self._nesting -= 1
        self.namespace = outer

    def identifier(self) -> str:
        if self.next.kind is Kind.NAME or (self.next.kind is Kind.WORD and self.next.text not in RESERVED):
            return self.advance().text
        return self.refuse()

    def dotted_name(self) -> tuple[str, ...]:
        parts = [f"${self.advance().text}" if self.next.kind is Kind.PARAMETER else self.identifier()]
        while self.take_mark("."):
            parts.append(self.label())
        return tuple(parts)

    def take_assignment(self) -> bool:
        """Read `:=` or `=` if it comes next."""
        return self.take_mark(":=") or self.take_mark("=")

    def target(self) -> Target:
        """Read a variable or a field that is assigned to."""
        first = self.next
        parts = self.dotted_name()
        found = self.namespace.find(parts, first.at)
        if found is None:
            raise syntax_error(f'"{".".join(parts)}" is not a known variable', first)
        variable, fields = found
        if variable.is_constant:
            raise SqlError("22005", f'variable "{variable.name}" is declared CONSTANT', position=first.at + 1)
        if len(fields) > 1:
            raise unsupported("assignment to a field of a nested record", position=first.at + 1)
        return Target(variable, "".join(fields))

    def into_clause(self) -> Into:
        """Read what follows INTO."""
        is_strict = self.take("strict")
        return Into(self.listed(self.target), is_strict)

    def skip_to(self, *ends: str, what: str = "expression") -> tuple[Token, Token]:
        """Skip to the first of these tokens outside brackets, and return the first and last token skipped."""
        first = last = self.next
        depth = 0
        while depth or not is_token(self.next, *ends):
            if self.is_at_end() or self.is_mark(";"):
                if depth:
                    raise self.error_here("mismatched parentheses")
                if ends[0] == ";":
                    self.refuse()
                raise syntax_error(f'missing "{ends[0].upper()}" at end of SQL {what}', self.next)
            depth += is_token(self.next, "(", "[") - is_token(self.next, ")", "]")
            if depth < 0:
                raise self.error_here("mismatched parentheses")
            last = self.advance()
        if first is self.next:
            raise self.error_here("missing expression" if what == "expression" else "missing SQL statement")
        return first, last

    def error_here(self, what: str) -> SqlError:
        near = "end of input" if self.is_at_end() else f'or near "{self.text[self.next.at : self.next.end]}"'
        return syntax_error(f"{what} at {near}", self.next)

    def expression_until(self, *ends: str) -> Sql:
        first, last = self.skip_to(*ends)
        return self.embedded(self.text[first.at : last.end], first.at, is_expression=True)

    def query_until(self, *ends: str) -> Sql:
        first, last = self.skip_to(*ends, what="statement")
        return self.embedded(self.text[first.at : last.end], first.at)

    def embedded(self, text: str, at: int, *, is_expression: bool = False) -> Sql:
        """Check the syntax of SQL that begins at this offset of the body."""
        prefix = "SELECT " if is_expression else ""
        context = f'SQL {"expression" if is_expression else "statement"} "{text}"'
        try:
            statement = parse(prefix + text)
        except SqlError as error:
            if error.sqlstate == "0A000":  # it is refused when it is reached, which may be never
                return Sql(text, self.namespace, at, is_expression, context)
            if error.position:
                error.position = max(1, error.position + at - len(prefix))
            raise
        simple = _simple_expression(statement) if is_expression else None
        if simple is None or not any(isinstance(each, sql.Name | sql.Parameter | sql.Call) for each in nodes(simple)):
            return Sql(text, self.namespace, at, is_expression, context)
        return Sql(text, self.namespace, at, is_expression, name=simple.parts if isinstance(simple, sql.Name) else ())

    def statement_with_into(self) -> tuple[Sql, Into | None]:
        """Read an SQL statement up to its semicolon, and take its INTO clause out."""
        first = last = self.next
        into, gap, depth = None, (first.at, first.at), 0
        while depth or not self.is_mark(";"):
            if self.is_at_end():
                raise self.error_here("unexpected end of function definition")
            if self.is_word("into") and not is_token(last, "insert", "merge", "as", "."):
                if into is not None:
                    raise self.error_here("INTO specified more than once")
                last = self.advance()
                into = self.into_clause()
                gap = last.at, self.next.at
                continue
            depth = max(0, depth + self.is_mark("(") - self.is_mark(")"))
            last = self.advance()
        text = self.text[first.at : gap[0]] + " " * (gap[1] - gap[0]) + self.text[gap[1] : self.next.at]
        return self.embedded(text.rstrip(), first.at), into


def _simple_expression(statement: Statement | None) -> sql.Expression | None:
    """Return the only expression of a SELECT that has no other clause and no subquery."""
    if not isinstance(statement, sql.Query) or not isinstance(statement.body, sql.Select):
        return None
    targets = statement.body.targets
    if len(targets) != 1 or statement != sql.Query(sql.Select(targets), statement.at):
        return None
    return None if any(isinstance(each, sql.Query) for each in nodes(targets)) else targets[0].expression
