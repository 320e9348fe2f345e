"""Coerce expressions to the types that their context requires.

Source: PostgreSQL 15, sections 10.2 to 10.5; `parse_coerce.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from query.bind.char_padding import PADDED, evened, with_blanks
from query.bind.context import Context
from query.bind.enum_constants import read_constant
from query.bind.folding import folded
from query.bound.bound import Apply, Bound, Constant, EachElement, Input, Relabel, Reread, RowOf
from query.context import interrupts
from query.errors import SqlError
from query.resolution.casts import Cast, Method, cast_refusal, common_type, find_cast, find_length_cast
from query.resolution.casts import Context as Occasion
from query.resolution.types import format_type, type_of
from query.types import (
    BOOL,
    BPCHAR,
    DATE,
    INT4,
    INTERVAL,
    REGCLASS,
    TEXT,
    TIME,
    TIMESTAMP,
    TIMESTAMPTZ,
    TIMETZ,
    UNKNOWN,
    enum_of,
)
from query.values.codecs import codec_of
from query.values.date_tokens import speaks_of_now

TIMES = (DATE, TIME, TIMETZ, TIMESTAMP, TIMESTAMPTZ)


@contextmanager
def located(at: int) -> Iterator[None]:
    """What is raised within is said to be at this place, unless it says another one."""
    try:
        yield
    except SqlError as error:
        error.position = error.position or at + 1
        raise


class Coercions:
    """The binder's base class, which inserts casts and infers the types of untyped parameters."""

    def __init__(self, context: Context) -> None:
        self.context = context

    def cast(
        self, value: Bound, target: int, occasion: Occasion = Occasion.IMPLICIT, *, typmod: int = -1
    ) -> Bound | None:
        """The value as one of this type; None: there is no such cast on this occasion.

        A parameter whose type nothing has told yet has this one from now on.
        """
        if isinstance(value, Input) and value.type == UNKNOWN:
            found: Bound = self.context.decide(value, target)
            if found.type != target:  # something before it has told another one
                return self.cast(found, target, occasion, typmod=typmod)
        elif isinstance(value, Constant) and value.type == UNKNOWN:
            found = self._read(value, target, typmod)
        elif value.type == target:
            found = with_blanks(value) if typmod == -1 and occasion is Occasion.EXPLICIT else value
        else:
            cast = find_cast(value.type, target, occasion)
            if cast is None:
                return None
            found = self._by(cast, value, target, typmod, occasion)
        if typmod == -1 or found.typmod == typmod:
            return found
        return self._of_length(found, typmod, occasion)

    def wanted(self, value: Bound, target: int, at: int) -> Bound:
        """The same as an operand; what does not fit was found out before."""
        interrupts.check()
        with located(at):
            found = self.cast(value, target)
        if found is None:
            raise cast_refusal(value.type, target)
        return found

    def truth(self, value: Bound, where: str, at: int) -> Bound:
        """A condition. Args: where: As the error has it, such as "WHERE"."""
        with located(at):
            found = self.cast(value, BOOL)
        if found is None:
            what = f"argument of {where} must be type boolean, not type {format_type(value.type)}"
            raise SqlError("42804", what, position=at + 1)
        return found

    def alike(self, values: Sequence[Bound], construct: str, at: int) -> tuple[int, list[Bound]]:
        """Several values as one type: those of CASE, UNION, VALUES …; the type, and the values."""
        with located(at):
            target = common_type([value.type for value in values], construct)
            return target, evened(target, [self.wanted(value, target, at) for value in values])

    def known(self, value: Bound) -> Bound:
        """A result whose type nothing has told is a text."""
        if isinstance(value, RowOf):
            return replace(value, items=tuple(map(self.known, value.items)))
        if value.type != UNKNOWN:
            return value
        return self.cast(value, TEXT) or value

    def _read(self, value: Constant, target: int, typmod: int) -> Bound:
        if value.value is None:
            return Constant(target, None)
        assert isinstance(value.value, str), "an unknown constant is a text"
        if target == UNKNOWN:
            return value
        if target == REGCLASS and self.context.settings.objects is None and not value.value.isdigit():
            return Constant(target, self.context.relation_number(value.value))
        if enum_of(target):
            return Constant(target, read_constant(self.context, target, value.value))
        if type_of(target).kind == "p" and target != UNKNOWN:
            raise cast_refusal(UNKNOWN, target)
        if target in TIMES and speaks_of_now(value.value):
            return Reread(target, Constant(TEXT, value.value))  # a plan may still be used tomorrow
        # '5' is 5 minutes as an INTERVAL MINUTE; other types are cut to their length afterwards.
        modifier = typmod if target == INTERVAL else -1
        read = codec_of(target).read_text(value.value, modifier, self.context.settings)
        return Constant(target, read, modifier)

    def _by(self, cast: Cast, value: Bound, target: int, typmod: int, occasion: Occasion) -> Bound:
        match cast.method:
            case Method.RELABEL:
                return folded(Relabel(target, value), self.context)
            case Method.TEXT:
                return folded(Reread(target, value), self.context)
            case Method.ELEMENTS:
                assert cast.element is not None, "that is what it says"
                one = Input(type_of(value.type).element, 0, value.typmod if value.type in PADDED else -1)
                inner = self._by(cast.element, one, type_of(target).element, typmod, occasion)
                return EachElement(target, value, inner)
        modifier = (Constant(INT4, typmod), Constant(BOOL, int(occasion is Occasion.EXPLICIT)))
        arguments = (value, *modifier[: cast.arguments - 1])
        made = Apply(target, cast.function, arguments, typmod if len(arguments) > 1 else -1)
        return folded(made, self.context)

    def _of_length(self, value: Bound, typmod: int, occasion: Occasion) -> Bound:
        cast = find_length_cast(value.type)
        if cast is None:
            return value
        found = self._by(cast, value, value.type, typmod, occasion)
        return _with_typmod(found, typmod)


def _with_typmod(value: Bound, typmod: int) -> Bound:
    if isinstance(value, Constant):
        return Constant(value.type, value.value, typmod)
    if isinstance(value, Apply):
        return Apply(value.type, value.function, value.arguments, typmod)
    return Relabel(value.type, value, typmod)


def common_typmod(values: Iterable[Bound]) -> int:
    """The modifier of what may be any of these: the one that they all have, or none.

    Where it may be NULL PostgreSQL tells of none, and has the blanks of a char(n) all the same.
    """
    typmods = {value.typmod for value in values if value != Constant(BPCHAR, None)}
    return typmods.pop() if len(typmods) == 1 else -1
