"""The laws of the agreed state, on steps made wrong by hand; and the answers of a tale."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from consensus.layout.change import Holder, next_layout
from consensus.layout.table import Place
from consensus.ledger.ledger_entries import LEDGER, Done, Noop, Proposal, Refused, Result
from consensus.ledger.ledger_facts import LEDGER_LIMITS
from consensus.ledger.records import (
    App,
    Assignment,
    BootMark,
    Invite,
    KeyGeneration,
    KeyShare,
    MemberStatus,
    MeshRecord,
    ReleaseState,
    Session,
)
from mesh.names import MeshId, NodeId
from tests.sim.checkers.laws import TABLES, Picture, check_step
from tests.sim.checkers.violation import Violation
from tests.sim.history import Operation, Outcome
from tests.sim.identities import member, node_id
from tests.sim.tales.telling import invites, step
from tests.sim.workloads.tales import check_tale

MESH = MeshRecord(MeshId("m"), 2, 1, 0)
ONE = member("n1", may_vote=True, boot=BootMark(b"", 1, b""))
TWO = member("n2", may_vote=True, boot=BootMark(b"", 1, b""))
GONE = replace(TWO, status=MemberStatus.REMOVED)
INVITE = Invite("t", b"", 1, 100, ONE.node_id, True, (), used_by=(), voided=False)
KEY = KeyGeneration("data", 1, 0, (), retire=False)
APP = App("web", 1, 0, 1, ReleaseState.STABLE, "", 0, 2)
PLACED = Assignment("web-1", "web", 1, ONE.node_id, 9, 0, "")

Tables = Mapping[str, Mapping[Any, Any]]


def state(mesh: MeshRecord = MESH, **tables: Mapping[Any, Any]) -> Picture:
    filled: Tables = {"members": {ONE.node_id: ONE, TWO.node_id: TWO}, **tables}
    return Picture(mesh, {}, {name: filled.get(name, {}) for name in TABLES})


def check(before: Picture, after: Picture, result: Result | None = None, *, time_ms: int = 0) -> None:
    payload = LEDGER.encode(Proposal(ONE.node_id, b"", 0, time_ms, Noop()))
    check_step(before, after, payload, LEDGER.encode(result or Done("")), LEDGER_LIMITS)


def members(*known: Any) -> dict[NodeId, Any]:
    return {one.node_id: one for one in known}


def test_who_holds_a_partition_keeps_it_until_it_has_moved() -> None:
    old = next_layout(None, [Holder(ONE.node_id, 1, "")], 1)
    moving = next_layout(old, [Holder(ONE.node_id, 0, ""), Holder(TWO.node_id, 1, "")], 1)
    stolen = replace(moving, places=tuple(Place(place.incoming, (), 2) for place in moving.places))
    before, after, ended = ({"table": table} for table in (old, moving, moving.finished(moving.moving())))
    check(state(layout=before), state(layout=after))
    check(state(layout=after), state(layout=ended))
    with pytest.raises(Violation, match="without a move"):
        check(state(layout=before), state(layout={"table": stolen}))
    with pytest.raises(Violation, match="went back"):
        check(state(layout=after), state(layout=before))


def test_a_refusal_that_changes_something_is_a_violation() -> None:
    no = Refused("conflict", "conflict", "", "", "")
    check(state(), state(), no)
    with pytest.raises(Violation, match="changed"):
        check(state(), state(invites={"t": INVITE}), no)
    with pytest.raises(Violation, match="with 2 members"):
        check(state(), state(), Refused("limit.members", "refused", "", "", ""))


def test_an_answer_told_from_memory_changes_nothing_and_is_the_same() -> None:
    full = LEDGER.encode(Refused("limit.members", "refused", "", "", ""))
    retry = LEDGER.encode(Proposal(ONE.node_id, b"session", 3, 0, Noop()))
    before = replace(state(), sessions={b"session": Session(b"session", ONE.node_id, 3, full, 9)})
    check_step(before, before, retry, full, LEDGER_LIMITS)
    with pytest.raises(Violation, match="its answer"):
        check_step(before, before, retry, LEDGER.encode(Done("")), LEDGER_LIMITS)
    with pytest.raises(Violation, match="invites"):
        check_step(before, state(invites={"t": INVITE}), retry, full, LEDGER_LIMITS)


@pytest.mark.parametrize(
    ("before", "after", "claim"),
    [
        ({"members": members(ONE, GONE)}, {}, "came back"),
        ({}, {"members": members(ONE)}, "forgotten"),
        ({}, {"members": members(GONE, replace(ONE, trusted=False))}, "nobody is left"),
        ({}, {"members": members(ONE, replace(TWO, name="n1"))}, "one name"),
        ({"invites": {"t": INVITE}}, {"invites": {"t": replace(INVITE, used_by=("a", "b"))}}, "more than 1"),
        (
            {"invites": {"t": replace(INVITE, voided=True)}},
            {"invites": {"t": replace(INVITE, voided=True, used_by=("a",))}},
            "void",
        ),
        ({"invites": {"t": replace(INVITE, voided=True)}}, {"invites": {"t": INVITE}}, "good again"),
        ({"keys": {("data", 1): KEY}}, {"keys": {}}, "newest"),
        ({}, {"keys": {("data", 1): replace(KEY, shares=(KeyShare("data", 1, node_id("n9"), b""),))}}, "shared"),
        ({}, {"assignments": {"web-1": replace(PLACED, node=node_id("n9"))}}, "nothing may be put"),
        ({}, {"assignments": {"web-1": PLACED}}, "not there"),
        ({}, {"apps": {"web": APP}}, "no release"),
        ({"apps": {"web": APP}}, {"apps": {"web": replace(APP, next_replica=1)}}, "old one's name|no release"),
    ],
)
def test_a_step_that_breaks_a_law_is_a_violation(before: Tables, after: Tables, claim: str) -> None:
    with pytest.raises(Violation, match=claim):
        check(state(**before), state(**after))


def test_an_invite_spent_after_its_time_is_a_violation() -> None:
    before, after = state(invites={"t": INVITE}), state(invites={"t": replace(INVITE, used_by=("a",))})
    check(before, after, time_ms=99)
    with pytest.raises(Violation, match="void"):
        check(before, after, time_ms=100)


def test_a_mesh_that_goes_back_or_ahead_of_a_member_is_a_violation() -> None:
    check(state(), state(replace(MESH, feature_level=2)))
    with pytest.raises(Violation, match="went back"):
        check(state(), state(replace(MESH, epoch=1)))
    with pytest.raises(Violation, match="not everybody"):
        check(state(), state(replace(MESH, feature_level=4)))


def test_an_answer_that_its_tale_does_not_explain_is_a_violation() -> None:
    def told(outcome: Outcome, answer: str) -> Operation:
        return Operation(0, "c", "tale", "a tale", "0.0", 0.0, outcome=outcome, answer=answer)

    wanted = step(invites(), "conflict")
    check_tale([(told(Outcome.NOTHING, "unreachable"), wanted), (told(Outcome.REFUSED, "conflict"), wanted)])
    check_tale([(told(Outcome.UNKNOWN, ""), wanted), (told(Outcome.DONE, ""), wanted)])  # nobody knows what was before
    with pytest.raises(Violation, match="not 'conflict'"):
        check_tale([(told(Outcome.DONE, ""), wanted)])
