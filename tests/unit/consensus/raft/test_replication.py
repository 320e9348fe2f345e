"""The log on its way, as dialogues: follower's side first, then the leader's."""

from __future__ import annotations

import pytest

from consensus.raft.config import RaftConfig
from consensus.raft.messages import (
    NO_REPLY,
    Append,
    Appended,
    AppendRefused,
    Body,
    EntryKind,
    Envelope,
    Heartbeat,
    HeartbeatReply,
    LogEntry,
    PreVoteRequest,
)
from consensus.raft.outputs import Busy, NotAllowed, NotLeader
from tests.unit.consensus.raft.dialogue import EPOCH, GROUP, Dialogue, entry, mark, name

# --- the follower ---------------------------------------------------------------------------------------------


def test_an_append_is_acknowledged_after_the_disk_has_it() -> None:
    talk = Dialogue()
    talk.hear(2, Append(0, 0, 0, (entry(1, 1),)), term=1)
    talk.says_nothing_of(Appended)
    talk.wrote()
    talk.says(2, Appended(1))


def test_an_acknowledgement_waits_for_its_own_write_and_not_the_one_before() -> None:
    """The second Append came while the first was being written."""
    talk = Dialogue()
    talk.hear(2, Append(0, 0, 0, (entry(1, 1),)), term=1)
    talk.hear(2, Append(1, 1, 0, (entry(2, 1),)))
    first = talk.writing
    assert first is not None and first.entries == (entry(1, 1),)
    talk.raft.persisted(talk.now, first.ticket)
    talk.writing = None
    talk.said += talk._after
    talk.take()
    assert talk.said_to(2, Appended) == [Appended(1)]
    talk.wrote()
    assert talk.said_to(2, Appended) == [Appended(1), Appended(2)]


def test_only_the_write_under_way_can_become_durable() -> None:
    """The completion of an older one says nothing of the present log."""
    talk = Dialogue()
    talk.hear(2, Append(0, 0, 0, (entry(1, 1),)), term=1)
    old = talk.writing
    assert old is not None
    talk.wrote()
    talk.hear(2, Append(1, 1, 0, (entry(2, 1),)))
    with pytest.raises(AssertionError, match="not the write under way"):
        talk.raft.persisted(talk.now, old.ticket)


def test_what_does_not_fit_is_refused_with_a_hint() -> None:
    talk = Dialogue(log=[1, 1, 1, 4, 4])
    talk.hear(2, Append(9, 6, 0, ()), term=6)
    talk.says(2, AppendRefused(9, 5, 4))
    talk.hear(2, Append(5, 3, 0, ()))
    talk.says(2, AppendRefused(5, 3, 1))


def test_an_append_that_is_short_late_or_doubled_cuts_nothing() -> None:
    talk = Dialogue(log=[1, 1, 1])
    talk.hear(2, Append(0, 0, 0, (entry(1, 1),)), term=1)
    talk.hear(2, Append(1, 1, 0, ()))
    talk.says(2, Appended(1))
    assert talk.status.last_index == 3 and talk.writing is None


def test_the_log_is_cut_at_the_first_conflict() -> None:
    talk = Dialogue(log=[1, 1, 1])
    talk.hear(2, Append(1, 1, 0, (entry(2, 1), entry(3, 2), entry(4, 2))), term=2)
    assert talk.writing is not None
    assert (talk.writing.truncate_from, talk.writing.entries) == (3, (entry(3, 2), entry(4, 2)))
    talk.wrote()
    talk.says(2, Appended(4))


def test_an_append_before_the_commit_index_is_answered_with_it() -> None:
    talk = Dialogue(log=[1, 1, 1], applied=2)
    talk.hear(2, Append(0, 0, 0, ()), term=1)
    talk.wrote()
    talk.says(2, Appended(2))


def test_only_what_the_message_verified_is_committed() -> None:
    """Entry 2 may be one that the leader never had."""
    talk = Dialogue(log=[1, 1])
    talk.hear(2, Append(1, 1, 2, ()), term=3)
    assert talk.status.commit == 1
    talk.hear(2, Append(1, 1, 0, (entry(2, 3),)))
    assert talk.status.commit == 1


def test_a_heartbeat_commits_nothing_that_is_not_there() -> None:
    talk = Dialogue(log=[1])
    talk.hear(2, Heartbeat(5, 0), term=1)
    assert talk.status.commit == 0
    talk.says(2, HeartbeatReply(0))


