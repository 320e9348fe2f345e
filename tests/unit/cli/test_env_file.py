"""`.env` files are read as people write them, and a mistake names its line without showing a value."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.project.env_file import parse_env, read_env_file
from mesh.errors import UsageError


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("A=one", "one"),
        ("  export   A = one two  ", "one two"),
        ("A=one\nexport A", "one"),
        ("# A=no\n\nA=one # comment", "one"),
        ("A=", ""),
        ("A= # comment", ""),
        ("A=#fff", "#fff"),
        ("A=a#b=c==", "a#b=c=="),
        ("A=it's", "it's"),
        ('A={"a": "b"}', '{"a": "b"}'),
        (r"A=C:\new\table", r"C:\new\table"),
        ('A=" one # two " # comment', " one # two "),
        (r'A="a\nb\t\"c\" \\n \${B} \d"', 'a\nb\t"c" \\n ${B} \\d'),
        (r"A='a\nb ${B} it\'s'", r"a\nb ${B} it's"),
        ("A='C:\\data\\'\nB='x'", "C:\\data\\"),
        (
            'A="-----BEGIN KEY-----\n  abc\n\n# def\n-----END KEY-----"',
            "-----BEGIN KEY-----\n  abc\n\n# def\n-----END KEY-----",
        ),
        ("A='one\ntwo'", "one\ntwo"),
        ('A="one \\\ntwo"', "one two"),
        ('B=x\nC=${B}y\nA="${C}/${D:-z}"', "xy/z"),
        ("B=\nA=${B:-one}${B-two}", "one"),
        ("A=pa$$word$1", "pa$$word$1"),
        ("A=grüße\u2028日本", "grüße\u2028日本"),
        ("export=1\nA=${export}", "1"),
    ],
)
def test_a_value_is_read_as_written(text: str, value: str) -> None:
    values, warnings = parse_env(text, ".env")
    assert (values["A"], warnings) == (value, [])


@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"])
def test_encodings_and_line_endings_do_not_change_values(ending: str, tmp_path: Path) -> None:
    (tmp_path / ".env").write_bytes('A=é\nB="one\ntwo"\n'.replace("\n", ending).encode("utf-16"))
    assert read_env_file(tmp_path / ".env").values == {"A": "é", "B": "one\ntwo"}


@pytest.mark.parametrize(
    ("text", "value", "warning"),
    [
        ("A=one\nA=hunter2", "hunter2", ".env:2: A is set again"),
        ("\nA=$(echo hunter2)", "$(echo hunter2)", ".env:2: the value of A contains $(...)"),
        ("A=`echo hunter2`", "echo hunter2", ".env:1: the value of A is in backticks"),
        ("A=${HOME}hunter2", "${HOME}hunter2", ".env:1: ${...} in the value of A names no variable"),
        ("B=1\nA=$B/hunter2", "$B/hunter2", ".env:2: $NAME in the value of A is stored as text"),
    ],
)
def test_what_a_shell_would_read_differently_gets_a_warning(text: str, value: str, warning: str) -> None:
    values, (said,) = parse_env(text, ".env")
    assert values["A"] == value
    assert said.startswith(warning)
    assert "hunter2" not in said


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("A=1\n\n# comment\nhunter2", ".env:4: expected NAME=VALUE"),
        ('A="one\ntwo"\nB: hunter2', ".env:3: expected NAME=VALUE"),
        ("hunter2+/==", ".env:1: expected NAME=VALUE"),
        ("hunter2.x==", ".env:1: invalid variable name"),
        ("=hunter2", ".env:1: expected NAME=VALUE"),
        ('A=1\nB="hunter2\nC=3', ".env:2: the value of B has no closing quote"),
        ('A="hunter2\nB="two"', ".env:1: the value of A has no closing quote"),
        ('A="say "hunter2""', ".env:1: the value of A continues after its closing quote"),
        ("A=“hunter2”", ".env:1: the value of A is in typographic quotes"),
        ("A=-----BEGIN KEY-----\nhunter2==\n", ".env:1: the value of A spans several lines without quotes"),
        ("A=1\nB=hunter2\0", ".env:2: the line contains a NUL"),
        ("A=hunter2\n" + "A=${A}${A}\n" * 60, ".env:16: the variables expand to more than 256 KiB"),
    ],
)
def test_a_mistake_names_its_line_and_no_value(text: str, message: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse_env(text, ".env")
    assert str(caught.value).startswith(message)
    assert "hunter2" not in str(caught.value)


@given(st.text(st.characters(exclude_characters="\0\ufeff", exclude_categories=["Cs"])))
def test_any_value_can_be_written_in_double_quotes(value: str) -> None:
    written = value.translate({ord("\\"): "\\\\", ord('"'): '\\"', ord("$"): "\\$", ord("\r"): "\\r"})
    assert parse_env(f'A="{written}"\nB=2', ".env").values == {"A": value, "B": "2"}
