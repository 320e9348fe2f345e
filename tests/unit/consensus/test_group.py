"""A group's replica and observer: agreeing, copying, restarting, changing between the two."""

from __future__ import annotations

import random
from dataclasses import replace
from unittest.mock import patch

import pytest

from consensus.raft.config import RaftConfig
from consensus.raft.messages import (
    Envelope,
    Heartbeat,
    PreVoteReply,
    PreVoteRequest,
    ReplicaMark,
    VoteReply,
    VoteRequest,
)
from consensus.raft.outputs import ReadReady, Refusal
from consensus.replica.epochs import EPOCH_TERM_BITS, epoch_number, new_epoch, opening_term, recovering_write
from consensus.replica.group_effects import Fenced, GroupConfig, Mode, PeerFact, PeerFacts, StateMachine
from consensus.replica.pull import PullRequest, SnapshotChunkRequest
from mesh.names import NodeId
from tests.unit.consensus.cluster import MESH, Cluster, Node, Tape, founded


def known_store(node_id: NodeId, store_id: bytes) -> PeerFact:
    """The ledger's word on a node's memory, when no start of it is registered."""
    return PeerFact(ReplicaMark(node_id, store_id, 0, b""), may_vote=True)


SHORT = GroupConfig(raft=RaftConfig(log_keep_entries=5), snapshot_entries=20)


def test_a_founder_alone_agrees_with_itself() -> None:
    cluster = founded("a")
    assert cluster.propose(b"one") == b"done:one"
    assert cluster["a"].tape == [b"one"]


def test_three_replicas_apply_the_same_and_go_on_without_their_leader() -> None:
    cluster = founded("abc")
    cluster.propose(b"one")
    first = cluster.leader()
    first.crash()
    assert cluster.propose(b"two") == b"done:two"
    first.start()
    cluster.run(3)
    assert [node.tape for node in cluster.nodes.values()] == [[b"one", b"two"]] * 3


def test_a_restarted_group_knows_what_was_committed_before_there_is_a_leader() -> None:
    cluster = founded("abc")
    cluster.propose(b"one")
    cluster.run(2)
    for node in cluster.nodes.values():
        node.crash()
    cluster["a"].start()
    assert cluster["a"].tape == [b"one"]


def test_an_observer_copies_from_anyone_and_knows_how_old_its_copy_is() -> None:
    cluster = founded("abc", "o")
    cluster.propose(b"one")
    cluster.run(1)
    observer = cluster["o"].group
    assert observer is not None
    assert observer.status().mode is Mode.OBSERVER
    assert cluster["o"].tape == [b"one"]
    assert observer.age(cluster.now) < 8
    cluster.cut = {"o"}
    cluster.run(60)
    assert observer.age(cluster.now) > 50


def test_an_observer_knows_the_term_of_whom_it_takes_for_the_leader() -> None:
    cluster = founded("abc", "o")
    for _ in range(3):
        leader = cluster.leader()
        leader.crash()
        cluster.leader()
        leader.start()
        cluster.propose(b"on")
        cluster.run(10)
        told = {(node.group.leader, node.group.status().term) for node in cluster.nodes.values() if node.group}
        assert len(told) == 1, told


def test_who_knows_the_leader_by_hearsay_passes_on_its_term_too() -> None:
    """Else an observer that had heard of the one before would keep that one."""
    cluster = founded("abc")
    leader = cluster.leader().name
    alone, other = (name for name in cluster.nodes if name != leader)
    group, source = cluster[alone].group, cluster[other].group
    assert group is not None and source is not None
    cluster.cut = {alone}
    cluster.run(10)
    request = PullRequest(MESH, 0, epoch=1, after_index=0, after_term=0, wait_ms=0)
    told = replace(source.serve_pull(cluster.now, request), entries=(), leader=NodeId(other), term=9, heard_ms_ago=0)
    group.set_sources(cluster.now, [NodeId(other)])
    group.catch_up(cluster.now)
    group.tick(cluster.now)
    question = group.take_output().pull
    assert question is not None
    group.pull_answered(cluster.now, question.number, told)
    passed_on = group.serve_pull(cluster.now, request)
    assert (passed_on.leader, passed_on.term) == (other, 9)


