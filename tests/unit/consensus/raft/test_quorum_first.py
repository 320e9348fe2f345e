"""A leader sends entries to a quorum at once, and to the other followers a little later."""

from __future__ import annotations

import pytest

from consensus.raft.config import RaftConfig
from consensus.raft.messages import Append, Appended, ReadRequest
from consensus.raft.quorum_first import LACKING_BYTES_MAX, LACKING_MAX
from tests.unit.consensus.raft.dialogue import Dialogue, name

LATER_S = RaftConfig().commit_wait_s
LATEST_S = RaftConfig().catch_up_s
BRISK_S = 0.4 * LATER_S


def leader(*voters: int) -> Dialogue:
    """One whose no-op was on the second replica's disk first, and is everywhere by now."""
    talk = Dialogue(voters or (1, 2, 3))
    talk.become_ready_leader()
    for number in voters or (3,):
        if number > 2:
            talk.hear(number, Appended(1))
    talk.said.clear()
    return talk


def sent(talk: Dialogue, number: int) -> int:
    """How many entries this replica was sent."""
    return sum(len(append.entries) for append in talk.said_to(number, Append) if isinstance(append, Append))


def write_briskly(talk: Dialogue, count: int, *, observer: int | None = None) -> None:
    """One entry after the other, each committed with the second replica."""
    for _ in range(count):
        talk.raft.propose(talk.now, [b"x"])
        if observer is not None:
            talk.raft.send_commit_soon(name(observer))
        talk.take()
        talk.wrote()
        talk.pass_time(BRISK_S)
        talk.hear(2, Appended(talk.status.last_index))


def brisk_leader() -> Dialogue:
    """One whose second replica has won the race after the first heartbeat, too; all have everything."""
    talk = leader()
    talk.pass_time(LATER_S)
    write_briskly(talk, 1)
    talk.hear(3, Appended(2))
    talk.pass_time(LATER_S)
    talk.said.clear()
    return talk


def test_whom_no_majority_needs_is_sent_many_entries_together() -> None:
    talk = leader()
    for payload in (b"a", b"b", b"c"):
        talk.propose(payload)
        talk.wrote()
        talk.hear(2, Appended(talk.status.last_index))
    assert talk.status.commit == 4
    assert (sent(talk, 2), sent(talk, 3)) == (3, 0)
    talk.pass_time(LATER_S)
    assert sent(talk, 3) == 3 and len(talk.said_to(3, Append)) == 1


@pytest.mark.parametrize("observer", [None, 9])
def test_while_entries_are_committed_briskly_the_others_wait_longer_but_not_for_ever(observer: int | None) -> None:
    talk = brisk_leader()
    write_briskly(talk, count := int(LATEST_S / BRISK_S), observer=observer)
    assert sent(talk, 3) == 0
    write_briskly(talk, 1, observer=observer)
    assert sent(talk, 3) == count + 1


def test_writes_that_follow_on_each_other_are_brisk_though_each_takes_most_of_the_wait() -> None:
    talk = brisk_leader()
    for _ in range(4):
        talk.propose(b"x")
        talk.wrote()
        talk.pass_time(0.7 * LATER_S)
        talk.hear(2, Appended(talk.status.last_index))
    assert (sent(talk, 2), sent(talk, 3)) == (4, 0)


def test_new_entries_put_nobody_off_while_older_ones_are_not_committed() -> None:
    talk = brisk_leader()
    write_briskly(talk, 3)
    for _ in range(3):
        talk.propose(b"the second replica never answers")
        talk.pass_time(BRISK_S)
    assert sent(talk, 3) == 6


def test_when_commits_cease_the_others_wait_no_longer_than_for_a_single_entry() -> None:
    talk = brisk_leader()
    write_briskly(talk, 5)
    talk.propose(b"the second replica never answers")
    talk.pass_time(LATER_S)
    assert sent(talk, 3) == 6


def test_the_writes_of_others_do_not_keep_an_observer_waiting_for_its_own() -> None:
    talk = brisk_leader()
    write_briskly(talk, 2)
    write_briskly(talk, 1, observer=9)
    write_briskly(talk, 3)
    assert sent(talk, 3) == 6


def test_a_single_entry_is_told_no_later_for_having_been_committed() -> None:
    talk = brisk_leader()
    write_briskly(talk, 1, observer=9)
    talk.pass_time(1.01 * LATER_S - BRISK_S)
    assert sent(talk, 3) == 1


def test_an_observer_that_reads_ends_the_putting_off() -> None:
    talk = brisk_leader()
    write_briskly(talk, 4)
    talk.raft.send_commit_soon(None)
    write_briskly(talk, 3)
    assert sent(talk, 3) == 7


def test_a_follower_that_reads_is_sent_at_once_what_it_has_to_apply_first() -> None:
    talk = brisk_leader()
    write_briskly(talk, 3)
    talk.hear(3, ReadRequest(1))
    assert sent(talk, 3) == 3


def test_a_majority_is_had_without_the_one_that_is_silent() -> None:
    talk = leader()
    talk.propose(b"a")
    talk.wrote()
    talk.pass_time(LATER_S)
    talk.hear(3, Appended(2))
    assert talk.status.commit == 2


def test_whoever_has_the_next_entries_first_after_a_heartbeat_is_sent_the_others_first() -> None:
    talk = leader()
    talk.pass_time(0.2)
    talk.propose(b"a")
    talk.wrote()
    assert (sent(talk, 2), sent(talk, 3)) == (1, 1)
    talk.hear(3, Appended(2))
    talk.hear(2, Appended(2))
    talk.propose(b"b")
    assert (sent(talk, 2), sent(talk, 3)) == (1, 2)


def test_of_five_two_are_sent_entries_at_once() -> None:
    talk = leader(1, 2, 3, 4, 5)
    talk.propose(b"a")
    assert [sent(talk, number) for number in (2, 3, 4, 5)].count(1) == 2


def test_who_proposes_is_sent_what_it_waits_for() -> None:
    talk = leader()
    talk.raft.propose(talk.now, [b"a"])
    talk.raft.send_commit_soon(name(3))
    talk.take()
    assert (sent(talk, 2), sent(talk, 3)) == (0, 1)


def test_a_learner_is_not_kept_waiting() -> None:
    talk = Dialogue((1, 2, 3), learners=(4,))
    talk.become_ready_leader()
    for number in (3, 4):
        talk.hear(number, Appended(1))
    talk.said.clear()
    talk.propose(b"a")
    assert (sent(talk, 3), sent(talk, 4)) == (0, 1)


def test_what_is_much_goes_to_all_at_once() -> None:
    for payloads in ([b"x"] * LACKING_MAX, [b"x" * LACKING_BYTES_MAX]):
        talk = leader()
        talk.propose(*payloads)
        assert sent(talk, 3) == len(payloads)


def test_a_closed_link_opens_the_race_again() -> None:
    talk = leader()
    talk.raft.peer_link_closed(talk.now, name(2))
    talk.propose(b"a")
    assert sent(talk, 3) == 1
