"""Array comparison, subscripting and construction.

Operations without a `pg_proc` entry use PostgreSQL's internal names: `array_get_element` is `a[1]`, `array_get_slice`
is `a[1:2]`, `construct_array` is ARRAY[…], and `construct_md_array` is ARRAY[…] of arrays. `any_eq` and `all_ne` are `=
ANY (…)` and `<> ALL (…)`.

Source: PostgreSQL 15, section 9.19; `arrayfuncs.c`, `array_userfuncs.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from query.context import interrupts
from query.errors import SqlError
from query.functions.library import Library, Rows, Scalar
from query.types import ELEMENT_OF, Value
from query.values.array_form import DIMENSIONS_MAX, Dimensions, checked_size, listed, pack, unpack
from query.values.arrays import too_many
from query.values.keys import array_key, identity_of

LIBRARY = Library()

Kinds = tuple[int, ...]
"""The types of the arguments."""

_TESTS: dict[str, Callable[[bytes, bytes], bool]] = {
    "array_eq": lambda a, b: a == b,
    "array_ne": lambda a, b: a != b,
    "array_lt": lambda a, b: a < b,
    "array_le": lambda a, b: a <= b,
    "array_gt": lambda a, b: a > b,
    "array_ge": lambda a, b: a >= b,
}


def _comparison(test: Callable[[bytes, bytes], bool]) -> Scalar:
    def compare(kinds: Kinds, first: Value, second: Value) -> int:
        key = array_key(ELEMENT_OF[kinds[0]])
        return int(test(key(first), key(second)))

    return Scalar(compare, typed=True)


for _name, _test in _TESTS.items():
    LIBRARY.add(_name, _comparison(_test))


@LIBRARY.scalar("btarraycmp", typed=True)
def compare(kinds: Kinds, first: bytes, second: bytes) -> int:
    key = array_key(ELEMENT_OF[kinds[0]])
    return (key(first) > key(second)) - (key(first) < key(second))


def _compare_vectors(test: Callable[[Any, Any], bool], first: bytes, second: bytes) -> int:
    """Compare two oidvectors by length, then by their elements."""
    left, right = unpack(first)[1], unpack(second)[1]
    return int(test((len(left), left), (len(right), right)))


for _name, _test in _TESTS.items():
    LIBRARY.add(_name.replace("array_", "oidvector"), Scalar(partial(_compare_vectors, _test)))


@LIBRARY.scalar("array_as_vector")
def as_vector(array: bytes, type_name: str) -> bytes:
    dimensions, items = unpack(array)
    if len(dimensions) > 1 or None in items:
        raise SqlError("42804", f"array is not a valid {type_name}")
    return array


@LIBRARY.scalar("array_larger", typed=True)
def larger(kinds: Kinds, first: bytes, second: bytes) -> bytes:
    return first if compare(kinds, first, second) > 0 else second


@LIBRARY.scalar("array_smaller", typed=True)
def smaller(kinds: Kinds, first: bytes, second: bytes) -> bytes:
    return first if compare(kinds, first, second) < 0 else second


def _members(kinds: Kinds, array: Value) -> set[Value]:
    identity = identity_of(ELEMENT_OF[kinds[0]])
    return {identity(item) for item in interrupts.checked(unpack(array)[1]) if item is not None}


@LIBRARY.scalar("arraycontains", typed=True)
def contains(kinds: Kinds, whole: bytes, part: bytes) -> int:
    """A NULL is in no array."""
    return int(None not in unpack(part)[1] and _members(kinds, part) <= _members(kinds, whole))


LIBRARY.add("arraycontained", Scalar(lambda kinds, part, whole: contains(kinds, whole, part), typed=True))
LIBRARY.add("arrayoverlap", Scalar(lambda kinds, a, b: int(bool(_members(kinds, a) & _members(kinds, b))), typed=True))


def _any(kinds: Kinds, value: Value, array: Value) -> int | None:
    """Whether a value is among the elements; NULL if only a NULL could be it."""
    if array is None:
        return None
    elements = unpack(array)[1]
    if value is None:
        return None if elements else 0
    identity = identity_of(ELEMENT_OF[kinds[1]])
    wanted = identity(value)
    if any(item is not None and identity(item) == wanted for item in interrupts.checked(elements)):
        return 1
    return None if None in elements else 0


def _none(kinds: Kinds, value: Value, array: Value) -> int | None:
    found = _any(kinds, value, array)
    return None if found is None else 1 - found


LIBRARY.add("any_eq", Scalar(_any, strict=False, typed=True))
LIBRARY.add("all_ne", Scalar(_none, strict=False, typed=True))


# What an array is like.


@LIBRARY.scalar("array_ndims")
def ndims(array: bytes) -> int | None:
    return len(unpack(array)[0]) or None


@LIBRARY.scalar("array_dims")
def dims(array: bytes) -> str | None:
    return "".join(f"[{lower}:{lower + length - 1}]" for lower, length in unpack(array)[0]) or None


@LIBRARY.scalar("array_cardinality")
def cardinality(array: bytes) -> int:
    return len(unpack(array)[1])


def _of_dimension(what: Callable[[int, int], int]) -> Scalar:
    def measure(array: bytes, dimension: int) -> int | None:
        dimensions = unpack(array)[0]
        return what(*dimensions[dimension - 1]) if 1 <= dimension <= len(dimensions) else None

    return Scalar(measure)


LIBRARY.add("array_length", _of_dimension(lambda _, length: length))
LIBRARY.add("array_lower", _of_dimension(lambda lower, _: lower))
LIBRARY.add("array_upper", _of_dimension(lambda lower, length: lower + length - 1))


def _subscripts(array: bytes, dimension: int, backwards: int = 0) -> Iterator[tuple[int]]:
    dimensions = unpack(array)[0]
    if 1 <= dimension <= len(dimensions):
        lower, length = dimensions[dimension - 1]
        subscripts = range(lower, lower + length)
        yield from ((subscript,) for subscript in (reversed(subscripts) if backwards else subscripts))


for _name in ("generate_subscripts", "generate_subscripts_nodir"):
    LIBRARY.add(_name, Rows(_subscripts, columns=("generate_subscripts",)))
LIBRARY.add("array_unnest", Rows(lambda array: ((item,) for item in unpack(array)[1]), columns=("unnest",)))


# Elements and slices by their subscripts.


@LIBRARY.scalar("array_get_element")
def get_element(array: bytes, *subscripts: int) -> Value:
    dimensions, elements = unpack(array)
    if len(subscripts) != len(dimensions):
        return None
    place = 0
    for subscript, (lower, length) in zip(subscripts, dimensions, strict=True):
        if not lower <= subscript < lower + length:
            return None
        place = place * length + subscript - lower
    return elements[place]


@LIBRARY.scalar("array_get_slice")
def get_slice(array: bytes, *bounds: int) -> bytes:
    """From the first to the second bound of each dimension, as far as it goes. Its own bounds begin at 1."""
    dimensions, elements = unpack(array)
    if len(bounds) // 2 > len(dimensions):
        return pack((), ())
    ranges: list[range] = []
    for index, (lower, length) in enumerate(dimensions):
        first, last = bounds[2 * index : 2 * index + 2] or (lower, lower + length - 1)
        start, end = max(first, lower), min(last, lower + length - 1)
        if end < start:
            return pack((), ())
        ranges.append(range(start - lower, end - lower + 1))
    places = [0]
    for wanted, (_, length) in zip(ranges, dimensions, strict=True):
        places = [
            place * length + offset for place in interrupts.checked(places) for offset in interrupts.checked(wanted)
        ]
    return pack([(1, len(wanted)) for wanted in ranges], [elements[place] for place in places])


def _bad_subscripts(what: str = "wrong number of array subscripts", detail: str = "") -> SqlError:
    return SqlError("2202E", what, detail=detail)


@LIBRARY.scalar("array_set_element", strict=False)
def set_element(array: bytes | None, value: Value, *subscripts: int | None) -> bytes:
    """With another element at a place; an array of one dimension grows to it, with NULLs between."""
    if None in subscripts:
        raise SqlError("22004", "array subscript in assignment must not be null")
    places = [int(subscript or 0) for subscript in subscripts]
    dimensions, elements = unpack(array) if array is not None else ([], [])
    if not dimensions:
        return pack([(place, 1) for place in places], [value])
    if len(places) != len(dimensions):
        raise _bad_subscripts()
    if len(places) == 1:
        (lower, length), place = dimensions[0], places[0]
        before, after = max(lower - place, 0), max(place - lower - length + 1, 0)
        checked_size([length + before + after])
        elements = [None] * before + elements + [None] * after
        lower -= before
        elements[place - lower] = value
        return listed(elements, lower)
    at = 0
    for place, (lower, length) in zip(places, dimensions, strict=True):
        if not lower <= place < lower + length:
            raise _bad_subscripts("array subscript out of range")
        at = at * length + place - lower
    return pack(dimensions, [*elements[:at], value, *elements[at + 1 :]])


# Arrays put together.

LIBRARY.add("construct_array", Scalar(lambda *elements: listed(elements), strict=False))


@LIBRARY.scalar("construct_md_array", strict=False)
def stacked(*arrays: bytes | None) -> bytes:
    """Arrays as the elements of one with a dimension more."""
    parts = [unpack(array) for array in arrays if array is not None]
    if not parts or all(not dimensions for dimensions, _ in parts):
        return pack((), ())
    shapes = {tuple(length for _, length in dimensions) for dimensions, _ in parts}
    if len(shapes) > 1 or len(parts) < len(arrays):
        raise _bad_subscripts("multidimensional arrays must have array expressions with matching dimensions")
    inner = parts[0][0]
    if len(inner) == DIMENSIONS_MAX:
        too_many(DIMENSIONS_MAX + 1)
    return pack([(1, len(parts)), *inner], [item for _, elements in parts for item in elements])


def _flat(array: bytes | None) -> tuple[int, list[Value]]:
    """The lower bound and the elements of an array that an element is added to."""
    dimensions, elements = unpack(array) if array is not None else ([], [])
    if len(dimensions) > 1:
        raise SqlError("22000", "argument must be empty or one-dimensional array")
    return dimensions[0][0] if dimensions else 1, elements


@LIBRARY.scalar("array_append", strict=False)
def append(array: bytes | None, element: Value) -> bytes:
    lower, elements = _flat(array)
    return listed([*elements, element], lower)


@LIBRARY.scalar("array_prepend", strict=False)
def prepend(element: Value, array: bytes | None) -> bytes:
    lower, elements = _flat(array)
    return listed([element, *elements], lower)


@LIBRARY.scalar("array_cat", strict=False)
def cat(first: bytes | None, second: bytes | None) -> bytes | None:
    """Joined at their first dimension; an array of one dimension less is an element of the other one."""
    if first is None or second is None:
        return second if first is None else first
    (shape, elements), (other_shape, others) = unpack(first), unpack(second)
    if not shape or not other_shape:
        return first if shape else second
    one, other, outer = list(shape), list(other_shape), shape
    if len(one) == len(other) - 1:
        one, outer = [(1, 1), *one], other_shape
    elif len(other) == len(one) - 1:
        other = [(1, 1), *other]
    lengths = [[length for _, length in dimensions[1:]] for dimensions in (one, other)]
    if len(one) != len(other) or lengths[0] != lengths[1]:
        raise _bad_subscripts("cannot concatenate incompatible arrays")
    checked_size([one[0][1] + other[0][1], *lengths[0]])
    return pack([(outer[0][0], one[0][1] + other[0][1]), *outer[1:]], elements + others)


@LIBRARY.scalar("array_fill", "array_fill_with_lower_bounds", strict=False)
def fill(element: Value, lengths: bytes | None, lowers: bytes | None = b"") -> bytes:
    if lengths is None or lowers is None:
        raise SqlError("22004", "dimension array or low bound array cannot be null")
    sizes = _dimension_values(lengths)
    if len(sizes) > DIMENSIONS_MAX:
        too_many(len(sizes))
    bounds = _dimension_values(lowers) if lowers else [1] * len(sizes)
    if len(bounds) != len(sizes):
        raise _bad_subscripts(detail="Low bound array has different size than dimensions array.")
    count = checked_size([max(size, 0) for size in sizes]) if sizes else 0
    return pack(list(zip(bounds, sizes, strict=True)), [element] * count)


def _dimension_values(array: bytes) -> list[int]:
    dimensions, elements = unpack(array)
    if len(dimensions) > 1:
        raise _bad_subscripts(detail="Dimension array must be one dimensional.")
    if None in elements:
        raise SqlError("22004", "dimension values cannot be null")
    return [int(item or 0) for item in interrupts.checked(elements)]


@LIBRARY.scalar("trim_array")
def trim(array: bytes, count: int) -> bytes:
    dimensions, elements = unpack(array)
    length = dimensions[0][1] if dimensions else 0
    if not 0 <= count <= length:
        raise _bad_subscripts(f"number of elements to trim must be between 0 and {length}")
    if not count:
        return array if dimensions and all(lower == 1 for lower, _ in dimensions) else _renumbered(dimensions, elements)
    each = len(elements) // length
    rest: Dimensions = [(1, length - count), *((1, inner) for _, inner in dimensions[1:])]
    return pack(rest, elements[: (length - count) * each])


def _renumbered(dimensions: Dimensions, elements: Sequence[Value]) -> bytes:
    return pack([(1, length) for _, length in dimensions], elements)