def test_a_heartbeat_commits_only_what_this_life_found_to_be_the_leaders() -> None:
    """An old copy of a home came back; its former life had acknowledged other entries at the same indices."""
    talk = Dialogue(log=[1, 1])
    talk.hear(2, Heartbeat(2, 0), term=3)
    assert talk.status.commit == 0
    talk.hear(2, Append(1, 1, 0, ()))
    talk.hear(2, Heartbeat(2, 0))
    assert talk.status.commit == 1


def test_an_append_whose_entries_do_not_follow_each_other_is_dropped() -> None:
    talk = Dialogue()
    for entries in [(entry(2, 1),), (entry(1, 1), entry(3, 1)), (entry(1, 2), entry(2, 1))]:
        talk.hear(2, Append(0, 0, 0, entries), term=2)
    assert talk.status.last_index == 0
    talk.says_nothing_of(Appended, AppendRefused)


def test_an_acknowledgement_of_an_older_term_is_never_said_in_a_later_one() -> None:
    """What it speaks of may be cut before it is durable."""
    talk = Dialogue()
    talk.hear(2, Append(0, 0, 0, (entry(1, 1),)), term=1)
    talk.hear(2, Append(1, 1, 0, (entry(2, 1),)))
    talk.hear(3, Append(1, 1, 0, (entry(2, 2),)), term=2)
    talk.wrote()
    assert talk.said_to(2, Appended) == [Appended(1)]  # attached to the write that was under way
    assert talk.said_to(3, Appended) == [Appended(2)]
    assert talk.status.stable_index == 2


# --- the leader -----------------------------------------------------------------------------------------------


def test_whoever_waits_for_an_entry_is_told_at_once_that_it_is_committed() -> None:
    talk = Dialogue()
    talk.become_ready_leader()
    talk.raft.propose(talk.now, [b"x"])
    talk.raft.send_commit_soon(name(2))
    talk.raft.send_commit_soon(name(3))
    talk.take()
    talk.wrote()
    told = [len(talk.said_to(number, Heartbeat)) for number in (2, 3)]
    talk.hear(2, Appended(2))
    assert talk.said_to(2, Heartbeat)[told[0] :] == [Heartbeat(2, NO_REPLY)]
    talk.hear(3, Appended(2))  # it had not written it when it was committed
    assert talk.said_to(3, Heartbeat)[told[1] :] == [Heartbeat(2, NO_REPLY)]


def test_a_new_leader_appends_a_noop_of_its_term() -> None:
    talk = Dialogue(log=[1])
    term = talk.become_leader()
    noop = LogEntry(2, term, EntryKind.NOOP, b"")
    assert talk.outputs and any(out.persist and noop in out.persist.entries for out in talk.outputs)
    assert talk.status.ready is False
    talk.hear(2, Appended(2))
    assert talk.status.ready is True
    assert talk.committed == [entry(1, 1), noop]


def test_the_leader_counts_itself_only_after_its_own_disk() -> None:
    """Two of three have it, and one of the two is the leader's memory."""
    talk = Dialogue()
    talk.become_ready_leader()
    talk.propose(b"x")
    talk.hear(2, Appended(2))
    assert talk.status.commit == 1
    talk.wrote()
    assert talk.status.commit == 2


def test_followers_may_commit_what_the_leaders_disk_does_not_have_yet() -> None:
    """Thesis §10.2.1; it is applied at the leader only when its own disk has it."""
    talk = Dialogue()
    talk.become_ready_leader()
    talk.committed.clear()
    talk.propose(b"x")
    talk.hear(2, Appended(2))
    talk.hear(3, Appended(2))
    assert talk.status.commit == 2 and talk.committed == []
    talk.wrote()
    assert [committed.index for committed in talk.committed] == [2]


def test_an_entry_of_an_older_term_is_not_committed_by_counting() -> None:
    """Thesis figure 3.7: entry 1 is everywhere and could still be replaced."""
    talk = Dialogue(log=[1])
    talk.become_leader()
    talk.hear(2, Appended(1))
    talk.hear(3, Appended(1))
    assert talk.status.commit == 0
    talk.hear(3, Appended(2))
    assert talk.status.commit == 2


def test_acknowledgements_of_strangers_and_the_removed_do_not_count() -> None:
    talk = Dialogue((1, 2, 3, 4, 5), learners=(6,))
    talk.become_ready_leader()
    talk.propose(b"x")
    talk.wrote()
    for number in (6, 7, 8, 9):
        talk.hear(number, Appended(2))
    assert talk.status.commit == 1


def test_acknowledgements_beyond_the_log_are_not_believed() -> None:
    talk = Dialogue()
    talk.become_ready_leader()
    talk.hear(2, Appended(99))
    assert talk.status.commit == 1


