"""Which operator, function or cast a statement means; `resolution_answers.tsv` has what PostgreSQL said."""

from __future__ import annotations

import pytest

from query.errors import SqlError
from query.resolution.casts import Cast, Context, Method, common_type, find_cast, find_length_cast
from query.resolution.functions import Function, find_function
from query.resolution.operators import find_operator
from query.resolution.types import type_named
from query.types import BPCHAR, FLOAT8, INT2, INT4, INT8, INTERVAL, JSONB, NUMERIC, OID, TEXT, UNKNOWN, VARCHAR
from tests.conformance.resolution import RECORDED, answer


def oid(name: str) -> int:
    found = type_named(name)
    assert found
    return found.oid


INTS, BIGINTS, TEXTS = (oid(f"{name}[]") for name in ("int", "bigint", "text"))


def test_each_name_means_what_it_was_recorded_to_mean_to_postgresql() -> None:
    recorded = [line.split("\t") for line in RECORDED.read_text().splitlines()]
    assert len(recorded) > 1000
    assert [(question, answer(question)) for question, _ in recorded] == [tuple(pair) for pair in recorded]


def test_an_operator_tells_its_function_and_what_the_operands_become() -> None:
    operator = find_operator("<", INT4, NUMERIC)
    assert (operator.left, operator.right, operator.function) == (NUMERIC, NUMERIC, "numeric_lt")
    assert (operator.commutator, operator.negator) == (">", ">=")
    assert find_operator("-", None, INT4).left is None


def test_a_polymorphic_operator_has_the_types_of_this_call() -> None:
    joined = find_operator("||", INTS, INT8)
    assert (joined.left, joined.right, joined.result) == (BIGINTS, INT8, BIGINTS)


def test_an_operator_that_is_missing_is_told_in_postgresqls_words() -> None:
    with pytest.raises(SqlError, match=r"^operator does not exist: integer \+ text") as refused:
        find_operator("+", INT4, TEXT)
    assert refused.value.sqlstate == "42883"
    assert refused.value.hint.startswith("No operator matches the given name and argument types.")
    with pytest.raises(SqlError, match=r"^operator is not unique: unknown \+ unknown"):
        find_operator("+", UNKNOWN, UNKNOWN)


def parts(function: Function) -> list[tuple[int | str, int]]:
    return list(zip(function.parameters, function.arguments, strict=True))


def test_named_arguments_find_their_places_and_defaults_the_others() -> None:
    made = find_function("make_interval", [INT4, INT2], names=("hours", "days"))
    assert parts(made) == [("0", INT4)] * 3 + [(1, INT4), (0, INT4), ("0", INT4), ("0.0", FLOAT8)]
    assert made.result == INTERVAL
    with pytest.raises(SqlError, match=r"function make_interval\(lightyears => integer\) does not exist"):
        find_function("make_interval", [INT4], names=("lightyears",))


def test_a_named_argument_does_not_stand_for_a_given_one() -> None:
    with pytest.raises(SqlError, match="does not exist"):
        find_function("make_interval", [INT4, INT4], names=("years",))


def test_defaults_are_what_was_left_out_at_the_end() -> None:
    assert parts(find_function("jsonb_set", [JSONB, UNKNOWN, UNKNOWN])) == [
        (0, JSONB),
        (1, TEXTS),
        (2, JSONB),
        ("true", oid("bool")),
    ]


def test_variadic_arguments_are_packed_unless_they_may_be_anything() -> None:
    path = find_function("jsonb_extract_path", [JSONB, UNKNOWN, VARCHAR])
    assert (path.packed, path.arguments) == (2, (JSONB, TEXT, TEXT))
    given_as_array = find_function("jsonb_extract_path", [JSONB, TEXTS], variadic=True)
    assert (given_as_array.packed, given_as_array.arguments) == (0, (JSONB, TEXTS))
    joined = find_function("concat", [INT4, UNKNOWN])
    assert (joined.packed, joined.spread, joined.arguments) == (0, False, (INT4, UNKNOWN))
    assert find_function("concat", [INTS], variadic=True).spread
    with pytest.raises(SqlError, match="VARIADIC argument must be an array"):
        find_function("concat", [INT4], variadic=True)


def test_a_function_named_like_a_type_is_a_cast() -> None:
    assert find_function("date", [UNKNOWN]).kind == "c"
    assert find_function("text", [VARCHAR]).kind == "c"
    assert find_function("date", [UNKNOWN], literal=False).arguments == (oid("timestamptz"),)
    assert find_function("text", [oid("inet")]).function == "network_show"


def test_a_record_has_columns() -> None:
    each = find_function("jsonb_each", [JSONB])
    assert (each.returns_set, each.columns) == (True, (("key", TEXT), ("value", JSONB)))


def test_a_cast_goes_by_what_is_stored() -> None:
    assert find_cast(VARCHAR, TEXT) == Cast(Method.RELABEL)
    assert find_cast(TEXT, BPCHAR) == Cast(Method.FUNCTION, "text_bpchar")
    assert find_cast(INT4, OID) == Cast(Method.FUNCTION, "int4_as_oid")
    assert find_cast(INT8, INT4) is None
    assert find_cast(INT8, INT4, Context.ASSIGNMENT) == Cast(Method.FUNCTION, "int84")
    assert find_cast(TEXT, INT4, Context.EXPLICIT) == Cast(Method.TEXT)
    assert find_cast(INTS, BIGINTS) == Cast(Method.ELEMENTS, element=Cast(Method.FUNCTION, "int48"))
    assert find_length_cast(VARCHAR) == Cast(Method.FUNCTION, "varchar", arguments=3)
    assert find_length_cast(TEXT) is None


def test_values_without_a_common_type_are_refused_by_the_name_of_their_construct() -> None:
    assert common_type([UNKNOWN, INT4, NUMERIC], "CASE") == NUMERIC
    assert common_type([UNKNOWN, UNKNOWN], "UNION") == TEXT
    with pytest.raises(SqlError, match=r"^UNION types integer and text cannot be matched") as refused:
        common_type([INT4, TEXT], "UNION")
    assert refused.value.sqlstate == "42804"
