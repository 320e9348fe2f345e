"""The compact counts agree with a dictionary."""

from __future__ import annotations

import random
from collections import Counter

from scheduler.volumes.filesystem.lookup_counts import BUCKETS, LookupCounts


def test_an_inode_is_forgotten_with_its_last_lookup() -> None:
    counts, model, chance = LookupCounts(), Counter[int](), random.Random(0)
    for _ in range(5000):
        number = chance.randrange(20) * BUCKETS + chance.choice((1, 2, 1 << 60))
        if model[number] and chance.random() < 0.4:
            lookups = chance.randint(1, model[number])
            model[number] -= lookups
            assert counts.forget(number, lookups) == (model[number] == 0)
        else:
            model[number] += 1
            counts.add(number)
        assert (number in counts) == (model[number] > 0)
