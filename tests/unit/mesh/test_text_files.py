"""Text files in the encodings that editors and shells save."""

from __future__ import annotations

import io

import pytest

from mesh.errors import UsageError
from mesh.text_files import as_utf8, decode_lines, decode_text

TEXT = "name: café\r\nport: 1\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text", [TEXT, ""])
def test_a_byte_order_mark_selects_the_encoding_and_is_dropped(encoding: str, text: str) -> None:
    assert decode_text(("\ufeff" + text).encode(encoding)) == text


@pytest.mark.parametrize("text", [TEXT, "", "x", "ab", "é", "~^q|{%Z]#`", "q83v/+8AAQ==\n"])
def test_content_without_a_mark_is_utf_8(text: str) -> None:
    assert decode_text(text.encode()) == text


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"a\nb\ncaf\xe9\n", "line 3 is not valid UTF-8"),
        (b"\xef\xbb\xbfa\n\xe9", "line 2 is not valid UTF-8"),
        ("a\nb".encode("utf-16")[:-1], "line 2 is not valid UTF-16"),
        ("name".encode("utf-16-le"), "UTF-16 without a byte order mark"),
        ("name".encode("utf-16-be"), "UTF-16 without a byte order mark"),
        ("name".encode("utf-32"), "UTF-32 is not supported"),
    ],
)
def test_other_content_is_rejected_with_its_cause(content: bytes, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        decode_text(content)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_stream_has_the_same_lines_in_every_encoding(encoding: str) -> None:
    lines = ["SELECT '上\u0a0a😀';\r\n", "\n", "SELECT 2"]  # in UTF-16, two characters contain a line feed's byte
    content = "".join(["\ufeff", *lines]).encode(encoding)
    assert list(decode_lines(io.BytesIO(content), "a.sql")) == lines
    assert b"".join(as_utf8([content[:5], content[5:]], "a.sql")) == "".join(lines).encode()


def test_a_line_is_decoded_before_the_next_one_is_read() -> None:
    source = iter([b"one\n", b"two\n"])
    assert next(decode_lines(source, "stdin")) == "one\n"
    assert list(source) == [b"two\n"]


def test_a_stream_passes_on_bytes_that_are_not_utf_8() -> None:
    assert b"".join(as_utf8([b"caf\xe9", b"\n\xc3"], "a.sql")) == b"caf\xe9\n\xc3"


@pytest.mark.parametrize("content", [TEXT.encode("utf-16")[:-1], TEXT.encode("utf-16-le"), TEXT.encode("utf-32")])
def test_a_stream_that_cannot_be_read_is_rejected_with_its_cause(content: bytes) -> None:
    with pytest.raises(UsageError, match=r"cannot read a\.sql.*UTF-(16|32)"):
        list(decode_lines(io.BytesIO(content), "a.sql"))
