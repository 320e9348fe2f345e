"""json, jsonb, and paths into them."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query import types
from query.context.settings import DEFAULT_SETTINGS
from query.errors import SqlError
from query.functions.all import find
from query.functions.library import Scalar
from query.values.array_form import listed
from query.values.codecs import codec_of
from query.values.json_form import parsed, write
from query.values.keys import json_key

TEXTS = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"), max_size=5)
DOCUMENTS = st.recursive(
    st.none() | st.booleans() | st.integers() | TEXTS,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXTS, inner, max_size=4),
    max_leaves=12,
)


def jsonb(text: str) -> str:
    return str(codec_of(types.JSONB).read_text(text, -1, DEFAULT_SETTINGS))


def call(name: str, *arguments: object) -> object:
    function = find(name)
    assert isinstance(function, Scalar)
    return function.call(*arguments)


@given(DOCUMENTS)
def test_a_document_has_one_form_and_that_says_the_same(document: object) -> None:
    stored = jsonb(json.dumps(document))
    assert json.loads(stored) == document
    assert jsonb(stored) == stored
    assert write(parsed(stored)) == stored


def test_keys_are_ordered_by_length_each_once_and_numbers_keep_their_digits() -> None:
    assert jsonb('{"bb":1.50,"c":1e3,"a":1,"a":2}') == '{"a": 2, "c": 1000, "bb": 1.50}'


def test_json_is_kept_as_it_was_written() -> None:
    text = ' {"b":1 , "a":[1,2 ], "b":"\\u0000"} '
    assert codec_of(types.JSON).read_text(text, -1, DEFAULT_SETTINGS) == text
    assert call("json_object_field", text, "a") == "[1,2 ]"
    with pytest.raises(SqlError) as refusal:
        call("json_object_field_text", text, "b")
    assert refusal.value.sqlstate == "22P05"


@pytest.mark.parametrize(
    ("text", "sqlstate", "detail"),
    [
        ("{", "22P02", "The input string ended unexpectedly."),
        ("[1,]", "22P02", 'Expected JSON value, but found "]".'),
        ('{"a":1 , }', "22P02", 'Expected string or "}", but found "}".'),
        ("foo", "22P02", 'Token "foo" is invalid.'),
        ("NaN", "22P02", 'Token "NaN" is invalid.'),
        ("1 2", "22P02", 'Expected end of input, but found "2".'),
        ('"\\u0000"', "22P05", "\\u0000 cannot be converted to text."),
        ('"\\ud800"', "22P02", "Unicode low surrogate must follow a high surrogate."),
        ("[" * 100_000, "54001", ""),
        ("1" * 200_000, "22003", ""),
    ],
)
def test_what_is_no_document_is_refused_with_the_reason(text: str, sqlstate: str, detail: str) -> None:
    with pytest.raises(SqlError) as refusal:
        jsonb(text)
    assert (refusal.value.sqlstate, refusal.value.detail) == (sqlstate, detail)


def test_documents_are_ordered_by_what_they_are_first() -> None:
    in_order = ["[]", "null", '""', '"a"', "-1", "0", "1.5", "20", "false", "true", "[1]", "[0, 0]", "{}", '{"a": 1}']
    assert sorted(in_order, key=json_key) == in_order
    assert json_key('{"a": 1.0}') == json_key('{"a": 1.00}')


def test_a_change_beyond_the_ends_of_an_array_goes_to_its_end() -> None:
    path = listed(["a", "9"])
    assert call("jsonb_set", '{"a": [1, 2]}', path, "3", 1) == '{"a": [1, 2, 3]}'
    assert call("jsonb_set", '{"a": [1, 2]}', listed(["a", "-9"]), "0", 1) == '{"a": [0, 1, 2]}'
    assert call("jsonb_set", '{"a": [1, 2]}', path, "3", 0) == '{"a": [1, 2]}'


def test_a_lax_path_makes_the_best_of_it_and_a_strict_one_raises() -> None:
    document = '[{"a": 1}, {"b": 2}]'
    assert call("jsonb_path_query_array", document, "$.a") == "[1]"
    with pytest.raises(SqlError) as refusal:
        call("jsonb_path_query_array", document, "strict $.a")
    assert refusal.value.sqlstate == "2203A"
    assert call("jsonb_path_query_array", document, "strict $.a", "{}", 1) == "[]"