def test_an_observer_far_behind_takes_a_snapshot() -> None:
    cluster = founded("abc", config=SHORT)
    for number in range(60):
        cluster.propose(b"%d" % number)
    cluster.nodes["o"] = Node("o", cluster)
    cluster["o"].start()
    cluster.run(10)
    assert cluster["o"].tape == cluster["a"].tape
    assert cluster["o"].group is not None
    assert cluster["o"].group.status().snapshot_index > 0
    cluster["o"].crash()
    cluster["o"].start()
    assert cluster["o"].tape == cluster["a"].tape


def test_a_snapshot_that_is_fetched_slowly_is_of_use_when_it_has_arrived() -> None:
    config = replace(SHORT, chunk_bytes=50)
    cluster = founded("a", config=config)
    group = cluster["a"].group
    assert group is not None
    for number in range(60):
        cluster.propose(b"%d" % number)
    first = group.serve_chunk(cluster.now, SnapshotChunkRequest(MESH, 0, 1, 0, 0))
    pieces = [first]
    while not pieces[-1].done:
        for number in range(30):  # more than one snapshot and its log
            cluster.propose(b"%d" % number)
        offset = pieces[-1].offset + len(pieces[-1].payload)
        pieces.append(group.serve_chunk(cluster.now, SnapshotChunkRequest(MESH, 0, 1, first.meta.index, offset)))
        another = group.serve_chunk(cluster.now, SnapshotChunkRequest(MESH, 0, 1, 0, 0))  # begins, and disturbs nobody
        assert another == first
    assert {piece.meta for piece in pieces} == {first.meta}
    request = PullRequest(MESH, 0, 1, first.meta.index, first.meta.term, 0)
    assert group.serve_pull(cluster.now, request).entries
    cluster.run(90)  # nobody fetches it any more
    for number in range(30):
        cluster.propose(b"%d" % number)
    assert group.serve_pull(cluster.now, request).use_snapshot


def test_an_observer_that_compacted_its_log_takes_an_answer_to_an_older_question() -> None:
    cluster = founded("abc", "o", config=SHORT)
    source, observer = cluster["a"].group, cluster["o"].group
    assert source is not None
    assert observer is not None
    for number in range(8):
        cluster.propose(b"%d" % number)
    everything = source.serve_pull(cluster.now, PullRequest(MESH, 0, epoch=1, after_index=0, after_term=0, wait_ms=0))
    assert everything.entries[0].index == 1
    while observer.status().snapshot_index <= SHORT.raft.log_keep_entries:
        cluster.propose(b"more")
        cluster.run(1)
    tape = list(cluster["o"].tape)
    observer.pull_answered(cluster.now, cluster.open_question("o"), everything)
    cluster["o"].perform()
    assert cluster["o"].tape == tape
    assert cluster.propose(b"after") == b"done:after"
    cluster.run(2)
    cluster["o"].crash()
    cluster["o"].start()
    assert cluster["o"].tape == [*tape, b"after"]


def test_what_is_seldom_written_to_keeps_a_few_minutes_of_its_log() -> None:
    cluster = founded("abc", "o", config=GroupConfig(idle_entries=10, idle_s=60, cheap_s=60))
    asked = PullRequest(MESH, 0, epoch=1, after_index=0, after_term=0, wait_ms=0)
    everybody = [node.group for node in cluster.nodes.values() if node.group is not None]
    for _ in range(4):
        before = [group.status().snapshot_index for group in everybody]
        for number in range(12):
            cluster.propose(b"%d" % number)
        assert [group.status().snapshot_index for group in everybody] == before, "it is too soon"
        cluster.run(61)
        cluster.propose(b"after a while")
        cluster.run(2)
        assert all(group.status().snapshot_index > index for group, index in zip(everybody, before, strict=True))
    leader = cluster.leader().group
    assert leader is not None
    assert leader.serve_pull(cluster.now, asked).use_snapshot


