"""Pages of keys are what one look through all of them finds."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st
from sortedcontainers import SortedDict

from storage.index.index_entries import Content, StoredObject
from tests.tools.index_model import list_page

KEYS = st.sets(st.text(alphabet="ab/-\U0010fffe", min_size=1, max_size=5), max_size=30)


def stored(key: str) -> StoredObject:
    return StoredObject(key, "1", "", (), Content(0, 0, b""), 0)


def naive(keys: set[str], prefix: str, delimiter: str) -> list[str]:
    """Objects by their keys and prefixes by themselves, in one order."""
    found: set[str] = set()
    for key in keys:
        if key.startswith(prefix):
            cut = key.find(delimiter, len(prefix)) if delimiter else -1
            found.add(key if cut < 0 else key[: cut + len(delimiter)])
    return sorted(found)


@given(KEYS, st.sampled_from(["", "a", "a/", "b/a"]), st.sampled_from(["", "/", "-/"]), st.integers(1, 5))
def test_all_pages_together_tell_everything_once(keys: set[str], prefix: str, delimiter: str, limit: int) -> None:
    objects = SortedDict({key: stored(key) for key in keys})
    told: list[str] = []
    after, is_last = "", False
    while not is_last:
        page = list_page(objects, prefix=prefix, delimiter=delimiter, after=after, limit=limit)
        found = sorted([each.key for each in page.objects] + list(page.prefixes))
        assert len(found) <= limit
        told += found
        after, is_last = page.after, not page.after
    assert told == naive(keys, prefix, delimiter)
