"""Entity tags and ranges, as clients write them (RFC 9110)."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.errors import UsageError
from storage.objects.conditions import matches, range_of, tags_of


@pytest.mark.parametrize(
    ("field", "tags"),
    [
        (None, ()),
        ("*", ("*",)),
        ('"abc"', ("abc",)),
        ('"a", W/"b" ,"c"', ("a", "b", "c")),
        ('""', ("",)),
        ('"with, comma"', ("with, comma",)),
    ],
)
def test_tags_are_read_without_their_quotes(field: str | None, tags: tuple[str, ...]) -> None:
    if field == '"with, comma"':
        with pytest.raises(UsageError):  # no tag holds a space
            tags_of(field)
        return
    assert tags_of(field) == tags


@pytest.mark.parametrize("field", ["", " ", "abc", '"abc', '"a" "b"', "a, b", ",".join(['"a"'] * 101)])
def test_what_is_no_list_of_tags_is_refused(field: str) -> None:
    with pytest.raises(UsageError):
        tags_of(field)


def test_a_star_matches_any() -> None:
    assert matches(("*",), "abc")
    assert matches(("a", "abc"), "abc")
    assert not matches((), "abc")


@pytest.mark.parametrize(
    ("field", "part"),
    [
        (None, None),
        ("bytes=0-0", (0, 1)),
        ("bytes=5-", (5, 10)),
        ("bytes=-3", (7, 10)),
        ("bytes=-30", (0, 10)),
        ("bytes=8-100", (8, 10)),
        ("bytes=10-", (10, 10)),  # cannot be met
        ("bytes=-0", (10, 10)),
        ("bytes=5-4", None),  # no range: passed over
        ("bytes=0-1,3-4", None),
        ("lines=0-1", None),
        ("bytes=-", None),
        ("bytes=a-b", None),
    ],
)
def test_a_single_range_is_cut_to_the_object(field: str | None, part: tuple[int, int] | None) -> None:
    assert range_of(field, 10) == part


@given(st.text(max_size=30), st.integers(0, 10))
def test_no_field_makes_a_range_that_is_not_there(field: str, size: int) -> None:
    part = range_of("bytes=" + field, size)
    assert part is None or 0 <= part[0] <= part[1] <= size
