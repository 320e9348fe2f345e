"""Parse function calls, including those with special syntax such as EXTRACT, TRIM and CURRENT_DATE.

Source: PostgreSQL 15, `gram.y` (func_expr, func_expr_common_subexpr).
"""

from __future__ import annotations

from dataclasses import replace

from query.errors import SqlError
from query.parse.tokens import Kind, Token
from query.parse.tree import Call, Cast, Expression, Frame, FrameEnd, Literal, Query, SortKey, TypeName, Window
from query.parse.type_names import TypeNames

NOW_AND_WHO = frozenset(
    """current_date current_time current_timestamp localtime localtimestamp current_user session_user user current_role
    current_catalog current_schema""".split()  # noqa: SIM905
)
"""Functions without brackets; of a time its precision may follow."""

TYPES_OF_SEVERAL_WORDS = frozenset({"double", "timestamp", "time", "interval", "character", "char", "national", "bit"})

FRAME_UNITS = ("rows", "range", "groups")


class Calls(TypeNames):
    """Parser for function calls. Subclasses parse the expressions and subqueries in the arguments."""

    def operand(self) -> Expression:
        """An expression without AND, OR or comparisons outside of brackets."""
        raise NotImplementedError

    def query(self) -> Query:
        raise NotImplementedError

    def starts_query(self) -> bool:
        """Whether a query comes next."""
        raise NotImplementedError

    def continues_query(self) -> bool:
        """Whether a query that stood in brackets goes on: with UNION, ORDER BY and their like."""
        raise NotImplementedError

    def query_behind(self, first: Query) -> Query:
        """The query that begins with this one in brackets."""
        raise NotImplementedError

    def call(self, name: tuple[str, ...], at: int) -> Expression:
        """From the bracket on."""
        self.expect_mark("(")
        if self.take_mark("*"):
            self.expect_mark(")")
            return self._with_clauses(Call(name, (), at, star=True))
        distinct = self.take("distinct")
        if not distinct:
            self.take("all")
        arguments: list[Expression] = []
        names: list[str] = []
        variadic = False
        while not self.is_mark(")"):
            variadic = variadic or self.take("variadic")
            if self.next.kind in (Kind.WORD, Kind.NAME) and self.ahead().text in ("=>", ":="):
                names.append(self.advance().text)
                self.advance()
            elif names:
                self.refuse()
            arguments.append(self.expression())
            if not self.take_mark(","):
                break
        order = self.order()
        self.expect_mark(")")
        if self.next.kind is Kind.STRING and not (distinct or order or names):  # numeric(5, 2) '1.5'
            return _string_as(self.advance(), TypeName(name, tuple(arguments), 0, at))
        found = Call(name, tuple(arguments), at, tuple(names), distinct=distinct, variadic=variadic, order=order)
        return self._with_clauses(found)

    def _with_clauses(self, found: Call) -> Call:
        """WITHIN GROUP, FILTER and OVER."""
        order, within = found.order, False
        at = self.next.at
        if self.take("within", "group"):
            if order:
                raise SqlError("42601", "cannot use multiple ORDER BY clauses with WITHIN GROUP", position=at + 1)
            order, within = self.in_brackets(self.order), True
        filtered = None
        if self.is_word("filter") and self.ahead().text == "(":
            self.advance()
            self.expect_mark("(")
            self.expect("where")
            filtered = self.expression()
            self.expect_mark(")")
        over: Window | str | None = None
        if self.take("over"):
            over = self.window() if self.is_mark("(") else self.name()
        if not within and filtered is None and over is None:
            return found
        return replace(found, order=order, within_group=within, filter=filtered, over=over)

    # --- windows ----------------------------------------------------------------------------------------------

    def window(self) -> Window:
        """In brackets."""
        at = self.next.at
        self.expect_mark("(")
        base = ""
        if self.next.kind in (Kind.WORD, Kind.NAME) and not self.is_word("partition") and not self.is_word("order"):
            base = "" if self.next.text in FRAME_UNITS and self.next.kind is Kind.WORD else self.name()
        partition = self.listed(self.expression) if self.take("partition", "by") else ()
        order = self.order()
        frame = self._frame()
        self.expect_mark(")")
        return Window(base, partition, order, frame, at)

    def _frame(self) -> Frame | None:
        unit = self.one_of(*FRAME_UNITS)
        if not unit:
            return None
        if between := self.take("between"):
            start = self._frame_end()
            self.expect("and")
            end = self._frame_end()
        else:
            start, end = self._frame_end(), FrameEnd("current row")
        exclude = ""
        if self.take("exclude"):
            if self.take("current", "row"):
                exclude = "current row"
            elif not self.take("no", "others"):
                exclude = self.one_of("group", "ties") or self.refuse()
        return Frame(unit, start, end, exclude, between)

    def _frame_end(self) -> FrameEnd:
        if self.take("current", "row"):
            return FrameEnd("current row")
        offset = None if self.take("unbounded") else self.expression()
        side = self.one_of("preceding", "following") or self.refuse()
        return FrameEnd(f"unbounded {side}") if offset is None else FrameEnd(side, offset)

    def order(self) -> tuple[SortKey, ...]:
        """ORDER BY, if it comes next."""
        return self.listed(self._sort_key) if self.take("order", "by") else ()

    def _sort_key(self) -> SortKey:
        expression = self.expression()
        descending = False
        if self.take("using"):
            descending = self.advance().text in (">", ">=")
        else:
            descending = self.one_of("asc", "desc") == "desc"
        nulls_first = None
        if self.take("nulls"):
            nulls_first = (self.one_of("first", "last") or self.refuse()) == "first"
        return SortKey(expression, descending, nulls_first)

    # --- what is a call, and does not look like one -----------------------------------------------------------

    def special_call(self, token: Token) -> Expression | None:
        """What begins with this word and has a grammar of its own; None: it has not."""
        word, at = token.text, token.at
        if word in NOW_AND_WHO and self.ahead().text != ".":
            if word == "current_schema" and self.ahead().text == "(":
                return None
            self.advance()
            is_time = "time" in word
            precision: tuple[Expression, ...] = ()
            if is_time and self.is_mark("("):
                precision = (Literal("integer", str(self.in_brackets(self.integer)), at),)
            return Call(("pg_catalog", "sql " + word), precision, at)
        if self.ahead().text != "(" or self.ahead().kind is not Kind.MARK:
            return None
        read = {
            "cast": self._cast,
            "treat": self._cast,
            "extract": self._extract,
            "position": self._position,
            "substring": self._substring,
            "trim": self._trim,
            "overlay": self._overlay,
            "normalize": self._normalize,
        }.get(word)
        if read is None:
            return None
        self.advance()
        self.expect_mark("(")
        found = read(at)
        self.expect_mark(")")
        return found

    def _cast(self, at: int) -> Expression:
        operand = self.expression()
        self.expect("as")
        return Cast(operand, self.type_name(), at)

    def _extract(self, at: int) -> Expression:
        token = self.advance()
        if token.kind not in (Kind.WORD, Kind.NAME, Kind.STRING):
            self.refuse(token)
        self.expect("from")
        return Call(("pg_catalog", "extract"), (Literal("string", token.text, token.at), self.expression()), at)

    def _position(self, at: int) -> Expression:
        wanted = self.operand()
        self.expect("in")
        return Call(("pg_catalog", "position"), (self.operand(), wanted), at)

    def _substring(self, at: int) -> Expression:
        """`(x from 2 for 3)`, `(x similar y escape z)`, or plain arguments."""
        text = self.expression()
        if self.take("similar"):
            pattern = self.expression()
            self.expect("escape")
            return Call(("pg_catalog", "substring"), (text, pattern, self.expression()), at)
        start = end = None
        while word := self.one_of("from", "for"):
            if word == "from":
                start = self.expression()
            else:
                end = self.expression()
        if start is None and end is None:
            more = self.listed(self.expression) if self.take_mark(",") else ()
            return Call(("substring",), (text, *more), at)
        first = start or Literal("integer", "1", at)
        return Call(("pg_catalog", "substring"), (text, first) if end is None else (text, first, end), at)

    def _trim(self, at: int) -> Expression:
        side = {"leading": "ltrim", "trailing": "rtrim"}.get(self.one_of("both", "leading", "trailing"), "btrim")
        if self.take("from"):
            return Call(("pg_catalog", side), self.listed(self.expression), at)
        first = self.expression()
        if self.take("from"):
            return Call(("pg_catalog", side), (*self.listed(self.expression), first), at)
        more = self.listed(self.expression) if self.take_mark(",") else ()
        return Call(("pg_catalog", side), (first, *more), at)

    def _overlay(self, at: int) -> Expression:
        text = self.expression()
        if not self.take("placing"):
            self.expect_mark(",")
            return Call(("overlay",), (text, *self.listed(self.expression)), at)
        new = self.expression()
        self.expect("from")
        start = self.expression()
        length = (self.expression(),) if self.take("for") else ()
        return Call(("pg_catalog", "overlay"), (text, new, start, *length), at)

    def _normalize(self, at: int) -> Expression:
        text = self.expression()
        form: tuple[Expression, ...] = ()
        if self.take_mark(","):
            form = (Literal("string", self.one_of("nfc", "nfd", "nfkc", "nfkd") or self.refuse(), at),)
        return Call(("pg_catalog", "normalize"), (text, *form), at)

    # --- types before a string --------------------------------------------------------------------------------

    def typed_literal(self) -> Expression | None:
        """`date '2020-01-01'`, `interval '1' day`; None, and nothing is read, if it is no such thing."""
        first, second = self.next, self.ahead().kind
        is_long = first.kind is Kind.WORD and first.text in TYPES_OF_SEVERAL_WORDS
        if second is not Kind.STRING and not (is_long and second in (Kind.WORD, Kind.MARK)):
            return None
        place = self.place
        if first.text == "interval" and first.kind is Kind.WORD and self.ahead().kind is Kind.STRING:
            self.advance()
            string = self.advance()
            fields, seconds = self.interval_fields()
            return _string_as(string, TypeName(("interval",), seconds, 0, first.at, fields))
        try:
            found = self.type_name()
        except SqlError:  # a column called `time`, say
            found = None
        if found is None or self.next.kind is not Kind.STRING:
            self.back_to(place)
            return None
        return _string_as(self.advance(), found)


def _string_as(string: Token, wanted: TypeName) -> Expression:
    return Cast(Literal("string", string.text, string.at), wanted, wanted.at)
