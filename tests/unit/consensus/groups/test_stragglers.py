"""All groups share one log: one that is idle does not keep it from shrinking."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest

from consensus.log.log_records import GroupWrite
from consensus.log.log_store import LogOptions
from consensus.raft.messages import EntryKind, LogEntry
from consensus.replica.group_serving import KEEP_S
from consensus.replica.pull import SnapshotChunkRequest
from tests.unit.consensus.cluster import OPTIONS, founded
from tests.unit.consensus.memory_disk import MemoryDisk, PowerCut
from tests.unit.consensus.test_log_store import entries, open_store, segments

BUSY = 9


def test_an_idle_group_sheds_its_entries_and_starts_again_without_them() -> None:
    cluster = founded("a")
    node, index = cluster["a"], 0
    for payload in (b"one", b"two"):
        cluster.propose(payload)
    while len(segments(node.log_disk)) <= OPTIONS.segments_max:
        assert not node.store.stragglers()
        index += 1
        assert index < 200
        node.store.write([GroupWrite(BUSY, entries=entries(index, index, size=2000))])
        node.store.compact(BUSY, index)
    assert node.group is not None
    last = node.group.log.last
    assert node.store.stragglers() == {0: last}
    node.group.compact_early(last)
    cluster.run(1)
    assert len(segments(node.log_disk)) <= 2
    assert not node.store.stragglers()
    node.crash()
    node.start()
    assert cluster.propose(b"three") == b"done:three"
    assert node.tape == [b"one", b"two", b"three"]


def test_what_is_kept_for_a_peer_that_fetches_a_snapshot_is_shed_afterwards() -> None:
    cluster = founded("a")
    cluster.propose(b"one")
    group = cluster["a"].group
    assert group is not None
    group.serve_chunk(cluster.now, SnapshotChunkRequest(group.status().mesh_id, 0, group.epoch, 0, 0))
    cluster.propose(b"two")
    last = group.log.last
    group.compact_early(last)
    cluster.run(1)
    assert group.log.base < last
    cluster.run(KEEP_S)
    assert group.log.base == last


@pytest.mark.parametrize("seed", range(20))
def test_entries_that_are_never_committed_keep_no_segment_and_outlive_every_power_cut(seed: int) -> None:
    """A group without a quorum, whose end is replaced now and then, beside a busy one."""
    rng, disk = random.Random(seed), MemoryDisk()
    options = LogOptions(segment_bytes=8 * 1024, ballast_bytes=0, segments_max=3)
    stuck: tuple[LogEntry, ...] = ()
    for term in range(1, 60):
        store = open_store(disk, seed=term, options=options)
        assert store.recovered(0).entries == stuck
        busy = store.recovered(BUSY)
        if term == 1 or rng.random() < 0.15:
            first = rng.randint(1, len(stuck) + 1)
            end = (LogEntry(first, term, EntryKind.NOOP, b""), *entries(first + 1, first + 3, term, size=400))
            store.write([GroupWrite(0, truncate_from=first, entries=end)])
            stuck = stuck[: first - 1] + end
        disk.stop_at, index = disk.operations + rng.randint(1, 120), busy.base + len(busy.entries)
        with suppress(PowerCut):
            while True:
                index += 1
                store.write([GroupWrite(BUSY, entries=entries(index, index, size=2500))])
                store.compact(BUSY, index)
        disk = disk.crash(rng)
        assert len(segments(disk)) < 40
    assert index > 100
