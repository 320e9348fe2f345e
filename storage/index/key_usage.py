"""Counts a bucket's objects by the generation of their encryption key, so that unused keys can be deleted."""

from __future__ import annotations

import struct
from collections.abc import Mapping

from storage.index.index_entries import Past, StoredObject

SealCounts = tuple[tuple[int, int], ...]
"""(generation of the key, objects and parts), by generation; none that opens nothing."""

_ONE = struct.Struct(">QQ")


def counted(counts: SealCounts, before: Past | None, now: Past | None) -> SealCounts:
    """The same when one version is another now."""
    old, new = _generation(before), _generation(now)
    if old == new:
        return counts
    return added(counts, {generation: sign for generation, sign in ((old, -1), (new, 1)) if generation is not None})


def added(counts: SealCounts, differences: Mapping[int, int]) -> SealCounts:
    """Add a difference to the count of each generation."""
    changed = dict(counts)
    for generation, difference in differences.items():
        changed[generation] = changed.get(generation, 0) + difference
    return tuple(sorted(each for each in changed.items() if each[1]))


def _generation(past: Past | None) -> int | None:
    """Of the key that opens it; None if there is nothing to open."""
    return past.content.generation if isinstance(past, StoredObject) else None


def pack_counts(counts: SealCounts) -> bytes:
    """16 bytes each."""
    return b"".join([_ONE.pack(*each) for each in counts])


def unpack_counts(packed: bytes) -> SealCounts:
    """What `pack_counts` wrote."""
    return tuple([(generation, objects) for generation, objects in _ONE.iter_unpack(packed)])