@pytest.mark.parametrize("has_files", [False, True])
def test_a_log_that_is_larger_than_the_state_is_not_kept_unless_a_snapshot_is_not_all_of_it(has_files: bool) -> None:
    cluster = founded("abc", config=GroupConfig(idle_entries=10, cheap_s=20))
    groups = [node.group for node in cluster.nodes.values() if node.group is not None]
    for group in groups:
        assert isinstance(group.machine, Tape)
        group.machine.has_files = has_files
    for _ in range(3):
        for number in range(100):
            cluster.propose(b"%d" % number)
        cluster.run(21)
    cluster.propose(b"the last")
    cluster.run(2)
    for group in groups:
        newest, term = group.machine.applied, group.status().term
        pulls = [PullRequest(MESH, 0, 1, newest - back, term, 0) for back in (5, 90)]
        answers = [group.serve_pull(cluster.now, each) for each in pulls]
        assert [answer.use_snapshot for answer in answers] == [False, not has_files]


def test_an_observer_becomes_a_voter_with_what_it_copied_and_an_observer_again() -> None:
    cluster = founded("ab", "o")
    cluster.propose(b"one")
    cluster.run(2)
    cluster.set_members("ab", "o")
    cluster.set_members("abo")
    assert cluster["o"].group is not None
    assert cluster["o"].group.status().mode is Mode.REPLICA
    cluster.propose(b"two")
    leader = cluster.leader().name
    others = "".join(name for name in "ab" if name != leader)
    if leader == "o":
        cluster.set_members("o" + others[0])
        return
    cluster.set_members("ab")
    cluster.propose(b"three")
    cluster.run(10)
    assert cluster["o"].group.status().mode is Mode.OBSERVER
    assert cluster["o"].tape == [b"one", b"two", b"three"]


def test_an_observer_that_becomes_a_voter_knows_its_leader_all_along() -> None:
    cluster = founded("ab", "o")
    cluster.run(2)
    leader = cluster.leader().name
    cluster.set_members("ab", "o")
    cluster.set_members("abo")
    cluster.run(2)
    assert cluster["o"].leaders == [None, leader]


def test_a_voter_that_becomes_an_observer_knows_its_leader_all_along() -> None:
    cluster = founded("abc")
    cluster.run(2)
    leader = cluster.leader().name
    one, other = (name for name in "abc" if name != leader)
    cluster[one].leaders.clear()
    cluster.set_members(leader + other)
    cluster.run(10)
    group = cluster[one].group
    assert group is not None
    assert group.mode is Mode.OBSERVER
    assert set(cluster[one].leaders) <= {leader}


def test_a_learner_that_is_dropped_goes_on_copying_at_once() -> None:
    cluster = founded("ab", "o")
    cluster.set_members("ab", "o")
    cluster.run(2)
    group, leader = cluster["o"].group, cluster.leader().name
    assert group is not None
    assert group.mode is Mode.REPLICA
    cluster["o"].leaders.clear()
    cluster.set_members("ab")
    cluster.propose(b"without it")
    cluster.run(RaftConfig().election_min_s)
    assert group.mode is Mode.OBSERVER
    assert cluster["o"].tape == [b"without it"]
    assert set(cluster["o"].leaders) <= {leader}


def test_a_voter_that_was_removed_while_it_was_away_finds_that_out() -> None:
    cluster = founded("abc")
    away = next(name for name in "abc" if name != cluster.leader().name)
    cluster.cut = {away}
    stay = "abc".replace(away, "")
    cluster.set_members(stay)
    cluster.propose(b"without it")
    cluster.cut = set()
    cluster.run(20)
    group = cluster[away].group
    assert group is not None
    assert group.status().mode is Mode.OBSERVER
    assert cluster[away].tape == [b"without it"]


def test_a_voter_that_was_removed_finds_that_out_even_if_only_a_snapshot_can_tell() -> None:
    cluster = founded("abc", config=SHORT)
    away = next(name for name in "abc" if name != cluster.leader().name)
    cluster.cut = {away}
    cluster.set_members("abc".replace(away, ""))
    said = [b"%d" % number for number in range(100)]
    for payload in said:
        cluster.propose(payload)
    cluster.cut = set()
    cluster.run(20)
    group = cluster[away].group
    assert group is not None
    assert group.status().mode is Mode.OBSERVER
    assert cluster[away].tape == said


