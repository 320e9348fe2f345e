"""Parse expressions by operator precedence.

Source: PostgreSQL 15, section 4.1.6 (operator precedence) and `gram.y` (a_expr, c_expr).
"""

from __future__ import annotations

from query.errors import SqlError
from query.parse.calls import Calls
from query.parse.tokens import Kind, Token
from query.parse.tree import (
    Array,
    Between,
    Call,
    Case,
    Cast,
    Collate,
    Default,
    Distinct,
    Expression,
    Field,
    Literal,
    Logic,
    Name,
    Operation,
    Parameter,
    Quantified,
    Query,
    Row,
    SubQuery,
    Subscript,
    Test,
    Within,
)
from query.parse.words import OF_FUNCTIONS, RESERVED

OR, AND, NOT, IS, COMPARISON, MEMBERSHIP, OTHER, SUM, PRODUCT, POWER, ZONE, COLLATION, SIGN = range(1, 14)
"""How strongly operators bind, the weakest first."""

COMPARISONS = frozenset({"<", ">", "=", "<=", ">=", "<>"})
STRENGTH = dict.fromkeys(COMPARISONS, COMPARISON) | {
    "+": SUM,
    "-": SUM,
    "*": PRODUCT,
    "/": PRODUCT,
    "%": PRODUCT,
    "^": POWER,
}
LIKES = {"like": "~~", "ilike": "~~*"}
MEMBERS = ("between", "in", "like", "ilike", "similar")


