"""Lists of chunks: what a range needs of them, at any depth."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.errors import DamagedError
from storage.chunks.chunks import CHUNK_BYTES, ChunkRef
from storage.index.content import LIST_REFS, pack_refs, refs_in_range, span_bytes, unpack_refs


def ref(number: int) -> ChunkRef:
    return ChunkRef(number.to_bytes(32, "big"), bytes(32), CHUNK_BYTES, CHUNK_BYTES + 33)


def test_references_come_back_as_they_were() -> None:
    refs = tuple(ref(number) for number in range(100))
    assert unpack_refs(pack_refs(refs)) == refs
    assert len(pack_refs(refs)) == 7200
    with pytest.raises(DamagedError):
        unpack_refs(pack_refs(refs)[:-1])


@given(st.integers(0, 10 * CHUNK_BYTES), st.integers(0, 10 * CHUNK_BYTES))
def test_a_range_is_made_of_its_parts(first: int, end: int) -> None:
    refs = [ref(number) for number in range(10)]
    position = first
    for found, start, stop in refs_in_range(refs, 0, first, end):
        place = int.from_bytes(found.name, "big")
        assert place * CHUNK_BYTES + start == position
        assert start < stop
        position = place * CHUNK_BYTES + stop
    assert position == max(first, end)


def test_a_reference_to_a_list_stands_for_all_that_is_in_it() -> None:
    assert span_bytes(0) == CHUNK_BYTES
    assert span_bytes(1) == CHUNK_BYTES * LIST_REFS
    lists = [ref(0), ref(1)]
    middle = span_bytes(1)
    assert list(refs_in_range(lists, 1, middle - 1, middle + 1)) == [(lists[0], middle - 1, middle), (lists[1], 0, 1)]