def test_snapshots_are_taken_the_log_is_cut_and_a_restart_finds_everything() -> None:
    cluster = founded("abc", config=SHORT)
    said = [b"%d" % number for number in range(100)]
    for payload in said:
        cluster.propose(payload)
    cluster.run(2)
    for node in cluster.nodes.values():
        assert node.group is not None
        assert node.group.status().snapshot_index > 60
        node.crash()
        node.start()
        assert node.tape == said
    assert cluster.propose(b"more") == b"done:more"


def test_large_entries_are_not_kept_in_memory_until_there_are_many() -> None:
    raft = RaftConfig(log_keep_bytes=20_000)
    cluster = founded("ab", "o", config=GroupConfig(raft=raft, snapshot_bytes=50_000))
    for number in range(60):
        cluster.propose(b"%d" % number + bytes(5000))
        cluster.run(0.1)
    cluster.run(5)
    for node in cluster.nodes.values():
        assert node.group is not None
        log = node.group._core.log.mirror
        assert log.snapshot.index > 20
        assert sum(entry.size_bytes() for entry in log.entries(log.base + 1, log.last)) < 400_000


def test_a_replica_far_behind_is_sent_a_snapshot_by_the_leader() -> None:
    cluster = founded("abc", config=SHORT)
    away = next(name for name in "abc" if name != cluster.leader().name)
    cluster[away].crash()
    for number in range(60):
        cluster.propose(b"%d" % number)
    cluster[away].start()
    cluster.run(10)
    assert cluster[away].tape == cluster[cluster.leader().name].tape
    cluster[away].crash()
    cluster[away].start()
    cluster.run(10)
    assert len(cluster[away].tape) == 60


def test_reads_are_answered_by_replicas_once_the_leader_proved_that_it_leads() -> None:
    cluster = founded("abc")
    cluster.propose(b"one")
    follower = next(node for node in cluster.nodes.values() if node is not cluster.leader())
    assert follower.group is not None
    follower.group.read(cluster.now, 7)
    follower.perform()
    cluster.run(2)
    (read,) = follower.reads
    assert isinstance(read, ReadReady)
    assert follower.tape == [b"one"]


def test_a_leader_cut_off_settles_nothing_and_the_majority_goes_on() -> None:
    cluster = founded("abc")
    old = cluster.leader()
    cluster.cut = {old.name}
    assert old.group is not None
    assert old.group.propose(cluster.now, {5: b"lost"}) == {}
    old.perform()
    cluster.run(5)
    assert [(settled.token, settled.result) for settled in old.settled if settled.token == 5] == [(5, None)]
    cluster.propose(b"kept")
    cluster.cut = set()
    cluster.run(5)
    assert [node.tape for node in cluster.nodes.values()] == [[b"kept"]] * 3


def test_a_replica_that_the_leader_alone_cannot_reach_is_no_minority() -> None:
    cluster = founded("abc")
    cluster.propose(b"before")
    leader = cluster.leader()
    far = next(node for node in cluster.nodes.values() if node is not leader)
    assert leader.group is not None
    assert far.group is not None
    term = leader.group.status().term
    cluster.apart = {frozenset((leader.name, far.name))}
    cluster.run(5)
    assert (far.group.leader, far.group.is_leader_indirect) == (leader.name, True)
    assert leader.group.propose(cluster.now, {7: b"meanwhile"}) == {}
    leader.perform()
    for _ in range(20):
        cluster.run(1)
        assert far.group.age(cluster.now) < 4, "it may run what is exclusive for as long as others hear the leader"
    assert far.tape == [b"before", b"meanwhile"]
    assert leader.group.status().term == term
    cluster.apart = set()
    cluster.run(3)
    assert (far.group.leader, far.group.is_leader_indirect) == (leader.name, False)


def test_two_of_five_tell_each_other_of_no_leader() -> None:
    cluster = founded("abcde")
    leader = cluster.leader()
    names = [node.name for node in cluster.nodes.values() if node is not leader]
    two, three = names[:2], [leader.name, *names[2:]]
    cluster.apart = {frozenset((one, other)) for one in two for other in three}
    cluster.run(20)
    for name in two:
        group = cluster[name].group
        assert group is not None
        assert group.leader is None
        assert group.age(cluster.now) > 15