class Expressions(Calls):
    """Parser for expressions. The subclass `query.parse.queries.Queries` parses subqueries."""

    def expression(self) -> Expression:
        return self.deeper(lambda: self._stronger(OR))

    def operand(self) -> Expression:
        """What stands beside BETWEEN's AND, and such: no AND, OR or comparison."""
        return self.deeper(lambda: self._stronger(OTHER))

    def _stronger(self, least: int) -> Expression:
        """An expression whose operators outside of brackets bind at least as strongly."""
        return self._continued(self._first(least), least)

    def _continued(self, left: Expression, least: int) -> Expression:
        """The same with its first operand, which was read already."""
        compared = False
        while True:
            token = self.next
            if token.kind is Kind.OPERATOR:
                strength = STRENGTH.get(token.text, OTHER)
                if strength < least or (strength == COMPARISON and compared):
                    return left if strength < least else self.refuse()
                left = self._operation(left, self.advance(), strength)
                compared = strength == COMPARISON and not isinstance(left, Quantified)  # its bracket has ended it
            elif token.kind is Kind.WORD and (strength := self._strength_of_word(token)) >= least:
                left = self._with_word(left, strength)
            else:
                return left

    def _operation(self, left: Expression, operator: Token, strength: int) -> Expression:
        if self.is_word("any") or self.is_word("some") or self.is_word("all"):
            return self._quantified(left, operator.text, operator.at)
        return Operation(operator.text, left, self._stronger(strength + 1), operator.at)

    def query_or_expression(self) -> Query | Expression:
        """What stands in brackets, with one bracket less; `((SELECT …)::int[])` is an expression."""
        if not self.starts_query():
            return self.expression()
        if not self.is_mark("("):
            return self.query()
        found = self.expression()
        if not isinstance(found, SubQuery) or found.exists:
            return found
        return self.query_behind(found.query) if self.continues_query() else found.query

    def _quantified(self, left: Expression, operator: str, at: int) -> Expression:
        every = self.advance().text == "all"
        self.expect_mark("(")
        right = self.query_or_expression()
        self.expect_mark(")")
        return Quantified(left, operator, every, right, at)

    # --- operators that are words -----------------------------------------------------------------------------

    def _strength_of_word(self, token: Token) -> int:
        word = token.text
        if word == "not":
            following = self.ahead()
            return MEMBERSHIP if following.kind is Kind.WORD and following.text in MEMBERS else 0
        if word == "similar":
            return MEMBERSHIP if self.is_word("similar", "to") else 0
        if word in MEMBERS or word == "overlaps":
            return MEMBERSHIP
        if word == "at":
            return ZONE if self.is_word("at", "time", "zone") else 0
        if word == "operator":
            return OTHER if self.ahead().text == "(" else 0
        return {"or": OR, "and": AND, "is": IS, "isnull": IS, "notnull": IS, "collate": COLLATION}.get(word, 0)

    def _with_word(self, left: Expression, strength: int) -> Expression:
        at = self.next.at
        if strength in (OR, AND):
            return self._connected(left, self.advance().text, strength, at)
        if strength == IS:
            return self._tested(left, at)
        if strength == MEMBERSHIP:
            return self._member(left, at)
        if strength == ZONE:
            self.expect("at", "time", "zone")
            return Call(("pg_catalog", "timezone"), (self._stronger(ZONE + 1), left), at)
        if strength == COLLATION:
            self.advance()
            return Collate(left, self.names(), at)
        operator = self._named_operator()
        if self.is_word("any") or self.is_word("some") or self.is_word("all"):
            return self._quantified(left, operator, at)
        return Operation(operator, left, self._stronger(OTHER + 1), at)

    def _named_operator(self) -> str:
        """`OPERATOR(pg_catalog.+)`"""
        self.expect("operator")
        self.expect_mark("(")
        while self.next.kind is not Kind.OPERATOR:
            self.label()
            self.expect_mark(".")
        operator = self.advance().text
        self.expect_mark(")")
        return operator

    def _connected(self, left: Expression, operator: str, strength: int, at: int) -> Expression:
        """Long chains become one node: a tree as deep as they are long would end the stack."""
        operands = [left, self._stronger(strength + 1)]
        while self.take(operator):
            operands.append(self._stronger(strength + 1))
        return Logic(operator, tuple(operands), at)

    def _tested(self, left: Expression, at: int) -> Expression:
        if self.take("isnull"):
            return Test(left, "null", False, at)
        if self.take("notnull"):
            return Test(left, "null", True, at)
        self.expect("is")
        negated = self.take("not")
        if self.take("distinct", "from"):
            return Distinct(left, self._stronger(IS + 1), negated, at)
        form = self.one_of("nfc", "nfd", "nfkc", "nfkd")
        if form or self.is_word("normalized"):
            self.expect("normalized")
            found = Call(("pg_catalog", "is_normalized"), (left, Literal("string", form or "nfc", at)), at)
            return Logic("not", (found,), at) if negated else found
        what = self.one_of("null", "true", "false", "unknown")
        if not what:
            self.refuse()
        return Test(left, what, negated, at)

    def _member(self, left: Expression, at: int) -> Expression:
        negated = self.take("not")
        word = self.advance().text
        if word == "overlaps":
            return _overlapping(left, self._stronger(MEMBERSHIP + 1), at)
        if word == "between":
            symmetric = self.one_of("symmetric", "asymmetric") == "symmetric"
            low = self.operand()
            self.expect("and")
            return Between(left, low, self.operand(), symmetric, negated, at)
        if word == "in":
            return Within(left, self.in_brackets(self._among), negated, at)
        if word == "similar":
            self.expect("to")
            pattern = self.operand()
            escape = (self.operand(),) if self.take("escape") else ()
            matched = Call(("pg_catalog", "similar_to_escape"), (pattern, *escape), at)
            return Operation("!~" if negated else "~", left, matched, at)
        operator = ("!" if negated else "") + LIKES[word]
        if self.is_word("any") or self.is_word("some") or self.is_word("all"):
            return self._quantified(left, operator, at)
        pattern = self.operand()
        if self.take("escape"):
            pattern = Call(("pg_catalog", "like_escape"), (pattern, self.operand()), at)
        return Operation(operator, left, pattern, at)

    def _among(self) -> Query | tuple[Expression, ...]:
        first = self.query_or_expression()
        if isinstance(first, Query):
            if not self.is_mark(","):
                return first
            first = SubQuery(first, False, first.at)
        return (first, *self.listed(self.expression)) if self.take_mark(",") else (first,)

    # --- what an expression begins with -----------------------------------------------------------------------

    def _first(self, least: int) -> Expression:
        token = self.next
        if token.kind is Kind.OPERATOR:
            self.advance()
            if token.text not in ("+", "-"):
                return Operation(token.text, None, self._stronger(OTHER + 1), token.at)
            operand = self._stronger(SIGN)
            if token.text == "-" and isinstance(operand, Literal) and operand.kind in ("integer", "decimal"):
                negated = operand.text[1:] if operand.text[0] == "-" else f"-{operand.text}"
                return Literal(operand.kind, negated, token.at)
            return Operation(token.text, None, operand, token.at)
        if least <= NOT and self.take("not"):
            return Logic("not", (self._stronger(NOT),), token.at)
        takes_field = self.is_mark("(") or token.kind is Kind.PARAMETER
        return self._with_suffixes(self._primary(), takes_field=takes_field)

    def _with_suffixes(self, found: Expression, *, takes_field: bool) -> Expression:
        while self.next.kind is Kind.MARK:
            at = self.next.at
            if self.take_mark("::"):
                found = Cast(found, self.type_name(), at)
            elif self.take_mark("["):
                found, takes_field = self._subscript(found, at), True
            elif self.is_mark(".") and takes_field:
                self.advance()
                found = Field(found, "*" if self.take_mark("*") else self.label(), at)
            else:
                break
        return found

    def _subscript(self, operand: Expression, at: int) -> Expression:
        lower = None if self.is_mark(":") else self.expression()
        if self.take_mark(":"):
            upper = None if self.is_mark("]") else self.expression()
            self.expect_mark("]")
            return Subscript(operand, lower, upper, True, at)
        self.expect_mark("]")
        return Subscript(operand, lower, None, False, at)

    def _primary(self) -> Expression:
        token = self.next
        match token.kind:
            case Kind.STRING | Kind.INTEGER | Kind.DECIMAL | Kind.BITS:
                self.advance()
                return Literal(token.kind.value, token.text, token.at)
            case Kind.PARAMETER:
                self.advance()
                return Parameter(int(token.text), token.at)
            case Kind.MARK if token.text == "(":
                return self._bracketed()
            case Kind.WORD if (special := self._special(token)) is not None:
                return special
            case Kind.WORD | Kind.NAME:
                return self._named(token)
        return self.refuse()

    def _special(self, token: Token) -> Expression | None:
        """What begins with a word that means something by itself; None: it is a name."""
        word, following = token.text, self.ahead()
        if word in ("true", "false", "null"):
            self.advance()
            return Literal("null" if word == "null" else "boolean", word, token.at)
        if word == "case":
            return self._case()
        if word == "default":
            self.advance()
            return Default(token.at)
        if word == "exists" and following.text == "(":
            self.advance()
            return SubQuery(self.in_brackets(self.query), True, token.at)
        if word == "array" and following.text in ("[", "("):
            self.advance()
            if self.is_mark("("):
                return Array(self.in_brackets(self.query), token.at)
            return self._array(token.at)
        if word == "row" and following.text == "(":
            self.advance()
            self.advance()
            items = () if self.is_mark(")") else self.listed(self.expression)
            self.expect_mark(")")
            return Row(items, token.at)
        return self.special_call(token)

    def _case(self) -> Expression:
        at = self.advance().at
        subject = None if self.is_word("when") else self.expression()
        branches = []
        while self.take("when"):
            condition = self.expression()
            self.expect("then")
            branches.append((condition, self.expression()))
        default = self.expression() if self.take("else") else None
        self.expect("end")
        return Case(subject, tuple(branches), default, at) if branches else self.refuse()

    def _array(self, at: int) -> Expression:
        """`[…]`, with arrays in it that need not say so."""
        self.expect_mark("[")
        items: list[Expression] = []
        while not self.is_mark("]"):
            inner = self.next.at
            items.append(self.deeper(lambda: self._array(inner)) if self.is_mark("[") else self.expression())  # noqa: B023
            if not self.take_mark(","):
                break
        self.expect_mark("]")
        return Array(tuple(items), at)

    def _bracketed(self) -> Expression:
        at = self.advance().at
        if self.starts_query() and not self.is_mark("("):
            query = self.query()
            self.expect_mark(")")
            return SubQuery(query, False, at)
        first = self._twice_bracketed() if self.is_mark("(") else self.expression()
        items = (first, *self.listed(self.expression)) if self.take_mark(",") else (first,)
        self.expect_mark(")")
        return Row(items, at) if len(items) > 1 else first

    def _twice_bracketed(self) -> Expression:
        """`((SELECT …) UNION …)` is a query, `((SELECT …) + 1)` is none: what follows the inner brackets tells.

        To try one after the other would take twice as long with each bracket more.
        """
        first = self.deeper(self._bracketed)
        if isinstance(first, SubQuery) and not first.exists and self.continues_query():
            return SubQuery(self.query_behind(first.query), False, first.at)
        return self._continued(self._with_suffixes(first, takes_field=True), OR)

    def _named(self, token: Token) -> Expression:
        """A column, a function, or a type before a string: `date '2020-01-01'`."""
        is_word = token.kind is Kind.WORD
        if is_word and token.text in RESERVED:
            self.refuse()
        if (typed := self.typed_literal()) is not None:
            return typed
        parts = [self.advance().text]
        while self.take_mark("."):
            if self.take_mark("*"):
                return Name((*parts, "*"), token.at)
            parts.append(self.label())
        if self.is_mark("("):
            return self.call(tuple(parts), token.at)
        if is_word and token.text in OF_FUNCTIONS and len(parts) == 1:
            self.refuse(token)
        return Name(tuple(parts), token.at)


def _overlapping(left: Expression, right: Expression, at: int) -> Call:
    """A call with the ends of two spans, or how long they are."""
    arguments: list[Expression] = []
    for side, row in (("left", left), ("right", right)):
        if not isinstance(row, Row):
            raise SqlError("42601", 'syntax error at or near "overlaps"', position=at + 1)
        if len(row.items) != 2:
            what = f"wrong number of parameters on {side} side of OVERLAPS expression"
            raise SqlError("42601", what, position=row.at + 1)
        arguments += row.items
    return Call(("pg_catalog", "overlaps"), tuple(arguments), at)
