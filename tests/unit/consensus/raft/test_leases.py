"""How long a leader may answer reads without asking: only as long as nobody can replace it, whatever else happens."""

from __future__ import annotations

import random
from math import inf

import pytest

from consensus.raft.config import RaftConfig
from consensus.raft.messages import (
    Appended,
    Heartbeat,
    HeartbeatReply,
    PreVoteReply,
    PreVoteRequest,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from tests.unit.consensus.raft.cluster import Cluster
from tests.unit.consensus.raft.dialogue import Dialogue, mark, name

CONFIG = RaftConfig()
SEEDS = 8


def proved_leader() -> Dialogue:
    """Of three, and a quorum has answered a round of reads."""
    talk = Dialogue()
    talk.become_ready_leader()
    prove(talk)
    return talk


def prove(talk: Dialogue) -> None:
    talk.raft.read_index(talk.now, 7)
    talk.take()
    talk.pass_time(0.05)
    asked = talk.said_to(2, Heartbeat)[-1]
    assert isinstance(asked, Heartbeat)
    talk.hear(2, HeartbeatReply(asked.round))


def test_a_lease_begins_when_its_round_did() -> None:
    talk = proved_leader()
    assert talk.raft.lease_until == pytest.approx(talk.now - 0.05 + CONFIG.lease_s)


def test_there_is_no_lease_before_a_round_nor_by_an_answer_to_an_earlier_one() -> None:
    talk = Dialogue()
    talk.become_ready_leader()
    assert talk.raft.lease_until == -inf
    talk.raft.read_index(talk.now, 7)
    talk.take()
    talk.hear(2, HeartbeatReply(0))
    assert talk.raft.lease_until == -inf


def test_a_leader_that_has_not_applied_what_it_may_have_told_has_no_lease() -> None:
    talk = proved_leader()
    talk.propose(b"x")
    talk.wrote()
    talk.hear(2, Appended(2))
    assert talk.raft.lease_until == -inf
    talk.apply()
    assert talk.raft.lease_until > talk.now


def test_the_lease_ends_with_the_word_that_another_may_lead_and_does_not_come_back() -> None:
    talk = proved_leader()
    talk.hear(2, Appended(1))
    talk.hear(3, Appended(1))
    talk.raft.transfer(talk.now)
    assert talk.raft.lease_until == -inf
    talk.pass_time(1.5)  # nobody has taken over
    talk.hear(2, Appended(1))
    prove(talk)
    assert talk.raft.lease_until == -inf

    talk = proved_leader()
    talk.raft.step_down(talk.now, "it is slow")
    assert talk.raft.lease_until == -inf


def test_voters_that_have_answered_help_nobody_else_though_the_leaders_link_was_closed() -> None:
    """Neither in this term, nor in the next one, nor themselves."""
    talk = Dialogue()
    talk.hear(2, Heartbeat(0, 1), term=1)
    talk.says(2, HeartbeatReply(1))
    talk.raft.peer_link_closed(talk.now, name(2))
    talk.pass_time(CONFIG.promise_s - 0.001)
    talk.says_nothing_of(PreVoteRequest)
    talk.hear(3, PreVoteRequest(2, 0, 0))
    talk.hear(3, VoteRequest(0, 0, transfer=False), term=2)
    talk.says_nothing_of(PreVoteReply, VoteReply)
    talk.hear(3, HeartbeatReply(0), term=2)  # by which it learns of that term
    talk.hear(3, VoteRequest(0, 0, transfer=False), term=2)
    talk.says(3, VoteReply(granted=False))
    talk.pass_time(0.002)
    talk.hear(3, VoteRequest(0, 0, transfer=False), term=2)
    talk.wrote()
    talk.says(3, VoteReply(granted=True))


def test_a_promise_that_is_over_holds_nobody_up_any_longer() -> None:
    talk = Dialogue()
    talk.hear(2, Heartbeat(0, 1), term=1)
    talk.raft.peer_link_closed(talk.now, name(2))
    talk.pass_time(CONFIG.promise_s + CONFIG.heartbeat_s / 2)
    talk.says(3, PreVoteRequest(2, 0, 0))


def test_an_idle_leader_that_asks_who_lives_is_promised_nothing() -> None:
    talk = Dialogue()
    talk.hear(2, Heartbeat(0, 1), term=1)
    talk.pass_time(CONFIG.promise_s)
    talk.hear(2, Heartbeat(0, 1))  # by the number of the round before
    talk.raft.peer_link_closed(talk.now, name(2))
    talk.pass_time(CONFIG.heartbeat_s / 2)
    talk.says(3, PreVoteRequest(2, 0, 0))


def test_whom_the_leader_names_is_helped_in_spite_of_the_promise() -> None:
    talk = Dialogue()
    talk.hear(2, Heartbeat(0, 1), term=1)
    talk.hear(2, TimeoutNow())
    talk.wrote()
    talk.says(3, VoteRequest(0, 0, transfer=True))


def test_a_replica_that_was_just_started_keeps_the_promise_that_it_may_have_forgotten() -> None:
    talk = Dialogue(started_s_ago=0.0)
    talk.hear(3, VoteRequest(0, 0, transfer=False), term=2)
    talk.says_nothing_of(VoteReply)
    talk.pass_time(CONFIG.promise_s)
    talk.hear(3, VoteRequest(0, 0, transfer=False), term=2)
    talk.wrote()
    talk.says(3, VoteReply(granted=True))


def test_what_was_promised_under_other_voters_counts_by_those_who_decide_now() -> None:
    """n2 has answered and n4, n5 have not: with them, two of five are no quorum."""
    talk = Dialogue((1, 2, 3), learners=(4, 5))
    talk.become_ready_leader()
    for number in (4, 5):
        talk.hear(number, Appended(1), sender=mark(number))
    prove(talk)
    assert talk.raft.lease_until > talk.now
    talk.change((1, 2, 3, 4, 5))
    assert talk.raft.lease_until == -inf


@pytest.mark.parametrize("seed", range(SEEDS))
def test_who_has_a_lease_has_all_that_anybody_was_told(seed: int) -> None:
    """The cluster looks at it behind each event, while leaders are cut off, killed, and asked to hand over."""
    cut_off_leaders(seed)


def cut_off_leaders(seed: int) -> None:
    """Again and again the others see the leader's links closed, and it does not: they would elect another at once."""
    rng = random.Random(seed)
    config = RaftConfig(lease_s=0.3, promise_s=0.45)
    cluster = Cluster(seed, rng.choice([3, 5]), config=config, loss=rng.choice([0.0, 0.05]), duplicates=0.1)
    for _ in range(10):
        leader = cluster.elect()
        for _ in range(rng.randrange(20)):
            cluster.read(leader)
            cluster.propose("x")
            cluster.run_for(rng.uniform(0.001, 0.02))
        number = int(leader.node_id[1:])
        match rng.choice(["cut", "cut", "kill", "transfer"]):
            case "cut":
                cluster.isolate(number)
                cluster.close_links(number)
            case "kill":
                leader.crash()
                cluster.close_links(number)
                cluster.node(number).start()
            case "transfer":
                cluster.touch(leader, lambda raft: raft.transfer(cluster.now))
        for _ in range(20):
            cluster.run_for(0.05)
            for node in cluster.nodes.values():
                cluster.propose("y", node)
        cluster.cuts.clear()
    assert cluster.leases_seen > 100
