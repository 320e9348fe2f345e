"""Deparse constants, casts and operators, and place parentheses and line breaks.

Source: PostgreSQL 15, `ruleutils.c` (get_const_expr, get_coercion_expr, isSimpleNode, appendContextKeyword).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from enum import Enum, auto

from mesh.dataclass import dataclass
from query.bind.extension_calls import operator_called
from query.bound.bound import Constant
from query.parse.written import string
from query.resolution.casts import Context as Occasion
from query.resolution.casts import Method, find_cast
from query.resolution.types import format_type, type_of
from query.resolution.user_types import shown_user_type
from query.spelling.extension_names import operator_name
from query.spelling.recording_binder import RecordingBinder
from query.types import BOOL, BPCHAR, INT4, INTERVAL, NUMERIC, TEXT, UNKNOWN
from query.values.codecs import codec_of

BREAK = "\0"
"""Stands for a new line until all is written: it takes the blanks before it along, and one in a string must not."""

STEP = 8
"""So much further to the right stands a query within another."""

INDENT_MAX = 40

STRENGTHS = {"+": 1, "-": 1, "*": 2, "/": 2, "%": 2}
"""The only operators that stand within others without brackets."""


class Kind(Enum):
    """The syntactic category of a deparsed expression, which decides whether it needs parentheses."""

    COLUMN = auto()
    CONSTANT = auto()
    CALL = auto()
    CLOSED = auto()  # by words or brackets of its own
    OPERATION = auto()  # also a test, or a query
    LOGIC = auto()
    OPEN = auto()  # in brackets even beside AND


SIMPLE = (Kind.COLUMN, Kind.CONSTANT, Kind.CALL, Kind.CLOSED)


@dataclass(frozen=True, slots=True)
class Term:
    """A deparsed expression: its text, type and syntactic category."""

    text: str
    type: int
    kind: Kind
    typmod: int = -1
    operator: str = ""
    bare: str = ""  # a constant without its type, the name of a column
    untyped: str | None = None  # a string whose type nothing has told yet


def listed(terms: Iterable[Term]) -> str:
    return ", ".join(term.text for term in terms)


def in_lines(text: str) -> str:
    """The text when all is written."""
    return "\n".join(line.rstrip(" ") for line in text.split(BREAK))


class Terms:
    """Combines deparsed expressions. Pretty mode adds parentheses only where they may matter, plain mode always."""

    def __init__(self, meanings: RecordingBinder, *, is_pretty: bool) -> None:
        self.meanings = meanings
        self.is_pretty = is_pretty
        self._level = 0

    @contextmanager
    def indented(self, by: int = STEP) -> Iterator[None]:
        self._level += by
        yield
        self._level -= by

    def line(self, back: int = 0) -> str:
        """The beginning of a new one."""
        level = self._level - back
        return BREAK + " " * (level if level < INDENT_MAX else (level - INDENT_MAX) // 4 % INDENT_MAX)

    def bracketed(self, text: str) -> str:
        return text if self.is_pretty else f"({text})"

    def operand(self, term: Term, *, is_clear: bool = False) -> str:
        return f"({term.text})" if self.is_pretty and not is_clear and term.kind not in SIMPLE else term.text

    # --- constants and casts ----------------------------------------------------------------------------------

    def constant(self, value: Constant) -> Term:
        type_ = value.type
        if value.value is None:
            return self._labelled("NULL", type_, value.typmod)
        if type_ == UNKNOWN:
            return Term(string(str(value.value)), type_, Kind.CONSTANT, untyped=str(value.value))
        text = codec_of(type_).write_text(value.value, value.typmod, self.meanings.context.settings)
        if type_ == BOOL:
            text = "true" if value.value else "false"
        elif not (text[:1].isdigit() and (type_ == INT4 or (type_ == NUMERIC and "." in text))):
            return self._labelled(string(text), type_, value.typmod)
        return Term(text, type_, Kind.CONSTANT, bare=text)

    def typed(self, term: Term, type_: int = TEXT, typmod: int = -1) -> Term:
        """A string or NULL as a constant of this type; all else as it is."""
        if term.type != UNKNOWN or term.kind is not Kind.CONSTANT or type_of(type_).kind == "p":
            return term
        value = self.meanings.cast(Constant(UNKNOWN, term.untyped), type_, typmod=typmod if type_ == INTERVAL else -1)
        if isinstance(value, Constant) and (type_ != BPCHAR or term.untyped is None):
            return self.constant(value)
        return self._labelled(string(term.untyped or ""), type_, -1)  # 'today' stays a word; a char keeps its blanks

    def implied(self, term: Term, type_: int) -> Term:
        """Where a cast is not shown: only its brackets are."""
        term = self.typed(term, type_)
        return term if term.type == type_ else replace(term, text=self.operand(term), kind=Kind.CLOSED)

    def assigned(self, term: Term, type_: int, typmod: int) -> str:
        """As the value of a column: the cast to its type is not shown, nor that to its length, but their brackets."""
        term = self.typed(term, type_, typmod)
        if term.type != type_:
            term = replace(self.cast(term, type_), text=self.operand(term))
        return term.text if typmod in (-1, term.typmod) else self.operand(term)

    def wanted(self, term: Term, type_: int) -> Term:
        """With the cast that is implied where this type is wanted."""
        return term if term.type == type_ or type_of(type_).kind == "p" else self.cast(term, type_)

    def cast(self, term: Term, type_: int, typmod: int = -1) -> Term:
        term = self.typed(term, type_, typmod)
        if (term.type, term.typmod) == (type_, typmod):
            return term
        is_length = term.kind is Kind.CONSTANT and (term.type, term.typmod) == (type_, -1)
        text = term.bare if is_length else self.bracketed(self.operand(term))
        way = find_cast(term.type, type_, Occasion.EXPLICIT) if term.type != type_ else None
        if (typmod != -1 and not type_of(type_).element) or (way is not None and way.method is Method.FUNCTION):
            kind = Kind.CALL
        else:
            kind = Kind.CLOSED if term.kind in SIMPLE else Kind.OPEN
        return Term(f"{text}::{self.type_name(type_, typmod)}", type_, kind, typmod)

    # --- operators --------------------------------------------------------------------------------------------

    def operands(self, name: str, left: Term, right: Term) -> tuple[Term, Term]:
        """As the operator takes them."""
        operator = operator_called(self.meanings.context, name, left.type, right.type)
        return self.wanted(left, operator.left or left.type), self.wanted(right, operator.right)

    def operation(self, name: str, left: Term | None, right: Term) -> Term:
        operator = operator_called(self.meanings.context, name, None if left is None else left.type, right.type)
        if left is None:
            text = f"{name} {self.operand(self.wanted(right, operator.right))}"
            return Term(self.bracketed(text), operator.result, Kind.OPERATION)
        left, right = self.operands(name, left, right)
        name = operator_name(self.meanings.context, operator)
        own = STRENGTHS.get(name, 0)
        first = self.operand(left, is_clear=STRENGTHS.get(left.operator, 0) >= own > 0)
        second = self.operand(right, is_clear=STRENGTHS.get(right.operator, 0) > own > 0)
        return Term(self.bracketed(f"{first} {name} {second}"), operator.result, Kind.OPERATION, operator=name)

    def logic(self, word: str, *terms: Term) -> Term:
        """AND, OR or NOT."""
        clear = {"NOT": (), "AND": ("AND", "NOT"), "OR": ("OR", "AND", "NOT")}[word]
        texts = [
            self.operand(self.typed(term, BOOL), is_clear=term.kind is Kind.OPERATION or term.operator in clear)
            for term in terms
        ]
        if word != "NOT" and len(terms) == 1:
            return terms[0]
        text = f"NOT {texts[0]}" if word == "NOT" else f" {word} ".join(texts)
        return Term(self.bracketed(text), BOOL, Kind.LOGIC, operator=word)

    def key(self, term: Term) -> str:
        """What is ordered or grouped by: it must not look like the number of a column, nor like CUBE (…)."""
        term = self.typed(term)
        if term.kind is Kind.CONSTANT:
            return self._labelled(term.bare, term.type, term.typmod).text
        if term.kind is not Kind.COLUMN and (self.is_pretty or term.kind is Kind.CALL):
            term = replace(term, text=f"({term.text})")
        return term.text

    def type_name(self, type_: int, typmod: int | None = None) -> str:
        context = self.meanings.context
        own = shown_user_type(context.catalog, context.database, context.search_path, type_)
        return own or format_type(type_, typmod)

    def _labelled(self, bare: str, type_: int, typmod: int) -> Term:
        return Term(f"{bare}::{self.type_name(type_, typmod)}", type_, Kind.CONSTANT, typmod, bare=bare)
