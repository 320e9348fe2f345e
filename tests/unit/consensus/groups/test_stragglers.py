"""All groups share one log: one that is idle does not keep it from shrinking."""

from __future__ import annotations

from consensus.group_serving import KEEP_S
from consensus.log_records import GroupWrite
from consensus.pull import PieceRequest
from tests.unit.consensus.cluster import OPTIONS, founded
from tests.unit.consensus.test_log_store import entries, segments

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
    node.group.shed(last)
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
    group.serve_piece(cluster.now, PieceRequest(group.status().mesh_id, 0, group.epoch, 0, 0))
    cluster.propose(b"two")
    last = group.log.last
    group.shed(last)
    cluster.run(1)
    assert group.log.base < last
    cluster.run(KEEP_S)
    assert group.log.base == last
