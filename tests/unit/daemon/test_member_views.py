"""The views of the ledger's Raft group for the leader's duties, and their descriptions for users."""

from __future__ import annotations

from consensus.raft.outputs import NotAllowed
from daemon.cluster.views import group_facts, with_names
from tests.unit.consensus.raft.dialogue import Dialogue, name
from tests.unit.consensus.raft.test_membership import caught_up
from tests.unit.consensus.test_ledger_state import member


def test_members_are_called_by_their_names() -> None:
    one, two = member(1), member(2)
    text = f"the voters stay as they are: {two.node_id} has not caught up yet"
    told = with_names(text, {each.node_id: each for each in (one, two)})
    assert told == f"the voters stay as they are: {two.name} has not caught up yet"


def test_a_learner_has_caught_up_when_it_would_be_taken_as_a_voter() -> None:
    """In a young mesh nobody is far behind the log's end, not even who has nothing yet: each join was refused once."""
    talk = Dialogue()
    talk.become_ready_leader()
    talk.change((1, 2, 3), learners=(4,))
    caught_up(talk, 2, 3)
    assert name(4) not in group_facts(talk.status).caught_up
    assert isinstance(talk.change((1, 2, 3, 4)), NotAllowed)
    caught_up(talk, 4)
    assert name(4) in group_facts(talk.status).caught_up
    assert isinstance(talk.change((1, 2, 3, 4)), int)
