"""Sizes in the spellings that users write."""

from __future__ import annotations

import pytest

from mesh.sizes import manifest_size, parse_size

SIZES = {
    512_000_000: ["512MB", "512 MB", "512mb", "512M", "512m", " 512\N{NO-BREAK SPACE}MB\r\n"],
    512 << 20: ["512Mi", "512MiB", "512 mib", "0.5Gi"],
    1_500_000_000: ["1.5GB", "1.5G", "1500000kB"],
    2_000_000_000: ["2g"],
    4096: ["4096", "4096B", "4Ki"],
    0: ["0", "0Gi"],
    3 * 10**12: ["3TB"],
    999_999_999_999_999 << 40: ["999999999999999Ti"],
}


@pytest.mark.parametrize(("text", "size"), [(text, size) for size, texts in SIZES.items() for text in texts])
def test_a_size_is_converted_to_bytes(text: str, size: int) -> None:
    assert parse_size(text) == size


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "expected a number and a unit"),
        ("MB", "expected a number and a unit"),
        ("1e3MB", "expected a number and a unit"),
        ("1GB 2MB", "expected a number and a unit"),
        ("-1GB", "negative"),
        ("1,5GB", "comma"),
        ("1.5", "whole number"),
        ("5 megs", "unknown unit 'megs'"),
        ("5iB", "unknown unit 'iB'"),
        pytest.param("9" * 5000, "more than 15 digits", id="5000 digits"),
    ],
)
def test_an_invalid_size_is_rejected_with_its_cause(text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        parse_size(text)


@pytest.mark.parametrize("text", ["128Mi", "2Gi", "1536Mi", "500M", "1G", "102912Ki", "1Ti", "1001B", "0B"])
def test_a_size_is_written_exactly_as_in_a_manifest(text: str) -> None:
    assert manifest_size(parse_size(text)) == text
