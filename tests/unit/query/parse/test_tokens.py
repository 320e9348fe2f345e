"""Statements are cut as PostgreSQL cuts them; the texts of errors are those that it gives."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query.errors import SqlError
from query.parse.tokens import Kind, tokens_of


def cut(text: str) -> list[tuple[str, str]]:
    return [(token.kind.value, token.text) for token in tokens_of(text)[:-1]]


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("Ab$1 _é \"Ab\"\"c\"", [("word", "ab$1"), ("word", "_é"), ("name", 'Ab"c')]),
        ("1 .5 1.5e-3 1. 1..2", [("integer", "1"), ("decimal", ".5"), ("decimal", "1.5e-3"), ("decimal", "1."),
                                 ("integer", "1"), ("mark", ".."), ("integer", "2")]),
        ("a=-1", [("word", "a"), ("operator", "="), ("operator", "-"), ("integer", "1")]),
        ("a@-1*/**/2", [("word", "a"), ("operator", "@-"), ("integer", "1"), ("operator", "*"), ("integer", "2")]),
        ("a->>'b'::text", [("word", "a"), ("operator", "->>"), ("string", "b"), ("mark", "::"), ("word", "text")]),
        ("x--y\n!=$12", [("word", "x"), ("operator", "<>"), ("parameter", "12")]),
        ("/* a /* b */ c */ 'it''s'", [("string", "it's")]),
        ("'a' -- b\n 'c'", [("string", "ac")]),
        ("'a' 'c'", [("string", "a"), ("string", "c")]),
        ("'a'\n-- 'c'", [("string", "a")]),
        ("$a$ '$$ $a$ $$$$", [("string", " '$$ "), ("string", "")]),
        (r"E'\xc3\xa9\n\'\ud83d\ude00\q\x'", [("string", "é\n'😀qx")]),
        (r"'\n' N'a'", [("string", r"\n"), ("string", "a")]),
        (r"U&'\0061\\\D83D\DE00' u&'!+000061' UESCAPE '!'", [("string", "a\\😀"), ("string", "a")]),
        ("b'01' X'Ff'", [("bits", "b01"), ("bits", "xFf")]),
    ],
)  # fmt: skip
def test_a_statement_is_cut_as_postgresql_cuts_it(text: str, found: list[tuple[str, str]]) -> None:
    assert cut(text) == found


@pytest.mark.parametrize(
    ("text", "sqlstate", "said", "position"),
    [
        ("select 'abc''", "42601", "unterminated quoted string at or near \"'abc''\"", 8),
        ("select /* /* */ x", "42601", 'unterminated /* comment at or near "/* /* */ x"', 8),
        ('select "abc', "42601", 'unterminated quoted identifier at or near ""abc"', 8),
        ("select $a$ abc", "42601", 'unterminated dollar-quoted string at or near "$a$ abc"', 8),
        ("select 1e+", "42601", 'trailing junk after numeric literal at or near "1e+"', 8),
        ("select 1ex", "42601", 'trailing junk after numeric literal at or near "1e"', 8),
        ("select $1a", "42601", 'trailing junk after parameter at or near "$1a"', 8),
        ('select ""', "42601", 'zero-length delimited identifier at or near """"', 8),
        ("select 1 \\ 2", "42601", 'syntax error at or near "\\"', 10),
        (r"select E'\xff'", "22021", 'invalid byte sequence for encoding "UTF8": 0xff', 0),
        (r"select E'\0'", "22021", 'invalid byte sequence for encoding "UTF8": 0x00', 0),
        (r"select E'\ud800'", "42601", "invalid Unicode surrogate pair", 0),
        (r"select E'\u00'", "22025", "invalid Unicode escape", 0),
        (r"select U&'\06'", "42601", "invalid Unicode escape", 0),
        ("select U&'a' uescape '+'", "42601", "invalid Unicode escape character at or near \"'+'\"", 22),
    ],
)
def test_what_is_no_token_is_refused_in_postgresqls_words(text: str, sqlstate: str, said: str, position: int) -> None:
    with pytest.raises(SqlError) as refused:
        tokens_of(text)
    assert (refused.value.sqlstate, str(refused.value.what), refused.value.position) == (sqlstate, said, position)


@given(st.text("abE'\"$/*-+\\\n .1:uU&xé\0", max_size=40))
def test_whatever_is_written_is_cut_into_pieces_in_their_order_or_refused(text: str) -> None:
    try:
        found = tokens_of(text)
    except SqlError:
        return
    end = 0
    for token in found:
        assert end <= token.at <= token.end
        end = token.end
    assert found[-1].kind is Kind.END
    assert end == len(text)
