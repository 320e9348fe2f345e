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


def detours_of(answering: set[NodeId], *, is_leader_indirect: bool = False, mode: Mode = Mode.REPLICA) -> RelaySelector:
    group = cast(
        Group, SimpleNamespace(leader=LEADER, is_leader=False, is_leader_indirect=is_leader_indirect, mode=mode)
    )
    return RelaySelector(group, sources=lambda: (LEADER, ONE, TWO, FAR), is_alive=answering.__contains__)


def test_a_helper_is_kept_until_it_fails_and_the_leader_is_asked_again_when_it_answers() -> None:
    answering = {ONE, TWO}
    detours = detours_of(answering)
    assert detours.next_hop(LEADER) == LEADER
    detours.note(LEADER, ())
    assert detours.next_hop(LEADER) == detours.next_hop(LEADER) == ONE
    detours.note(ONE, (NotTaken(LEADER, "this node does not lead", is_permanent=False),))
    assert detours.next_hop(LEADER) == TWO
    answering.remove(TWO)
    detours.note(TWO, ())
    assert detours.next_hop(LEADER) == ONE
    answering.add(LEADER)
    assert detours.next_hop(LEADER) == LEADER


@pytest.mark.parametrize(
    ("answering", "is_leader_indirect", "mode", "caller", "onward"),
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
    answering: set[NodeId], is_leader_indirect: bool, mode: Mode, caller: NodeId, onward: NodeId | None
) -> None:
    assert detours_of(answering, is_leader_indirect=is_leader_indirect, mode=mode).onward(FAR, caller) == onward
