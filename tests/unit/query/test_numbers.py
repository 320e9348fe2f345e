"""Numbers compute, round and print as PostgreSQL's do, whose answers these are."""

from __future__ import annotations

from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query import types
from query.context.settings import DEFAULT_SETTINGS
from query.types import Value
from query.values.codecs import codec_of
from tests.unit.query.calling import call, refusal, summary


@pytest.mark.parametrize(
    ("name", "arguments", "answer"),
    [
        ("numeric_add", ("1.50", "2.5"), "4.00"),
        ("numeric_mul", ("1.50", "2.5"), "3.750"),
        ("numeric_div", ("1", "3"), "0.33333333333333333333"),
        ("numeric_div", ("10", "4"), "2.5000000000000000"),
        ("numeric_div", ("1", "0.00003"), "33333.333333333333"),
        ("numeric_mod", ("-7.5", "2"), "-1.5"),
        ("numeric_sqrt", ("2",), "1.414213562373095"),
        ("numeric_exp", ("1",), "2.7182818284590452"),
        ("numeric_ln", ("10",), "2.3025850929940457"),
        ("numeric_power", ("2", "0.5"), "1.4142135623730950"),
        ("numeric_power", ("2", "10"), "1024.0000000000000000"),
        ("numeric_round", ("2.5", 0), "3"),
        ("numeric_round", ("-1250", -2), "-1300"),
        ("float8_numeric", (0.1 + 0.2,), "0.3"),
    ],
)
def test_an_exact_result_has_as_many_digits_as_postgresql_gives(
    name: str, arguments: tuple[Value, ...], answer: str
) -> None:
    assert call(name, *arguments) == answer


def test_a_half_is_rounded_to_the_even_number_as_float_and_away_from_zero_as_numeric() -> None:
    assert (call("dtoi4", 2.5), call("numeric_int4", "2.5")) == (2, 3)


@pytest.mark.parametrize(
    ("name", "arguments", "error"),
    [
        ("int4pl", (2**31 - 1, 1), ("22003", "integer out of range")),
        ("int8mul", (2**62, 2), ("22003", "bigint out of range")),
        ("int2div", (-(2**15), -1), ("22003", "smallint out of range")),
        ("int4div", (1, 0), ("22012", "division by zero")),
        ("float8div", (1.0, 0.0), ("22012", "division by zero")),
        ("float8mul", (1e300, 1e300), ("22003", "value out of range: overflow")),
        ("numeric_int2", ("40000",), ("22003", "smallint out of range")),
        ("numeric_ln", ("0",), ("2201E", "cannot take logarithm of zero")),
        ("dsqrt", (-1.0,), ("2201F", "cannot take square root of a negative number")),
    ],
)
def test_what_has_no_answer_is_an_error(name: str, arguments: tuple[Value, ...], error: tuple[str, str]) -> None:
    assert refusal(name, *arguments) == error


def test_nan_is_equal_to_itself_and_above_all_numbers() -> None:
    assert call("float8eq", "NaN", "NaN") == call("float8gt", "NaN", 1e308) == 1
    assert call("numeric_eq", "NaN", "NaN") == call("numeric_gt", "NaN", "Infinity") == 1
    assert call("float8pl", "NaN", 1.0) == "NaN"


def test_numbers_of_other_scale_are_equal() -> None:
    assert call("numeric_eq", "1.50", "1.5") == 1


@pytest.mark.parametrize(
    ("type_", "text", "shown"),
    [
        (types.FLOAT8, "1e15", "1e+15"),
        (types.FLOAT8, "123456789012345", "123456789012345"),
        (types.FLOAT8, "1e23", "9.999999999999999e+22"),
        (types.FLOAT8, "0.00001", "1e-05"),
        (types.FLOAT4, "1234567", "1.234567e+06"),
        (types.FLOAT4, "0.1", "0.1"),
        (types.NUMERIC, "-0.00", "0.00"),
        (types.NUMERIC, "1.5e3", "1500"),
        (types.BOOL, " YES ", "t"),
        (types.INT4, " -7 ", "-7"),
    ],
)
def test_a_number_is_written_as_postgresql_writes_it(type_: int, text: str, shown: str) -> None:
    codec = codec_of(type_)
    assert codec.write_text(codec.read_text(text, -1, DEFAULT_SETTINGS), -1, DEFAULT_SETTINGS) == shown


@given(st.decimals(allow_nan=False, allow_infinity=False, min_value=-(10**30), max_value=10**30, places=12))
def test_a_numeric_survives_its_binary_form(number: Decimal) -> None:
    codec = codec_of(types.NUMERIC)
    stored = codec.read_text(f"{number:f}", -1, DEFAULT_SETTINGS)
    assert codec.read_binary(codec.write_binary(stored, -1), -1) == stored


@given(st.floats(allow_nan=False))
def test_a_float_survives_its_text(number: float) -> None:
    codec = codec_of(types.FLOAT8)
    assert codec.read_text(codec.write_text(number, -1, DEFAULT_SETTINGS), -1, DEFAULT_SETTINGS) == number


@given(st.integers(-(2**63), 2**63 - 1), st.integers(-(2**63), 2**63 - 1))
def test_sqlite_and_python_agree_on_sums_and_products(first: int, second: int) -> None:
    for name, exact in {"int8pl": first + second, "int8mi": first - second, "int8mul": first * second}.items():
        if -(2**63) <= exact < 2**63:
            assert call(name, first, second) == exact
        else:
            assert refusal(name, first, second) == ("22003", "bigint out of range")


def test_a_sum_beyond_64_bits_is_exact() -> None:
    assert summary("sum(int8)", 2**63 - 1, 2**63 - 1) == "18446744073709551614"


def test_an_average_has_the_digits_of_a_quotient() -> None:
    assert summary("avg(int4)", 1, 2) == "1.5000000000000000"
    assert summary("avg(numeric)", "1.0", "2", "2") == "1.6666666666666667"
