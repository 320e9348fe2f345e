"""The Bloom filter of referenced chunks has no false negatives, and few false positives."""

from __future__ import annotations

import random

from hypothesis import given
from hypothesis import strategies as st

from storage.objects.bloom import ReferencedChunks

NAMES = st.binary(min_size=32, max_size=32)


@given(st.sets(NAMES), st.integers(0, 300), st.randoms(use_true_random=False))
def test_what_was_added_is_in_it_however_many_were_announced(names: set[bytes], count: int, rng: random.Random) -> None:
    needed = ReferencedChunks(count, rng)
    for name in names:
        needed.add(name)
    assert all(name in needed for name in names)


def test_few_others_seem_to_be_in_it_and_other_ones_the_next_time() -> None:
    rng = random.Random(1)
    names = [rng.randbytes(32) for _ in range(20_000)]
    others = [rng.randbytes(32) for _ in range(20_000)]

    def taken_for_members() -> set[bytes]:
        needed = ReferencedChunks(len(names), rng)
        for name in names:
            needed.add(name)
        return {name for name in others if name in needed}

    first, second = taken_for_members(), taken_for_members()
    assert len(first) < len(others) / 200
    assert not first & second
