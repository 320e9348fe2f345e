"""Arrays and records, and the keys that compare them."""

from __future__ import annotations

from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query import types
from query.context.settings import DEFAULT_SETTINGS, StatementContext
from query.errors import SqlError
from query.functions.all import find
from query.functions.library import Aggregate, Scalar
from query.types import ARRAY_OF, Value
from query.values.array_form import listed, pack, unpack
from query.values.codecs import codec_of
from query.values.keys import key_of
from query.values.numerics import printed

INT_ARRAY = ARRAY_OF[types.INT4]


def array(text: str, type_: int = INT_ARRAY) -> Value:
    return codec_of(type_).read_text(text, -1, DEFAULT_SETTINGS)


def text_of(value: object, type_: int = INT_ARRAY) -> str:
    assert isinstance(value, bytes)
    return codec_of(type_).write_text(value, -1, DEFAULT_SETTINGS)


TEXT_ARRAYS = st.lists(st.none() | st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0")))


@given(TEXT_ARRAYS)
def test_elements_of_any_text_come_back(elements: list[str | None]) -> None:
    codec = codec_of(ARRAY_OF[types.TEXT])
    value = listed(elements)
    assert codec.read_text(codec.write_text(value, -1, DEFAULT_SETTINGS), -1, DEFAULT_SETTINGS) == value
    assert codec.read_binary(codec.write_binary(value, -1), -1) == value


def test_dimensions_and_their_bounds_are_kept() -> None:
    value = array("[0:1][-1:0]={{1,2},{3,NULL}}")
    assert unpack(value) == ([(0, 2), (-1, 2)], [1, 2, 3, None])
    assert text_of(value) == "[0:1][-1:0]={{1,2},{3,NULL}}"


@pytest.mark.parametrize("text", ["", "1", "{1", "{1,}", "{{1},{2,3}}", "{1} x", "[1:3]={1,2}", '{1"2"}', "{1,{2}}"])
def test_a_malformed_array_is_refused(text: str) -> None:
    with pytest.raises(SqlError) as refusal:
        array(text)
    assert refusal.value.sqlstate == "22P02"


def test_a_binary_array_that_ends_too_early_is_refused() -> None:
    codec = codec_of(INT_ARRAY)
    payload = codec.write_binary(listed([1, 2]), -1)
    for length in range(len(payload)):
        with pytest.raises(SqlError):
            codec.read_binary(payload[:length], -1)


NUMBERS = st.decimals(allow_nan=False, allow_infinity=False, places=3, min_value=-(10**9), max_value=10**9)


@given(st.lists(NUMBERS, max_size=4), st.lists(NUMBERS, max_size=4))
def test_keys_compare_as_the_arrays_do(first: list[Decimal], second: list[Decimal]) -> None:
    key = key_of(ARRAY_OF[types.NUMERIC])
    one, other = (key(listed([printed(item) for item in items])) for items in (first, second))
    assert (one < other, one == other) == (first < second, first == second)


def test_equal_values_have_one_key_however_they_are_written() -> None:
    numeric, real = key_of(types.NUMERIC), key_of(types.FLOAT8)
    assert numeric("1.0") == numeric("1.000")
    assert real(0.0) == real(-0.0)
    assert sorted(["NaN", "-Infinity", "10", "-10", "0", "9.5", "Infinity", "-9.5"], key=numeric) == [
        *("-Infinity", "-10", "-9.5", "0", "9.5", "10", "Infinity", "NaN")
    ]


def call(name: str, *arguments: object) -> object:
    function = find(name)
    assert isinstance(function, Scalar)
    return function.call(*arguments)


def test_elements_and_slices_are_had_by_their_subscripts() -> None:
    table = array("{{1,2,3},{4,5,6}}")
    assert call("array_get_element", table, 2, 3) == 6
    assert call("array_get_element", table, 3, 1) is None
    assert text_of(call("array_get_slice", table, 1, 2, 2, 9)) == "{{2,3},{5,6}}"
    assert text_of(call("array_set_element", array("{1}"), 9, 4)) == "{1,NULL,NULL,9}"


def test_any_of_an_array_with_null_is_unknown_unless_it_is_there() -> None:
    kinds = (types.INT4, INT_ARRAY)
    answers = [call("any_eq", kinds, value, array("{1,NULL}")) for value in (1, 2, None)]
    assert answers == [1, None, None]
    assert call("any_eq", kinds, None, array("{}")) == 0


def test_a_record_knows_its_fields() -> None:
    record = call("construct_record", (types.TEXT, types.INT4, types.TEXT, types.TEXT), "a", 1, "b", "x y")
    assert text_of(record, types.RECORD) == '(1,"x y")'
    assert call("row_to_json", StatementContext(), (types.RECORD,), record) == '{"a":1,"b":"x y"}'


def collected(name: str, kinds: tuple[int, ...], rows: list[tuple[Value, ...]]) -> Value:
    aggregate = find(name)
    assert isinstance(aggregate, Aggregate)
    assert aggregate.make is not None
    told = [*([StatementContext()] if aggregate.momentary else []), *([kinds] if aggregate.typed else [])]
    accumulator = aggregate.make(*told)
    for row in rows:
        accumulator.step(*row)
    return accumulator.final()


def test_aggregates_gather_rows_into_arrays_and_documents() -> None:
    rows: list[tuple[Value, ...]] = [(1,), (None,), (3,)]
    assert text_of(collected("array_agg(anynonarray)", (types.INT4,), rows)) == "{1,NULL,3}"
    assert collected("json_agg(anyelement)", (types.INT4,), rows) == "[1, null, 3]"
    assert collected("jsonb_object_agg(any,any)", (types.TEXT, types.INT4), [("b", 1), ("a", 2)]) == '{"a": 2, "b": 1}'
    arrays: list[tuple[Value, ...]] = [(pack([(1, 2)], [1, 2]),), (pack([(1, 2)], [3, 4]),)]
    assert text_of(collected("array_agg(anyarray)", (INT_ARRAY,), arrays)) == "{{1,2},{3,4}}"
    assert collected("array_agg(anynonarray)", (types.INT4,), []) is None
