"""Text files in the encodings that editors and shells save."""

from __future__ import annotations

import pytest

from mesh.text_files import decode_text

TEXT = "name: café\r\nport: 1\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text", [TEXT, ""])
def test_a_byte_order_mark_selects_the_encoding_and_is_dropped(encoding: str, text: str) -> None:
    assert decode_text(("\ufeff" + text).encode(encoding)) == text


@pytest.mark.parametrize("text", [TEXT, ""])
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