def test_what_is_proposed_between_two_outputs_travels_together() -> None:
    talk = Dialogue()
    talk.become_ready_leader()
    for payload in (b"a", b"b", b"c"):
        talk.raft.propose(talk.now, [payload])
    talk.take()
    (append,) = talk.said_to(2, Append)
    assert isinstance(append, Append) and [sent.payload for sent in append.entries] == [b"a", b"b", b"c"]


def test_appends_are_pipelined_up_to_the_window_and_it_is_empty_at_rest() -> None:
    talk = Dialogue(config=RaftConfig(batch_entries_max=1, inflight_messages_max=3))
    talk.become_ready_leader()
    talk.propose(*[b"x"] * 5)
    assert [append.prev_index for append in talk.said_to(2, Append) if isinstance(append, Append)] == [1, 2, 3]
    talk.wrote()
    talk.hear(2, Appended(4))
    assert len(talk.said_to(2, Append)) == 5
    for number in (2, 3):
        talk.hear(number, Appended(4))
        talk.hear(number, Appended(6))
    assert [(peer.inflight_messages, peer.inflight_bytes) for peer in talk.status.progress] == [(0, 0), (0, 0)]
    assert set(talk.reached) == {"raft_batch", "raft_in_flight"}
    assert talk.status.uncommitted_bytes == 0


def test_a_follower_that_lost_messages_is_found_by_its_next_heartbeat_reply() -> None:
    talk = Dialogue(config=RaftConfig(batch_entries_max=1))
    talk.become_ready_leader()
    talk.propose(b"a", b"b")
    talk.said.clear()
    talk.hear(2, HeartbeatReply(0))
    talk.says(2, Append(3, talk.status.term, 1, ()))
    talk.hear(2, AppendRefused(3, 1, talk.status.term))
    (again,) = talk.said_to(2, Append)
    assert isinstance(again, Append) and (again.prev_index, len(again.entries)) == (1, 1)


def test_a_follower_whose_disk_lost_what_it_had_acknowledged_is_sent_it_again() -> None:
    """It started anew with a shorter log, and was left behind for ever."""
    talk = Dialogue()
    talk.become_ready_leader()
    talk.propose(b"a", b"b")
    talk.wrote()
    talk.hear(2, Appended(3))
    again = mark(2, boot=2, nonce=2)
    talk.said.clear()
    talk.hear(2, HeartbeatReply(0), sender=again)
    talk.says(2, Append(3, talk.status.term, 3, ()))
    talk.said.clear()
    talk.hear(2, AppendRefused(3, 1, talk.status.term), sender=again)
    (rest,) = talk.said_to(2, Append)
    assert isinstance(rest, Append) and [entry.index for entry in rest.entries] == [2, 3]
    talk.hear(2, Appended(3), sender=again)
    talk.hear(2, AppendRefused(3, 1, talk.status.term), sender=again)  # late, and doubled: that stays matched
    assert {peer.node_id: peer.match for peer in talk.status.progress}[name(2)] == 3


def test_an_answer_to_an_older_append_changes_nothing() -> None:
    talk = Dialogue()
    talk.become_ready_leader()
    before = talk.status.progress
    talk.hear(2, AppendRefused(1, 0, 0))
    talk.hear(2, Appended(0))
    assert [(peer.match, peer.next_index, peer.state) for peer in talk.status.progress] == [
        (peer.match, peer.next_index, peer.state) for peer in before
    ]


def test_logs_that_differ_are_brought_together_from_where_they_agree() -> None:
    """Thesis figure 3.6: a follower with a long run of another term costs two messages, not one an entry."""
    talk = Dialogue(log=[1, 1, 1, 4, 4, 5, 5, 6, 6, 6])
    talk.become_leader()
    talk.said.clear()
    talk.hear(2, AppendRefused(10, 11, 3))
    (append,) = talk.said_to(2, Append)
    assert isinstance(append, Append) and (append.prev_index, append.prev_term) == (3, 1)


def test_a_follower_that_lost_its_log_is_fed_from_the_beginning() -> None:
    """Another store under the same name; what the old one acknowledged is not there."""
    talk = Dialogue()
    term = talk.become_ready_leader()
    talk.hear(2, HeartbeatReply(0), sender=mark(2, store=9))
    talk.hear(2, AppendRefused(1, 0, 0), sender=mark(2, store=9))
    peer = next(peer for peer in talk.status.progress if peer.node_id == name(2))
    assert peer.match == 0
    assert Append(0, 0, 1, (LogEntry(1, term, EntryKind.NOOP, b""),)) in talk.said_to(2, Append)