def test_a_full_disk_refuses_proposals_and_hands_over() -> None:
    cluster = founded("abc")
    leader = cluster.leader()
    assert leader.group is not None
    leader.group.set_read_only(cluster.now, "the disk is full")
    leader.perform()
    assert cluster.propose(b"elsewhere") == b"done:elsewhere"
    assert cluster.leader() is not leader


def test_a_full_disk_that_is_elected_again_hands_over_again() -> None:
    cluster = founded("abc")
    leader = cluster.leader()
    for other in cluster.nodes.values():
        assert other.group is not None
        other.group.set_read_only(cluster.now, "the disk is full")
        other.perform()
    second = cluster.leader()
    assert second is not leader
    for _ in range(10):  # what a driver does while its disk is full: it says so each second
        assert second.group is not None
        second.group.set_read_only(cluster.now, "the disk is full")
        second.perform()
        cluster.run(1)
    assert cluster.leader() is not second
    third = cluster.leader()
    assert third.group is not None
    third.group.set_read_only(cluster.now, "")
    third.perform()
    assert cluster.propose(b"taken") == b"done:taken"


def test_a_foreign_history_is_told_and_never_mixed_in() -> None:
    one, other = founded("a"), Cluster("x")
    other["x"].start(found=True)
    for _ in range(2):
        other.propose(b"other")
        other["x"].crash()
        other["x"].start()
    other.run(2)
    for number in range(5):
        one.propose(b"%d" % number)
    stranger = Node("o", one)
    one.nodes["o"] = stranger
    stranger.log_disk = other["x"].log_disk.crash(random.Random(1), keep_all=True)
    stranger.start()
    one.run(10)
    assert stranger.tape == [b"other"] * 2
    assert any(isinstance(event, Fenced) for event in stranger.events)


def test_the_best_survivor_goes_on_in_the_next_epoch_and_the_others_follow() -> None:
    cluster = founded("abcde")
    for number in range(10):
        cluster.propose(b"%d" % number)
    cluster.run(2)
    for lost in "abc":
        cluster[lost].crash()
    cluster.run(5)
    survivor = cluster["d"].group
    assert survivor is not None
    assert isinstance(survivor.recover(cluster.now, 1), Refusal)
    assert isinstance(survivor.recover(cluster.now, 2), int)
    cluster["d"].perform()
    cluster.run(20)
    assert survivor.is_leader
    assert cluster.propose(b"after") == b"done:after"
    cluster.run(10)
    follower = cluster["e"].group
    assert follower is not None
    assert (epoch_number(follower.status().epoch), follower.status().mode) == (2, Mode.OBSERVER)
    assert cluster["e"].tape == [*(b"%d" % number for number in range(10)), b"after"]


def test_who_was_far_behind_is_in_the_next_epoch_with_the_snapshot_of_it() -> None:
    """No entry follows on that snapshot, and `recover` waits until all survivors live in the new epoch."""
    cluster = founded("abc", "d", "e", config=SHORT)
    cluster.cut = {"e"}
    for lost in "abc":
        cluster[lost].crash()
    cluster.run(20)
    survivor = cluster["d"].group
    assert survivor is not None
    assert isinstance(survivor.recover(cluster.now, 2), int)
    cluster["d"].perform()
    for number in range(40):
        cluster.propose(b"%d" % number)
    cluster.cut = set()
    cluster.run(10)
    follower = cluster["e"].group
    assert follower is not None
    assert len(cluster["e"].tape) == 40
    assert epoch_number(follower.status().epoch) == 2
    cluster["e"].crash()
    cluster["e"].start()
    assert cluster["e"].group is not None
    assert epoch_number(cluster["e"].group.status().epoch) == 2


