"""The results that a driver may take before the next output, because a client waits for them."""

from __future__ import annotations

from consensus.raft.messages import Append, Appended, Body, Envelope, Heartbeat
from consensus.raft.outputs import NO_OUTPUT
from tests.unit.consensus.raft.dialogue import EPOCH, GROUP, Dialogue, entry, mark


def arrive(talk: Dialogue, number: int, body: Body, *, term: int | None = None) -> None:
    """A message comes, and no output is taken."""
    talk.raft.receive(talk.now, Envelope(GROUP, EPOCH, term or talk.status.term, mark(number), body))


def leader_that_has_committed() -> Dialogue:
    talk = Dialogue()
    talk.become_ready_leader()
    talk.propose(b"a")
    talk.wrote()
    arrive(talk, 2, Appended(2))
    return talk


def follower() -> Dialogue:
    talk = Dialogue(term=1)
    talk.hear(2, Heartbeat(0, 0))
    return talk


def test_what_is_committed_is_handed_out_once() -> None:
    talk = leader_that_has_committed()
    assert [each.payload for each in talk.raft.take_committed()] == [b"a"]
    assert talk.raft.take_committed() == talk.take().committed == ()


def test_a_write_that_could_begin_goes_before_what_is_committed() -> None:
    talk = leader_that_has_committed()
    talk.raft.propose(talk.now, [b"b"])
    assert talk.raft.take_committed() == ()
    assert talk.take().persist is not None
    assert len(talk.raft.take_committed()) == 1


def test_nothing_is_applied_ahead_of_the_news_that_leadership_has_ended() -> None:
    talk = leader_that_has_committed()
    talk.raft.step_down(talk.now, "it was asked to")
    assert talk.raft.take_committed() == ()


def test_nothing_is_applied_ahead_while_the_state_machine_cannot() -> None:
    talk = leader_that_has_committed()
    talk.raft.set_paused(talk.now, is_paused=True)
    assert talk.raft.take_committed() == ()


def test_a_followers_write_is_handed_out_once_and_its_acknowledgement_with_it() -> None:
    talk = follower()
    arrive(talk, 2, Append(0, 0, 0, (entry(1, 1),)))
    persist, after = talk.raft.take_write()
    assert persist is not None and persist.entries == (entry(1, 1),)
    assert [outgoing.envelope.body for outgoing in after] == [Appended(1)]
    assert talk.raft.take_write() == (None, ()) and talk.take() == NO_OUTPUT


def test_nothing_is_written_ahead_of_the_news_of_another_leader() -> None:
    talk = follower()
    arrive(talk, 3, Append(0, 0, 0, (entry(1, 2),)), term=2)
    assert talk.raft.take_write() == (None, ())
    assert talk.take().persist is not None


def test_a_leader_sends_before_it_writes() -> None:
    talk = Dialogue()
    talk.become_ready_leader()
    talk.raft.propose(talk.now, [b"a"])
    assert talk.raft.take_write() == (None, ())
