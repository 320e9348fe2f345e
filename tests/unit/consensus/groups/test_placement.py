"""Who is wished for as a voter of a group."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from consensus.groups import SLOTS
from consensus.groups.placement import desired_voters
from consensus.layout.change import Holder, next_layout
from consensus.layout.state import SetLayout, for_layout
from consensus.layout.table import COPIES
from consensus.ledger.ledger_entries import Done
from consensus.ledger.ledger_facts import Context
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import MemberStatus, Out
from mesh.names import NodeId
from tests.unit.consensus.test_ledger_state import member

FIRST = member(1).node_id


def grow(ledger: LedgerState, zones: str) -> LedgerState:
    """One more member for each letter, in that zone, and the table for all."""
    members = ledger._facts.members
    for zone in zones:
        one = replace(member(len(members) + 1), zone=zone)
        members[one.node_id] = one
    table = next_layout(ledger.layout.table, [Holder(one.node_id, 1000, one.zone) for one in members.values()], COPIES)
    assert isinstance(ledger.layout.run(for_layout(SetLayout(table)).payload, Context(1, 1, 0, FIRST)), Done)
    return ledger


def wishes(ledger: LedgerState) -> list[frozenset[NodeId]]:
    return [desired_voters(slot, ledger) for slot in SLOTS]


@pytest.mark.parametrize(("members", "voters"), [(1, 1), (2, 2), (3, 3), (4, 3), (5, 5), (9, 5)])
def test_a_group_has_as_many_as_the_ledger_with_a_table_and_without(members: int, voters: int) -> None:
    ledger = grow(LedgerState(), "z" * members)
    assert set(map(len, wishes(ledger))) == {voters}
    ledger.layout.restore(LedgerState().layout.snapshot())
    assert set(map(len, wishes(ledger))) == {voters}


@pytest.mark.parametrize("zones", ["aabc", "aaaaaabbc", "aaabbbccc"])
def test_no_zone_has_a_majority_where_that_can_be_had(zones: str) -> None:
    ledger = grow(LedgerState(), zones)
    for wish in wishes(ledger):
        assert 2 * max(Counter(ledger.members[node].zone for node in wish).values()) < len(wish)


@pytest.mark.parametrize(("members", "stays"), [(3, True), (4, False), (5, True), (6, False)])
def test_who_is_out_stays_only_where_nobody_could_take_its_place(members: int, stays: bool) -> None:
    ledger = grow(LedgerState(), "z" * members)
    ledger._facts.outs[FIRST] = Out(FIRST, 0, "down")
    assert {FIRST in desired_voters(slot, ledger, {FIRST}) for slot in SLOTS} == {stays}
    assert not any(FIRST in wish for wish in wishes(ledger)), "who is out does not become a voter"


@pytest.mark.parametrize(
    "change", [{"status": MemberStatus.DRAINING}, {"trusted": False}, {"may_vote": False}, {"relearn": True}]
)
def test_who_is_not_eligible_is_never_wished_for(change: dict[str, Any]) -> None:
    ledger = grow(LedgerState(), "zzz")
    ledger._facts.members[FIRST] = replace(ledger.members[FIRST], **change)
    assert set(wishes(ledger)) == {frozenset(ledger.members) - {FIRST}}


@pytest.mark.parametrize("members", [6, 10, 20])
def test_little_moves_when_a_node_comes(members: int) -> None:
    ledger = grow(LedgerState(), "z" * members)
    before = wishes(ledger)
    moved = sum(len(new - old) for old, new in zip(before, wishes(grow(ledger, "z")), strict=True))
    its_share = 5 * len(SLOTS) / (members + 1)
    assert moved <= 2 * its_share
