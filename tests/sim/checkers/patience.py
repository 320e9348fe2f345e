"""Nothing is moved by "down" alone before the grace period ends: an app's replica waits 3 s."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.leader_duties import OUT_AFTER_S
from consensus.ledger.ledger_entries import Entry, Unassign
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Assignment, MemberStatus
from gossip.members import MemberState
from gossip.view import MemberView
from mesh.names import NodeId
from tests.sim.checkers.violation import Violation


def check_patience(now: float, state: LedgerState, observations: Mapping[NodeId, MemberView], entry: Entry) -> None:
    """Look at what a leader is about to propose.

    Args:
        now: By its clock, as `observations`.
        state: Its ledger.
    """
    if not isinstance(entry, Unassign):
        return
    assignment = state.assignments.get(entry.replica_id)
    if assignment is None or _is_wished(state, assignment):
        return
    seen = observations.get(assignment.node)
    if seen is not None and seen.state is MemberState.DOWN and now - seen.since < OUT_AFTER_S:
        raise Violation("patience", f"{entry.replica_id} is moved {now - seen.since:.1f} s after its node went down")


def _is_wished(state: LedgerState, assignment: Assignment) -> bool:
    """Whether somebody's wish takes this replica away, and not the state of its node."""
    app, member = state.apps.get(assignment.app), state.members.get(assignment.node)
    if app is None or member is None or member.status is not MemberStatus.ACTIVE or assignment.release != app.current:
        return True
    return sum(other.app == app.name for other in state.assignments.values()) > app.replicas
