"""A replica that has a snapshot, and not yet the files that belong to it, is no copy of anything."""

from __future__ import annotations

import pytest

from consensus.raft.config import RaftConfig
from consensus.raft.outputs import Refusal
from consensus.replica.group import Group
from consensus.replica.group_effects import GroupConfig
from mesh.names import NodeId
from tests.unit.consensus.cluster import Cluster, Tape, founded

SHORT_LOG = GroupConfig(raft=RaftConfig(log_keep_entries=0), snapshot_entries=1)


def group(cluster: Cluster, name: str) -> Group:
    found = cluster[name].group
    assert found is not None
    return found


def fall_behind(cluster: Cluster, name: str, monkeypatch: pytest.MonkeyPatch, *, then_cut: str = "") -> None:
    """So far that it is sent a snapshot."""
    tape = group(cluster, name).machine
    assert isinstance(tape, Tape)

    def restore(payload: bytes) -> None:
        Tape.restore(tape, payload)
        tape.is_complete = False

    monkeypatch.setattr(tape, "restore", restore)
    cluster.run(120)  # no log is kept any longer for who has joined
    cluster.cut.add(name)
    for _ in range(10):
        cluster.propose(b"missed")
    cluster.cut = set(then_cut)
    cluster.run(3)
    assert not tape.is_complete


def fetched(cluster: Cluster, name: str) -> None:
    tape = group(cluster, name).machine
    assert isinstance(tape, Tape)
    tape.is_complete = True
    group(cluster, name).resume(cluster.now)
    cluster.run(3)


def test_nothing_is_committed_by_it_until_it_has_them(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = founded("abc", config=SHORT_LOG)
    fall_behind(cluster, "b", monkeypatch)
    cluster["c"].crash()
    assert not group(cluster, "a").propose(cluster.now, {1: b"on one disk"})
    cluster.run(10)
    assert group(cluster, "a").is_leader
    assert b"on one disk" not in cluster["a"].tape
    fetched(cluster, "b")
    assert cluster["a"].tape[-1] == cluster["b"].tape[-1] == b"on one disk"


def test_its_log_keeps_up_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else it would need the next snapshot when the files of this one have come."""
    cluster = founded("abc", config=SHORT_LOG)
    fall_behind(cluster, "b", monkeypatch)
    assert cluster.propose(b"by the others") == b"done:by the others"
    cluster.run(1)
    assert group(cluster, "b").log.last_entry() == group(cluster, "a").log.last_entry()


def test_such_a_learner_gets_no_vote(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = founded("ac", "b", config=SHORT_LOG)
    cluster.set_members("ac", "b")
    fall_behind(cluster, "b", monkeypatch)
    voters = frozenset(map(NodeId, "abc"))
    assert isinstance(group(cluster, "a").change_membership(cluster.now, voters, frozenset()), Refusal)
    fetched(cluster, "b")
    cluster.set_members("abc")


def test_who_can_give_them_learns_from_it_what_is_committed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Though he is elected, and can commit nothing: else each would wait for the other."""
    cluster = founded("abc", config=SHORT_LOG)
    fall_behind(cluster, "b", monkeypatch, then_cut="c")
    cluster["a"].crash()
    wanted = group(cluster, "b").machine.applied
    assert group(cluster, "c").machine.applied < wanted
    cluster.cut.clear()
    cluster.run(10)
    assert group(cluster, "c").machine.applied == wanted
    fetched(cluster, "b")
    assert cluster.propose(b"on") == b"done:on"
