"""Counts a bucket's objects by the generation of their encryption key, so that unused keys can be deleted."""

from __future__ import annotations

import struct
from collections.abc import Mapping

from storage.index.index_entries import StoredObject, VersionRecord

KeyCounts = tuple[tuple[int, int], ...]
"""Pairs of a key generation and its number of objects and parts, sorted. Unused generations are omitted."""

_ONE = struct.Struct(">QQ")


def counted(counts: KeyCounts, before: VersionRecord | None, now: VersionRecord | None) -> KeyCounts:
    """Return the counts after one version has replaced another."""
    old, new = _generation(before), _generation(now)
    if old == new:
        return counts
    return added(counts, {generation: sign for generation, sign in ((old, -1), (new, 1)) if generation is not None})


def added(counts: KeyCounts, differences: Mapping[int, int]) -> KeyCounts:
    """Add a difference to the count of each generation."""
    changed = dict(counts)
    for generation, difference in differences.items():
        changed[generation] = changed.get(generation, 0) + difference
    return tuple(sorted(each for each in changed.items() if each[1]))


def _generation(record: VersionRecord | None) -> int | None:
    """Return the generation of a version's key, or None if the version has no contents."""
    return record.content.generation if isinstance(record, StoredObject) else None


def pack_counts(counts: KeyCounts) -> bytes:
    """Encode counts in 16 bytes each."""
    return b"".join([_ONE.pack(*each) for each in counts])


def unpack_counts(packed: bytes) -> KeyCounts:
    """Decode the result of `pack_counts`."""
    return tuple([(generation, objects) for generation, objects in _ONE.iter_unpack(packed)])
