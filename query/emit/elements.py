"""Build the Python closures that implement casts through text, element-wise array casts and ARRAY constructors."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgpack

from query.bound.bound import Apply, Bound, Constant, EachElement, Input, Relabel, Reread
from query.context.settings import StatementContext
from query.errors import SqlError, unsupported
from query.functions.all import find
from query.functions.library import Inline, Scalar
from query.resolution.refusals import RefusedFunction
from query.types import Value
from query.values.codecs import codec_of

Cast = Callable[[StatementContext, Value], Value]


def reread(source: int, typmod: int, target: int) -> Callable[[StatementContext, Value], Value]:
    """What writes a value of the one type as text, and reads that as the other."""
    write, read = codec_of(source).write_text, codec_of(target).read_text

    def cast(moment: StatementContext, value: Value) -> Value:
        return read(write(value, typmod, moment.settings), -1, moment.settings)

    return cast


def each_element(value: EachElement) -> Callable[[StatementContext, Value], Value]:
    """What casts all elements of an array."""
    one = _cast_of(value.cast)

    def cast(moment: StatementContext, array: Value) -> Value:
        assert isinstance(array, bytes), "the stored form of arrays"
        dimensions, elements = msgpack.unpackb(array)
        cast_ones = [None if element is None else one(moment, element) for element in elements]
        packed: bytes = msgpack.packb([dimensions, cast_ones])
        return packed

    return cast


def _cast_of(value: Bound) -> Cast:
    """The cast of one element as a function; it calls the element `Input` 0."""
    match value:
        case Input():
            return lambda moment, element: element
        case Constant():
            return lambda moment, element: value.value
        case Relabel():
            return _cast_of(value.operand)
        case Reread():
            inner, again = _cast_of(value.operand), reread(value.operand.type, value.operand.typmod, value.type)
            return lambda moment, element: again(moment, inner(moment, element))
        case Apply():
            return _applied(value)
    raise unsupported("this array cast")


def _applied(value: Apply) -> Cast:
    found = find(value.function)
    scalar = found.in_python if isinstance(found, Inline) else found
    if not isinstance(scalar, Scalar):
        raise RefusedFunction(value.function, " on array elements")
    arguments = [_cast_of(argument) for argument in value.arguments]

    def apply(moment: StatementContext, element: Value) -> Value:
        given: list[object] = [argument(moment, element) for argument in arguments]
        if scalar.typed:
            given.insert(0, tuple(argument.type for argument in value.arguments))
        return scalar.call(*([moment, *given] if scalar.momentary else given))

    return apply


def make_array(nested: bool) -> Callable[..., Value]:
    """What puts values into an array, or arrays of one size into one with a dimension more."""

    def make(*items: Value) -> Value:
        if not items:
            return bytes(msgpack.packb([[], []]))
        if not nested:
            return bytes(msgpack.packb([[[1, len(items)]], list(items)]))
        inner: list[list[list[Any]]] = [
            msgpack.unpackb(item) if isinstance(item, bytes) else [[], []] for item in items
        ]
        if any(dimensions != inner[0][0] for dimensions, _ in inner):
            what = "multidimensional arrays must have array expressions with matching dimensions"
            raise SqlError("2202E", what)
        if not inner[0][0]:
            return bytes(msgpack.packb([[], []]))
        elements = [element for _, each in inner for element in each]
        return bytes(msgpack.packb([[[1, len(items)], *inner[0][0]], elements]))

    return make
