"""Under slow, steady writes, each entry carries the previous commit, and no follower is woken in between."""

from __future__ import annotations

from consensus.raft.config import RaftConfig
from consensus.raft.messages import Append, Appended, Heartbeat, ReadRequest
from consensus.raft.quorum_first import STEADY
from tests.unit.consensus.raft.dialogue import Dialogue, name

CONFIG = RaftConfig(heartbeat_s=100.0, election_min_s=500.0, election_max_s=1000.0)
"""No heartbeat begins another race between the followers."""

LATER_S = CONFIG.commit_wait_s
COMMIT_S = 0.4 * LATER_S
PAUSE_S = 1.7 * LATER_S
"""From one commit to the next."""


def lacking(talk: Dialogue) -> int:
    """How many entries the third replica was not sent yet."""
    appends = [each for each in talk.said_to(3, Append) if isinstance(each, Append)]
    return talk.status.last_index - max(each.prev_index + len(each.entries) for each in appends)


def write(talk: Dialogue, count: int = 1, *, pause_s: float = PAUSE_S, observer: int | None = None) -> None:
    """One entry after the other, each committed with the second replica."""
    for _ in range(count):
        talk.pass_time(pause_s - COMMIT_S)
        propose(talk, observer=observer)
        talk.pass_time(COMMIT_S)
        talk.hear(2, Appended(talk.status.last_index))
        talk.hear(3, Appended(talk.status.last_index - lacking(talk)))


def propose(talk: Dialogue, *, observer: int | None = None) -> None:
    talk.raft.propose(talk.now, [b"x"])
    if observer is not None:
        talk.raft.send_commit_soon(name(observer))
    talk.take()
    talk.wrote()


def leader() -> Dialogue:
    """One at rest, whose second replica is the quicker one."""
    talk = Dialogue((1, 2, 3), config=CONFIG)
    talk.become_ready_leader()
    talk.hear(3, Appended(1))
    talk.pass_time(LATER_S)
    propose(talk)
    talk.hear(2, Appended(2))
    talk.pass_time(1.0)
    talk.hear(3, Appended(2))
    talk.pass_time(1.0)
    return talk


def steady_leader(pause_s: float = PAUSE_S) -> Dialogue:
    """One that has just found the stream steady."""
    talk = leader()
    write(talk, STEADY + 1, pause_s=pause_s)
    assert lacking(talk) == 1
    return talk


def test_nobody_is_woken_between_the_entries() -> None:
    talk = steady_leader()
    heartbeats = len(talk.said_to(2, Heartbeat))
    write(talk, 4)
    assert (lacking(talk), len(talk.said_to(2, Heartbeat))) == (5, heartbeats)


def test_the_few_steps_of_one_change_are_each_told_as_a_single_entry_is() -> None:
    talk = leader()
    write(talk, STEADY)
    talk.pass_time(LATER_S)
    assert lacking(talk) == 0


def test_entries_with_long_pauses_between_them_are_no_stream() -> None:
    talk = leader()
    write(talk, 2 * STEADY, pause_s=1.1 * CONFIG.steady_wait_s)
    talk.pass_time(LATER_S)
    assert lacking(talk) == 0


def test_its_end_is_told_after_two_of_its_pauses() -> None:
    talk = steady_leader()
    talk.pass_time(1.99 * PAUSE_S)
    assert lacking(talk) == 1
    talk.said.clear()
    talk.pass_time(0.02 * PAUSE_S)
    assert lacking(talk) == 0 and talk.said_to(2, Heartbeat)


def test_the_end_of_the_slowest_one_is_told_sooner() -> None:
    talk = steady_leader(0.9 * CONFIG.steady_wait_s)
    talk.pass_time(1.01 * CONFIG.steady_wait_s)
    assert lacking(talk) == 0


def test_it_is_not_kept_from_the_others_for_long() -> None:
    talk = steady_leader()
    waiting_since = talk.now - COMMIT_S
    write(talk, int((CONFIG.steady_catch_up_s - COMMIT_S) / PAUSE_S))
    assert lacking(talk) > STEADY
    talk.pass_time(waiting_since + 1.001 * CONFIG.steady_catch_up_s - talk.now)
    assert lacking(talk) == 0


def test_a_silent_follower_costs_no_more_than_otherwise() -> None:
    talk = steady_leader()
    write(talk, 2)
    talk.pass_time(LATER_S)
    propose(talk)
    talk.pass_time(1.01 * LATER_S)
    assert lacking(talk) == 0


def test_nor_does_one_that_has_answered_for_the_entry_before() -> None:
    talk = steady_leader()
    talk.pass_time(PAUSE_S - COMMIT_S)
    propose(talk)
    propose(talk)
    talk.pass_time(COMMIT_S)
    talk.hear(2, Appended(talk.status.last_index - 1))
    talk.pass_time(1.01 * LATER_S)
    assert lacking(talk) == 0


def test_nor_one_that_falls_silent_when_all_had_just_been_sent_everything() -> None:
    talk = steady_leader()
    talk.pass_time(PAUSE_S - COMMIT_S)
    propose(talk)
    talk.pass_time(1.01 * LATER_S)
    talk.hear(2, Appended(talk.status.last_index))
    talk.pass_time(LATER_S)
    propose(talk)
    assert lacking(talk) == 1
    talk.pass_time(1.01 * LATER_S)
    assert lacking(talk) == 0


def test_a_follower_that_reads_does_not_wait_for_the_next_entry() -> None:
    talk = steady_leader()
    talk.hear(3, ReadRequest(7))
    assert lacking(talk) == 0


def test_nor_does_an_observer_that_reads() -> None:
    talk = steady_leader()
    talk.raft.send_commit_soon(None)
    talk.pass_time(1.01 * LATER_S)
    assert lacking(talk) == 0
    write(talk)
    talk.pass_time(LATER_S)
    assert lacking(talk) == 0, "it may read again"


def test_an_observer_does_not_wait_for_its_own_next_entry() -> None:
    talk = steady_leader()
    write(talk, observer=9)
    talk.pass_time(1.01 * LATER_S)
    assert lacking(talk) == 0


def test_a_leader_without_followers_has_nothing_to_wake_up_for() -> None:
    talk = Dialogue((1,), config=CONFIG)
    talk.pass_time(CONFIG.election_max_s)
    talk.wrote()
    for _ in range(2 * STEADY):
        talk.pass_time(PAUSE_S)
        propose(talk)
    assert talk.status.commit == talk.status.last_index > STEADY
    talk.propose(b"which is being written")
    talk.pass_time(0.0)
    assert talk.raft.next_deadline() > talk.now + CONFIG.steady_catch_up_s
