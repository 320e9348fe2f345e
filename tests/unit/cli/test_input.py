"""Files and stdin are read as editors and shells save them, and sizes as people write them."""

from __future__ import annotations

import argparse
import io
import sys
from pathlib import Path

import pytest

from cli.commands import secrets, up
from cli.credentials import token_for
from cli.options import size_bytes
from mesh.errors import UsageError
from mesh.text_files import read_text


def pipe(monkeypatch: pytest.MonkeyPatch, content: bytes) -> None:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(content)))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_token_may_have_a_byte_order_mark_and_crlf(
    encoding: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    saved = "\ufefftoken\r\n"
    (tmp_path / "token").write_bytes(saved.encode(encoding))
    monkeypatch.setenv("FREECLOUD_TOKEN", saved)
    assert token_for("https://node.example", 1) == "token"
    monkeypatch.delenv("FREECLOUD_TOKEN")
    monkeypatch.setenv("FREECLOUD_TOKEN_FILE", str(tmp_path / "token"))
    assert token_for("https://node.example", 1) == "token"
    pipe(monkeypatch, saved.encode(encoding))
    assert up._token(argparse.Namespace(command="join", token="-")) == "token"


@pytest.mark.parametrize(
    ("content", "value"),
    [
        (b"\xef\xbb\xbfvalue\r\n", "value"),
        ("value\r\n".encode("utf-16"), "value"),
        (b" one\r\ntwo \n\n", " one\r\ntwo \n"),
        (b"value\r", "value\r"),
    ],
)
def test_a_secret_loses_only_its_mark_and_last_line_ending(
    content: bytes, value: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    pipe(monkeypatch, content)
    assert secrets.piped_value() == value


def test_a_binary_secret_is_refused_without_being_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    pipe(monkeypatch, b"hunter2\xff")
    with pytest.raises(UsageError, match="not valid UTF-8") as refused:
        secrets.piped_value()
    assert "hunter2" not in str(refused.value)


def test_a_file_over_the_limit_is_refused(tmp_path: Path) -> None:
    (tmp_path / "app.yaml").write_text("x" * 1025)
    with pytest.raises(UsageError, match="larger than 1 KiB"):
        read_text(tmp_path / "app.yaml", 1024)


def test_sizes_take_decimal_and_binary_units() -> None:
    assert [size_bytes(text) for text in ("512MB", "10Gi", "4096")] == [512_000_000, 10 << 30, 4096]
    with pytest.raises(UsageError, match="invalid size '5 cows'"):
        size_bytes("5 cows")