def test_who_returns_from_a_given_up_epoch_never_agrees_on_anything_again() -> None:
    cluster = founded("abc")
    cluster.propose(b"before")
    cluster.run(2)
    others = [name for name in "abc" if name != "c"]
    cluster.cut = {"c"}
    for name in others:
        cluster[name].crash()
    cluster.cut = set()
    cluster.run(3)
    survivor = cluster["c"].group
    assert survivor is not None
    assert isinstance(survivor.recover(cluster.now, 2), int)
    cluster["c"].perform()
    assert cluster.propose(b"new") == b"done:new"
    for name in others:
        cluster[name].start()
    for _ in range(3):
        cluster.run(20)
        for name in others:
            if any(isinstance(event, Fenced) for event in cluster[name].events):
                cluster[name].events.clear()
                cluster[name].crash(wipe=True)  # as the daemon does, which moves the old memory aside
                cluster[name].start()
    assert survivor.is_leader
    for name in others:
        group = cluster[name].group
        assert group is not None
        assert cluster[name].tape == [b"before", b"new"]
        assert (epoch_number(group.status().epoch), group.status().mode) == (2, Mode.OBSERVER)


def test_a_tail_that_only_a_given_up_epoch_knew_is_never_applied() -> None:
    cluster = founded("abc")
    cluster.propose(b"before")
    cluster.run(2)
    leader = cluster.leader()
    first, second = (name for name in "abc" if name != leader.name)
    assert leader.group is not None
    cluster.cut = {leader.name}
    assert leader.group.propose(cluster.now, {7: b"never agreed on"}) == {}
    leader.perform()
    cluster[first].crash()
    cluster.run(5)
    survivor = cluster[second].group
    assert survivor is not None
    assert isinstance(survivor.recover(cluster.now, 2), int)
    cluster[second].perform()
    for number in range(3):
        cluster.propose(b"%d" % number)
    cluster.cut = set()
    cluster.run(20, lambda: any(isinstance(event, Fenced) for event in leader.events))
    assert any(isinstance(event, Fenced) for event in leader.events)
    assert leader.tape == [b"before"]


def test_a_survivor_that_once_lost_its_log_can_go_on_alone() -> None:
    cluster = founded("abc")
    cluster.propose(b"before")
    cluster.run(2)
    stores = {node.name: node.store.store_id for node in cluster.nodes.values()}
    cluster.facts = lambda machine: lambda node_id: replace(known_store(node_id, stores[node_id]), may_vote=False)
    cluster["a"].crash()
    cluster["b"].crash()
    cluster["c"].crash()
    cluster["c"].start()
    cluster.run(5)
    survivor = cluster["c"].group
    assert survivor is not None and not survivor.is_leader
    assert isinstance(survivor.recover(cluster.now, 2), int)
    cluster["c"].perform()
    assert cluster.propose(b"alone") == b"done:alone"
    cluster["c"].crash()
    cluster["c"].start()
    assert cluster.propose(b"again") == b"done:again"


def test_a_survivor_leads_again_after_a_restart_before_its_new_log_was_registered() -> None:
    """The ledger names its old log, and the entry that made it the only voter is applied by now."""
    cluster = founded("a")
    cluster.propose(b"before")
    cluster.facts = lambda machine: lambda node_id: known_store(node_id, b"its old log's")
    cluster["a"].crash()
    cluster["a"].start()
    cluster.run(5)
    survivor = cluster["a"].group
    assert survivor is not None and not survivor.is_leader
    assert isinstance(survivor.recover(cluster.now, 2), int)
    cluster["a"].perform()
    assert cluster.propose(b"alone") == b"done:alone"
    cluster.run(5)
    cluster["a"].crash()
    cluster["a"].start()
    assert cluster.propose(b"again") == b"done:again"


def test_a_survivor_that_hears_a_leader_recovers_nothing() -> None:
    cluster = founded("abc")
    follower = next(node for node in cluster.nodes.values() if node is not cluster.leader())
    assert follower.group is not None
    assert isinstance(follower.group.recover(cluster.now, 2), Refusal)
    assert cluster.propose(b"on") == b"done:on"


def test_a_replica_whose_log_is_new_does_not_vote_before_it_is_known() -> None:
    cluster = founded("abc")
    cluster.propose(b"one")
    cluster.run(2)
    stores = {node.name: node.store.store_id for node in cluster.nodes.values()}
    cluster.facts = lambda machine: lambda node_id: known_store(node_id, stores[node_id])
    for node in cluster.nodes.values():
        node.crash(wipe=node.name == "b")
        node.start()
    cluster["c"].crash()
    cluster.run(20)
    assert not any(node.group is not None and node.group.is_leader for node in cluster.nodes.values())
    stores[cluster["b"].name] = cluster["b"].store.store_id
    cluster["c"].start()
    assert cluster.propose(b"two") == b"done:two"
    cluster.run(5)
    assert cluster["b"].tape == [b"one", b"two"]


