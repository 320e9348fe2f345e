"""Chunk stores on a real disk, for one test."""

from __future__ import annotations

from pathlib import Path

from storage.chunks.lazy_store import LazyChunkStore
from tests.descriptors import close_after_test


def chunk_store_at(folder: Path) -> LazyChunkStore:
    """Return a store that is closed when the test ends."""
    store = LazyChunkStore(folder)
    close_after_test(store.close)
    return store
