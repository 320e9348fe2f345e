"""A request reaches an unreachable leader through another node, and is never forwarded in a circle."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import pytest

from consensus.proposals.forwarding import RelaySelector
from consensus.proposals.messages import NotTaken
from consensus.replica.group import Group
from consensus.replica.group_effects import Mode
from mesh.names import NodeId

LEADER, ONE, TWO, FAR = map(NodeId, ("leader", "one", "two", "far"))


def detours_of(answering: set[NodeId], *, is_hearsay: bool = False, mode: Mode = Mode.REPLICA) -> RelaySelector:
    group = cast(Group, SimpleNamespace(leader=LEADER, is_leader=False, is_hearsay=is_hearsay, mode=mode))
    return RelaySelector(group, sources=lambda: (LEADER, ONE, TWO, FAR), answers=answering.__contains__)


def test_a_helper_is_kept_until_it_fails_and_the_leader_is_asked_again_when_it_answers() -> None:
    answering = {ONE, TWO}
    detours = detours_of(answering)
    assert detours.way_to(LEADER) == LEADER
    detours.note(LEADER, ())
    assert detours.way_to(LEADER) == detours.way_to(LEADER) == ONE
    detours.note(ONE, (NotTaken(LEADER, "this node does not lead", for_good=False),))
    assert detours.way_to(LEADER) == TWO
    answering.remove(TWO)
    detours.note(TWO, ())
    assert detours.way_to(LEADER) == ONE
    answering.add(LEADER)
    assert detours.way_to(LEADER) == LEADER


@pytest.mark.parametrize(
    ("answering", "is_hearsay", "mode", "caller", "onward"),
    [
        ({LEADER, FAR}, False, Mode.REPLICA, FAR, LEADER),
        ({LEADER, ONE}, False, Mode.REPLICA, ONE, LEADER),
        ({ONE, FAR}, True, Mode.REPLICA, FAR, ONE),
        ({FAR}, True, Mode.REPLICA, FAR, None),
        ({ONE, TWO}, True, Mode.REPLICA, ONE, None),
        ({LEADER, ONE}, False, Mode.OBSERVER, ONE, None),
        ({LEADER}, False, Mode.REPLICA, LEADER, None),
    ],
)
def test_the_first_helper_may_ask_a_second_and_that_one_only_the_leader_that_it_hears(
    answering: set[NodeId], is_hearsay: bool, mode: Mode, caller: NodeId, onward: NodeId | None
) -> None:
    assert detours_of(answering, is_hearsay=is_hearsay, mode=mode).onward(FAR, caller) == onward
