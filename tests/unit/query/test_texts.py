"""Functions of text answer as PostgreSQL's do; where its manual surprises, a case stands here."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query import types
from query.context.settings import DEFAULT_SETTINGS
from query.functions import regex_groups
from query.functions.patterns import like
from query.types import Value
from query.values.array_form import unpack
from query.values.codecs import codec_of
from tests.unit.query.calling import call, refusal


@pytest.mark.parametrize(
    ("name", "arguments", "answer"),
    [
        ("text_substr", ("abcdef", -1, 4), "ab"),
        ("split_part", ("a,b,c", ",", -1), "c"),
        ("text_left", ("abcde", -2), "abc"),
        ("lpad", ("abc", 6, "xy"), "xyxabc"),
        ("lpad", ("abcdef", 3, "xy"), "abc"),
        ("translate", ("12345", "143", "ax"), "a2x5"),
        ("upper", ("straße",), "STRAßE"),
        ("initcap", ("hello wORLD-foo",), "Hello World-Foo"),
        ("quote_ident", ("select",), '"select"'),
        ("quote_literal", ("a\\b'c",), "E'a\\\\b''c'"),
        ("textlike", ("a_c", "a\\_c"), 1),
        ("textlike", ("ABC", "a%"), 0),
        ("texticlike", ("ÄB", "ä%"), 1),
        ("numeric_to_char", ("1234.5", "FM9,999.00"), "1,234.50"),
        ("int4_to_char", (-5, "999"), "  -5"),
        ("int4_to_char", (1999, "FMRN"), "MCMXCIX"),
        ("numeric_to_number", ("1,234.56-", "9G999D99S"), "-1234.56"),
        ("varchar", ("abcdef", 7, 1), "abc"),
    ],
)
def test_a_function_of_text_answers_as_postgresql_does(name: str, arguments: tuple[Value, ...], answer: Value) -> None:
    assert call(name, *arguments) == answer


def test_format_puts_in_names_and_strings_as_a_statement_needs_them() -> None:
    kinds = (types.TEXT, types.TEXT, types.BOOL)
    assert call("text_format", "%I = %L, %1$5s|", "a b", 1, types=kinds) == "\"a b\" = 't',   a b|"


@pytest.mark.parametrize(
    ("text", "pattern", "groups"),
    [
        ("foobarbequebaz", "(bar)(beque)", ["bar", "beque"]),
        # The longest match as a whole, where others take the first that does.
        ("abcd", "(a|ab)(c|bcd)?", ["a", "bcd"]),
        ("xabcabd", "^(.*?)b(.*)$", ["xa", "cabd"]),
        # And so each group, from left to right.
        ("Mrs Smith", "(Mr|Mrs)(.*)", ["Mrs", " Smith"]),
        ("https://x", "^(http|https)(.*)$", ["https", "://x"]),
        ("10ms", r"\d+(m|ms).*", ["ms"]),
        ("ab", "((a)|b)*", ["b", None]),
        ("aab", "a+?b*", ["a"]),
        ("aaa", "(a{02})", ["aa"]),
        ("a.b", "(?q).", ["."]),
        ("no", "yes", None),
    ],
)
def test_a_regular_expression_finds_what_postgresql_finds(text: str, pattern: str, groups: list[str] | None) -> None:
    found = call("regexp_match_no_flags", text, pattern)
    assert (None if found is None else unpack(found)[1]) == groups


def test_what_re2_cannot_do_is_refused_by_name() -> None:
    for pattern in (r"(a)\1", "a(?=b)", "(?<=a)b"):
        assert refusal("regexp_match_no_flags", "aab", pattern)[0] == "0A000"


def test_what_similar_cuts_out_is_as_long_as_can_be() -> None:
    assert call("substring(text,text,text)", "abc", '#"(a|ab)#"%', "#") == "ab"


def test_the_groups_of_a_long_match_are_found() -> None:
    assert call("textregexsubstr", f"<{'x' * 100_000}>y", "<((?:[^>]|>>)*)>(.*)") == "x" * 100_000
    assert call("textregexsubstr", "x" * 500_000 + "10ms" + "y" * 500_000, r"^.*?\d+(m|ms).*$") == "ms"


def test_the_work_for_groups_is_bounded_and_done_only_where_it_is_needed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(regex_groups, "STEPS_MAX", 10_000)
    assert call("textregexsubstr", "abab", "(a|ab)*") == "ab"
    assert refusal("textregexsubstr", "ab" * 5_000, "(a|ab)*")[0] == "0A000"
    monkeypatch.setattr(regex_groups, "STEPS_MAX", 0)
    assert call("textregexreplace_noopt", "abab", "(a|ab)*", "x") == "x"
    assert call("textregexsubstr", "me@here.org", r"(\w+)@(\w+)\.(com|org)") == "me"


def test_an_evil_expression_takes_no_time() -> None:
    """With Python's own engine this would not end."""
    assert call("textregexeq", "a" * 30_000, "^(a+)+$b") == 0


def test_an_evil_pattern_takes_no_time() -> None:
    assert like("a" * 2_000, "%a" * 200 + "b") == 0


def test_too_much_out_of_little_is_refused() -> None:
    assert refusal("repeat", "x", 2**31 - 1) == ("54000", "requested length too large")


def test_a_wrong_expression_is_told_in_postgresqls_words() -> None:
    assert refusal("textregexeq", "a", "(a") == ("2201B", "invalid regular expression: parentheses () not balanced")


@pytest.mark.parametrize(
    ("type_", "typmod", "text", "stored"),
    [
        (types.VARCHAR, 7, "ab   ", "ab "),
        (types.BPCHAR, 9, "ab ", "ab"),
        (types.BYTEA, -1, r"\x00Ff", b"\x00\xff"),
        (types.BYTEA, -1, r"a\\b\001", b"a\\b\x01"),
        (types.NAME, -1, "ä" * 40, "ä" * 31),
    ],
)
def test_a_text_is_stored_as_its_type_has_it(type_: int, typmod: int, text: str, stored: Value) -> None:
    assert codec_of(type_).read_text(text, typmod, DEFAULT_SETTINGS) == stored


@given(st.text(st.characters(exclude_characters="\0", codec="utf-8")), st.integers(-9, 9), st.integers(0, 9))
def test_a_piece_is_what_lies_between_its_places(text: str, start: int, length: int) -> None:
    wanted = "".join(character for place, character in enumerate(text, 1) if start <= place < start + length)
    assert call("text_substr", text, start, length) == wanted


@given(st.text("ab%_", max_size=12), st.text("ab", max_size=12))
def test_sqlites_like_and_ours_are_the_same(pattern: str, text: str) -> None:
    call("textlike", text, pattern)  # which compares the two