def test_a_heartbeats_commit_index_is_never_above_what_its_receiver_acknowledged() -> None:
    talk = Dialogue()
    talk.become_ready_leader(2)
    talk.pass_time(0.15)
    assert Heartbeat(1, NO_REPLY) in talk.said_to(2, Heartbeat)
    assert set(talk.said_to(3, Heartbeat)) == {Heartbeat(0, 0)}


def test_a_follower_that_has_all_is_asked_for_an_answer_by_every_fourth_heartbeat() -> None:
    talk = Dialogue()
    talk.become_ready_leader()
    beats: list[Body] = []
    while len(beats) < 30:
        talk.said.clear()
        talk.pass_time(0.05)
        beats += talk.said_to(2, Heartbeat)
        talk.ack_heartbeats(2, 3)
    assert talk.status.ready
    assert beats[-8:].count(Heartbeat(1, NO_REPLY)) == 6


def test_an_answer_that_was_lost_is_asked_for_until_it_comes() -> None:
    talk = Dialogue()
    talk.become_ready_leader()
    talk.pass_time(0.6)
    talk.said.clear()
    talk.pass_time(0.35)
    assert set(talk.said_to(2, Heartbeat)) == {Heartbeat(1, 0)}
    talk.hear(2, HeartbeatReply(0))
    talk.pass_time(0.15)
    assert talk.said_to(2, Heartbeat)[-1] == Heartbeat(1, NO_REPLY)
    assert talk.said_to(3, Heartbeat)[-1] == Heartbeat(1, 0)


def test_who_is_not_asked_says_nothing() -> None:
    talk = Dialogue()
    talk.hear(2, Heartbeat(0, NO_REPLY), term=1)
    assert talk.status.leader == name(2)
    talk.says_nothing_of(HeartbeatReply)


def test_heartbeats_at_rest_and_their_answers_leave_nothing_to_do() -> None:
    follower = Dialogue()
    beat = Envelope(GROUP, EPOCH, 1, mark(2), Heartbeat(0, NO_REPLY))
    assert follower.raft.receive(0, beat)  # of a new leader
    follower.take()
    follower.wrote()
    assert not follower.raft.receive(0, beat)
    assert follower.raft.receive(0, Envelope(GROUP, EPOCH, 1, mark(2), Heartbeat(0, 0)))

    leader = Dialogue()
    term = leader.become_ready_leader()
    answer = Envelope(GROUP, EPOCH, term, mark(2), HeartbeatReply(0))
    assert not leader.raft.receive(leader.now, answer)
    leader.propose(b"x")
    assert leader.raft.receive(leader.now, answer)


def test_a_leader_at_rest_says_at_a_beat_what_it_would_at_a_tick() -> None:
    ticking, beating = Dialogue(), Dialogue()
    for talk in (ticking, beating):
        talk.become_ready_leader()
        for _ in range(60):
            talk.pass_time(0.05, beating=talk is beating)
            talk.ack_heartbeats(2, 3)
        talk.propose(b"x")
        assert talk.raft.beat(talk.now + 1) is None
        talk.wrote()
        talk.pass_time(1.0, beating=talk is beating)  # a follower that lacks something is told of it
    assert beating.said == ticking.said
    assert beating.beats > 10


def test_proposals_beyond_the_limit_are_refused_until_some_commit() -> None:
    talk = Dialogue(config=RaftConfig(uncommitted_bytes_max=100, entry_bytes_max=50))
    talk.become_ready_leader()
    assert talk.propose(b"x" * 40) == (2, talk.status.term)
    assert isinstance(talk.propose(b"y" * 40), Busy)
    assert isinstance(talk.propose(b"z" * 51), NotAllowed)
    talk.wrote()
    talk.hear(2, Appended(2))
    assert talk.propose(b"y" * 40) == (3, talk.status.term)
    assert talk.reached == {"raft_uncommitted_mib": 1}


def test_only_a_leader_takes_proposals_and_the_others_name_it() -> None:
    talk = Dialogue()
    talk.hear(2, Heartbeat(0, 0), term=1)
    refusal = talk.propose(b"x")
    assert isinstance(refusal, NotLeader) and refusal.leader == name(2)


def test_a_leader_without_followers_and_writes_wakes_nobody() -> None:
    talk = Dialogue((1,))
    talk.pass_time(0)
    talk.wrote()
    assert talk.raft.next_deadline() == float("inf")
    talk.says_nothing_of(PreVoteRequest)


def test_the_window_is_bounded_in_bytes_too() -> None:
    talk = Dialogue(config=RaftConfig(batch_entries_max=1, inflight_bytes_max=2000))
    talk.become_ready_leader()
    talk.propose(*[b"x" * 1000] * 5)
    assert len(talk.said_to(2, Append)) == 2
    assert set(talk.reached) == {"raft_batch", "raft_in_flight_mib"}