def test_a_replica_that_its_leader_does_not_hear_finds_out_why() -> None:
    """While it was cut off a twin of it was registered, and is gone; the leader sends it heartbeats alone."""
    cluster = founded("abc")
    stores = {node.name: node.store.store_id for node in cluster.nodes.values()}

    def facts(machine: StateMachine) -> PeerFacts:
        def fact_of(node_id: NodeId) -> PeerFact:
            assert isinstance(machine, Tape)
            if node_id == "c" and b"twin" in machine.tape:
                return known_store(node_id, b"its twin's")
            group = cluster[node_id].group
            is_registered = group is not None and b"before" in machine.tape
            return PeerFact(group._core.mark, may_vote=True) if is_registered else known_store(node_id, stores[node_id])

        return fact_of

    cluster.facts = facts
    for node in cluster.nodes.values():
        node.crash()
        node.start()
    cluster.propose(b"before")
    cluster.run(2)
    cluster.cut = {"c"}
    cluster.propose(b"twin")
    cluster.run(1)
    cluster.cut = set()
    cluster.run(10)
    assert cluster["c"].tape == [b"before", b"twin"]
    assert any(isinstance(event, Fenced) and event.is_replaced for event in cluster["c"].events)
    cluster["c"].crash()  # started again, it is an old memory like any other, and may begin anew if its twin is gone
    cluster["c"].events.clear()
    cluster["c"].start()
    cluster.propose(b"after")
    cluster.run(10)
    assert not any(isinstance(event, Fenced) for event in cluster["c"].events)


def test_a_copied_memory_acknowledges_nothing() -> None:
    """What it acknowledged would be gone with it, and its original would be taken for one that has it."""
    cluster = founded("abc")
    cluster.propose(b"one")
    cluster.run(2)
    copy = next(node for node in cluster.nodes.values() if node is not cluster.leader())
    cluster.facts = lambda machine: lambda node_id: known_store(node_id, b"another") if node_id == copy.name else None
    copy.crash()
    copy.start()
    other = next(node for node in cluster.nodes.values() if node not in (copy, cluster.leader()))
    other.crash()
    leader = cluster.leader()
    assert leader.group is not None and copy.group is not None
    assert leader.group.propose(cluster.now, {5: b"two"}) == {}
    leader.perform()
    cluster.run(0.5)
    assert copy.group.mode is Mode.OBSERVER
    assert leader.tape == [b"one"]


def test_whoever_lost_its_log_grants_no_vote_even_to_those_who_do_not_know() -> None:
    cluster = founded("abc")
    stores = {node.name: node.store.store_id for node in cluster.nodes.values()}
    cluster.facts = lambda machine: lambda node_id: known_store(node_id, stores[node_id])
    cluster["b"].crash(wipe=True)
    cluster["b"].start()
    lost = cluster["b"].group
    assert lost is not None
    asker = ReplicaMark(cluster["a"].name, stores[cluster["a"].name], 2, b"nonce")
    for body in (PreVoteRequest(99, 99, 99), VoteRequest(99, 99, transfer=False)):
        lost.receive(cluster.now, Envelope(0, 1, 99, asker, body))
        said = [*lost.take_messages()]
        output = lost.take_output()
        if output.write is not None:
            said += lost.take_acknowledgements()
            lost.written(cluster.now)
        replies = [sent.envelope.body for sent in (*said, *output.send, *lost.take_output().send)]
        assert not any(reply.granted for reply in replies if isinstance(reply, PreVoteReply | VoteReply))


def test_a_number_that_is_announced_while_an_epoch_is_being_opened_does_not_take_that_back() -> None:
    """Two people at work at once, or one that asks again."""
    cluster = founded("a")
    cluster["a"].crash()
    cluster["a"].start()
    group = cluster["a"].group
    assert group is not None
    assert isinstance(group.recover(cluster.now, 2), int)
    group.reserve_epoch(3)
    cluster["a"].perform()
    assert epoch_number(group.status().epoch) == 2
    assert cluster.propose(b"alone") == b"done:alone"


