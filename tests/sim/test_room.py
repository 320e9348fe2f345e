"""Random schedules on small and large disks: evictions lose no required copy, and the nodes come to rest."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from storage.chunks.lazy_store import LazyChunkStore
from tests.sim.room import DISKS, run

pytestmark = pytest.mark.deadline(600)


@pytest.mark.integration
@pytest.mark.parametrize("seed", [0])
def test_copies_go_where_there_is_room(seed: int) -> None:
    assert not run(seed)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(1, 8 * len(DISKS)))
def test_more_schedules(seed: int) -> None:
    assert not run(seed)


@pytest.mark.nightly
def test_an_eviction_that_ignores_the_generation_is_found() -> None:
    """Two nodes then delete the same chunk, each relying on the other's copy."""
    with patch.object(LazyChunkStore, "give_up", lambda self, name, generation: self.delete(name)):
        assert any("after a deletion" in fault for seed in range(40) for fault in run(seed))


@pytest.mark.nightly
def test_repair_and_eviction_that_undo_each_other_are_found() -> None:
    with patch("storage.replication.replicator._of_kind", lambda chunk, kind: chunk):
        assert any("while nothing changed" in fault for seed in range(40) for fault in run(seed))
