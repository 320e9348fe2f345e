"""Quoting functions, and `concat`, `format` and `||` for values of any type.

Source: PostgreSQL 15, `quote.c`, `ruleutils.c` (`quote_identifier`) and `varlena.c` (`text_format`).
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from query import types
from query.context import interrupts
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library, Scalar
from query.functions.texts import RESULT_CHARACTERS_MAX, too_long
from query.parse.written import quoted
from query.types import Value
from query.values.codecs import codec_of
from query.values.numbers import INT4

LIBRARY = Library()

LIBRARY.add("quote_ident", Scalar(quoted))


@LIBRARY.scalar("quote_literal")
def quote_literal(text: str) -> str:
    """A text as a string in a statement."""
    string = "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
    return "E" + string if "\\" in text else string


@LIBRARY.scalar("quote_nullable", strict=False)
def quote_nullable(text: str | None) -> str:
    return "NULL" if text is None else quote_literal(text)


def written(moment: StatementContext, type_: int, value: Value) -> str:
    """What a client would be shown."""
    return (
        value
        if type_ == types.TEXT and isinstance(value, str)
        else codec_of(type_).write_text(value, -1, moment.settings)
    )


def cast_to_text(moment: StatementContext, type_: int, value: Value) -> str:
    """The same but for truth values, which a cast spells out."""
    return ("true" if value else "false") if type_ == types.BOOL else written(moment, type_, value)


@LIBRARY.scalar("quote_literal(anyelement)", momentary=True, typed=True)
@LIBRARY.scalar("quote_nullable(anyelement)", momentary=True, typed=True, strict=False)
def quote_any(moment: StatementContext, kinds: Sequence[int], value: Value) -> str:
    return quote_nullable(None if value is None else cast_to_text(moment, kinds[0], value))


@LIBRARY.scalar("text_concat", momentary=True, typed=True, strict=False)
def concat(moment: StatementContext, kinds: Sequence[int], *values: Value) -> str:
    """All values that are not NULL, one behind the other."""
    return "".join(written(moment, kind, value) for kind, value in zip(kinds, values, strict=True) if value is not None)


@LIBRARY.scalar("text_concat_ws", momentary=True, typed=True, strict=False)
def concat_with_separator(
    moment: StatementContext, kinds: Sequence[int], separator: str | None, *values: Value
) -> str | None:
    if separator is None:
        return None
    shown = (written(moment, kind, value) for kind, value in zip(kinds[1:], values, strict=True) if value is not None)
    return separator.join(shown)


@LIBRARY.scalar("textanycat(text,anynonarray)", "anytextcat(anynonarray,text)", momentary=True, typed=True)
def any_text_concat(moment: StatementContext, kinds: Sequence[int], first: Value, second: Value) -> str:
    """What `||` does where one side is a text and the other is not."""
    return cast_to_text(moment, kinds[0], first) + cast_to_text(moment, kinds[1], second)


LIBRARY.add("pg_num_nulls", Scalar(lambda *values: values.count(None), strict=False))
LIBRARY.add("pg_num_nonnulls", Scalar(lambda *values: len(values) - values.count(None), strict=False))


# format().

_SPECIFIER = re.compile(r"%(?:(\d+)\$)?(-*)(?:(\d+)|\*(?:(\d+)\$)?()|)([\s\S])?")


class _Formatted:
    """The arguments of one `format()` call, consumed in order or by explicit position."""

    def __init__(self, moment: StatementContext, kinds: Sequence[int], values: Sequence[Value]) -> None:
        self.moment = moment
        self.kinds = kinds
        self.values = values
        self.next = 0

    def take(self, number: str | None) -> tuple[int, Value]:
        if number is not None:
            self.next = int(number) - 1
            if self.next < 0:
                raise SqlError("22023", "format specifies argument 0, but arguments are numbered from 1")
        if self.next >= len(self.values):
            raise SqlError("22023", "too few arguments for format()")
        self.next += 1
        return self.kinds[self.next - 1], self.values[self.next - 1]

    def width(self, number: str | None) -> int:
        """Of `*`; a negative one is for the left side, as with a minus."""
        kind, value = self.take(number)
        return 0 if value is None else INT4.read_text(written(self.moment, kind, value))

    def shown(self, letter: str, number: str | None) -> str:
        kind, value = self.take(number)
        if letter not in "sIL":
            hint = 'For a single "%" use "%%".'
            raise SqlError("22023", f'unrecognized format() type specifier "{letter}"', hint=hint)
        if value is None:
            if letter == "I":
                raise SqlError("22004", "null values cannot be formatted as an SQL identifier")
            return "" if letter == "s" else "NULL"
        text = written(self.moment, kind, value)
        return text if letter == "s" else quoted(text) if letter == "I" else quote_literal(text)


def _pieces(template: str, arguments: _Formatted) -> Iterator[str]:
    end = 0
    for match in interrupts.checked(_SPECIFIER.finditer(template)):
        yield template[end : match.start()]
        end = match.end()
        number, minus, width, width_number, star, letter = match.groups()
        if letter is None:
            raise SqlError("22023", "unterminated format() type specifier", hint='For a single "%" use "%%".')
        if match[0] == "%%":
            yield "%"
            continue
        columns = arguments.width(width_number) if star is not None else int(width or 0)
        if abs(columns) > RESULT_CHARACTERS_MAX:
            raise too_long()
        text = arguments.shown(letter, number)
        yield text.ljust(abs(columns)) if minus or columns < 0 else text.rjust(columns)
    yield template[end:]


@LIBRARY.scalar("text_format", "text_format_nv", momentary=True, typed=True, strict=False)
def format_text(moment: StatementContext, kinds: Sequence[int], template: str | None, *values: Value) -> str | None:
    """A text with values in the places of %s, %I (as a name) and %L (as a string)."""
    if template is None:
        return None
    return "".join(_pieces(template, _Formatted(moment, kinds[1:], values)))