def test_an_epoch_whose_only_disk_was_lost_is_never_opened_again() -> None:
    """The first opener is gone before anybody hears of its epoch, and comes back to another one."""
    cluster = founded("abcde")
    cluster.propose(b"before")
    cluster.run(2)
    for lost in "abc":
        cluster[lost].crash()
    cluster.run(5)
    opened = []
    for name in "de":
        survivor = cluster[name].group
        assert survivor is not None
        for other in "de":
            node = cluster[other]
            if node.group is not None:
                before = node.group.reserve_epoch(2 + len(opened))
                assert before == (2 if opened else 0)
                node.perform()
        cluster.run(0.1)
        opened.append(survivor.recover(cluster.now, 2))
        cluster[name].perform()
        if name == "d":
            cluster.cut = {"d"}
            cluster.run(2)
            cluster["d"].crash()
            cluster.cut = set()
    first, second = opened
    assert isinstance(first, int) and isinstance(second, int)
    assert (epoch_number(first), epoch_number(second)) == (2, 3)
    assert cluster.propose(b"kept") == b"done:kept"
    cluster["d"].start()
    cluster["e"].group.change_membership(cluster.now, frozenset({cluster["e"].name}), frozenset({cluster["d"].name}))
    cluster["e"].perform()
    cluster.run(10)
    assert any(isinstance(event, Fenced) for event in cluster["d"].events)
    assert cluster["e"].tape == [b"before", b"kept"]


def test_two_epochs_of_one_number_are_told_apart() -> None:
    """Two people on two sides of a cut may both open the second one."""
    one, other = (new_epoch(2, random.Random(seed)) for seed in (1, 2))
    assert one != other and epoch_number(one) == epoch_number(other) == 2
    assert epoch_number(1) == 1
    assert min(one, other) > 1 and max(one, other) < new_epoch(3, random.Random(1))
    terms = [opening_term(epoch) for epoch in (one, other)]
    assert abs(terms[0] - terms[1]) >= 1 << EPOCH_TERM_BITS and max(terms) < 1 << 63


def test_no_term_of_an_epoch_is_one_of_another() -> None:
    first, second = (recovering_write(NodeId("a"), epoch, 10) for epoch in (2, 3))
    assert first.hard_state is not None
    assert second.hard_state is not None
    assert second.hard_state.term - first.hard_state.term > 100 * 365 * 24 * 3600  # an election a second
    assert first.entries[0].term == first.hard_state.term > 100 * 365 * 24 * 3600


def test_a_replica_that_began_anew_behind_its_leader_s_back_gets_the_last_entry_without_another_write() -> None:
    """So it does when a peer's answer is news to it. The leader knows that it has all, and sends heartbeats alone."""
    cluster = founded("abc")
    cluster.propose(b"last")
    leader = cluster.leader()
    assert leader.group is not None
    last = leader.group.status().last_index
    others = [node for node in cluster.nodes.values() if node is not leader]
    follower = next(node for node in others if node.group is not None and node.group.status().last_index == last)
    assert follower.group is not None and b"last" not in follower.tape, "it has it, and was not told yet"
    follower.group._become_observer()
    follower.perform()
    cluster.run(10)
    assert follower.tape == leader.tape


def test_who_hears_its_leader_again_asks_its_peers_no_longer() -> None:
    """The first heartbeat of a leader that it has not answered yet looks like that of one that does not hear it."""
    cluster = founded("abc")
    cluster.propose(b"before")
    group = next(node.group for node in cluster.nodes.values() if node is not cluster.leader())
    assert group is not None
    post = cluster.post

    def knowing_nothing(source: NodeId, to: NodeId, envelope: Envelope) -> None:
        body = envelope.body
        post(source, to, replace(envelope, body=replace(body, commit=0)) if isinstance(body, Heartbeat) else envelope)

    cluster.run(1)
    with patch.object(cluster, "post", knowing_nothing):
        cluster.run(5)
    assert group._observer.puller.is_running
    cluster.run(5)
    assert not group._observer.puller.is_running
