"""Array functions that search, replace and aggregate elements, and convert arrays to and from strings.

Source: PostgreSQL 15, section 9.19; `array_userfuncs.c`, `varlena.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from query.context import interrupts
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Accumulator, Aggregate, Library, Scalar
from query.types import ELEMENT_OF, Value
from query.values.array_form import listed, pack, unpack
from query.values.codecs import codec_of
from query.values.keys import identity_of, key_of

LIBRARY = Library()

Kinds = tuple[int, ...]


def _places(kinds: Kinds, array: bytes, element: Value) -> Iterator[int]:
    """Where an element is, by subscript; NULL is found as a value is."""
    dimensions, elements = unpack(array)
    if len(dimensions) > 1:
        raise SqlError("0A000", "searching for elements in multidimensional arrays is not supported")
    is_it = _test(kinds, element)
    lower = dimensions[0][0] if dimensions else 1
    return (lower + index for index, item in enumerate(interrupts.checked(elements)) if is_it(item))


def _test(kinds: Kinds, element: Value) -> Callable[[Value], bool]:
    if element is None:
        return lambda item: item is None
    identity = identity_of(ELEMENT_OF[kinds[0]])
    wanted = identity(element)
    return lambda item: item is not None and identity(item) == wanted


@LIBRARY.scalar("array_position", strict=False, typed=True)
def position(kinds: Kinds, array: bytes | None, element: Value) -> int | None:
    return None if array is None else next(_places(kinds, array, element), None)


@LIBRARY.scalar("array_position_start", strict=False, typed=True)
def position_from(kinds: Kinds, array: bytes | None, element: Value, start: int | None) -> int | None:
    if array is None:
        return None
    places = _places(kinds, array, element)
    if not unpack(array)[1]:
        return None
    if start is None:
        raise SqlError("22004", "initial position must not be null")
    return next((place for place in places if place >= start), None)


@LIBRARY.scalar("array_positions", strict=False, typed=True)
def positions(kinds: Kinds, array: bytes | None, element: Value) -> bytes | None:
    return None if array is None else listed(list(_places(kinds, array, element)))


@LIBRARY.scalar("array_remove", strict=False, typed=True)
def remove(kinds: Kinds, array: bytes | None, element: Value) -> bytes | None:
    if array is None:
        return None
    dimensions, elements = unpack(array)
    if len(dimensions) > 1:
        raise SqlError("0A000", "removing elements from multidimensional arrays is not supported")
    is_it = _test(kinds, element)
    return listed(
        [item for item in interrupts.checked(elements) if not is_it(item)], dimensions[0][0] if dimensions else 1
    )


@LIBRARY.scalar("array_replace", strict=False, typed=True)
def replace(kinds: Kinds, array: bytes | None, element: Value, other: Value) -> bytes | None:
    if array is None:
        return None
    dimensions, elements = unpack(array)
    is_it = _test(kinds, element)
    return pack(dimensions, [other if is_it(item) else item for item in interrupts.checked(elements)])


@LIBRARY.scalar("array_to_text_null", strict=False, typed=True, momentary=True)
def to_string(
    moment: StatementContext, kinds: Kinds, array: bytes | None, separator: str | None, null: str | None = None
) -> str | None:
    """The elements one after the other; a NULL is passed over, or has a text of its own."""
    if array is None or separator is None:
        return None
    write = codec_of(ELEMENT_OF[kinds[0]]).write_text
    texts = (
        null if item is None else write(item, -1, moment.settings) for item in interrupts.checked(unpack(array)[1])
    )
    return separator.join(text for text in interrupts.checked(texts) if text is not None)


LIBRARY.add("array_to_text", Scalar(to_string, typed=True, momentary=True))


@LIBRARY.scalar("text_to_array", "text_to_array_null", strict=False)
def split(text: str | None, separator: str | None, null: str | None = None) -> bytes | None:
    """At each separator; NULL: between all letters."""
    if text is None:
        return None
    if not text:
        return pack((), ())
    parts: Sequence[str] = list(text) if separator is None else text.split(separator) if separator else [text]
    return listed([None if part == null else part for part in interrupts.checked(parts)])


@LIBRARY.scalar("width_bucket_array", typed=True)
def width_bucket(kinds: Kinds, value: Value, thresholds: bytes) -> int:
    """How many thresholds are not above the value."""
    dimensions, elements = unpack(thresholds)
    if len(dimensions) > 1:
        raise SqlError("2202E", "thresholds must be one-dimensional array")
    if None in elements:
        raise SqlError("22004", "thresholds array must not contain NULLs")
    key = key_of(ELEMENT_OF[kinds[1]])
    wanted = key(value)
    low, high = 0, len(elements)
    while low < high:
        middle = (low + high) // 2
        if wanted < key(elements[middle]):
            high = middle
        else:
            low = middle + 1
    return low


class _Elements:
    """The accumulator for `array_agg` of non-array values."""

    def __init__(self) -> None:
        self.elements: list[Value] = []

    def step(self, *arguments: Value) -> None:
        self.elements.append(arguments[0])

    def final(self) -> Value:
        return listed(self.elements) if self.elements else None


class _Arrays:
    """`array_agg` of arrays, whose result has one more dimension than the inputs."""

    def __init__(self) -> None:
        self.shape: list[tuple[int, int]] | None = None
        self.count = 0
        self.elements: list[Value] = []

    def step(self, *arguments: Value) -> None:
        if arguments[0] is None:
            raise SqlError("22004", "cannot accumulate null arrays")
        dimensions, elements = unpack(arguments[0])
        if not dimensions:
            raise SqlError("2202E", "cannot accumulate empty arrays")
        if self.shape not in (None, dimensions):
            raise SqlError("2202E", "cannot accumulate arrays of different dimensionality")
        self.shape = dimensions
        self.count += 1
        self.elements += elements

    def final(self) -> Value:
        return None if self.shape is None else pack([(1, self.count), *self.shape], self.elements)


LIBRARY.add("array_agg(anynonarray)", Aggregate(_Elements, strict=False))
LIBRARY.add("array_agg(anyarray)", Aggregate(_Arrays, strict=False))


class _MinMax:
    """The largest or the smallest value, for types whose stored forms SQLite can't compare."""

    def __init__(self, type_: int, sign: int) -> None:
        self.key = key_of(type_)
        self.sign = sign
        self.best: Value = None
        self.best_key = b""

    def step(self, *arguments: Value) -> None:
        key = self.key(arguments[0])
        # Of equal values the last one counts.
        if self.best is None or (key >= self.best_key if self.sign > 0 else key <= self.best_key):
            self.best, self.best_key = arguments[0], key

    def final(self) -> Value:
        return self.best


def _choice(sign: int) -> Callable[[Kinds], Accumulator]:
    return lambda kinds: _MinMax(kinds[0], sign)


for _type in ("anyarray", "interval"):
    LIBRARY.add(f"max({_type})", Aggregate(_choice(1), typed=True))
    LIBRARY.add(f"min({_type})", Aggregate(_choice(-1), typed=True))
for _type in ("date", "time", "timetz", "timestamp", "timestamptz"):
    LIBRARY.add(f"max({_type})", Aggregate(text="max({0})"))
    LIBRARY.add(f"min({_type})", Aggregate(text="min({0})"))
