"""Decides which replicas this node starts and stops, by comparing its assignments with what is running. No I/O.

The local cluster state can be stale, after a restart or without a quorum. A replica whose assignment is newer than that
state is left running.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping
from typing import TYPE_CHECKING

from consensus.ledger.features.runs import RunRecord
from consensus.ledger.records import Assignment, LogReset
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.planning.model import is_of_another_memory

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState


@dataclass(frozen=True, slots=True)
class Running:
    """A replica that has processes or files on this node."""

    replica_id: str
    assignment_index: int
    retiring: bool  # its end was begun already


@dataclass(frozen=True, slots=True)
class LocalPlan:
    start: tuple[Assignment, ...]
    stop: tuple[str, ...]  # replica ids


def assigned_to(
    node_id: NodeId,
    assignments: Iterable[Assignment],
    outs: Container[NodeId],
    memories: Mapping[NodeId, LogReset],
    is_exclusive: Callable[[Assignment], bool],
) -> dict[str, Assignment]:
    """What this node shall run, by replica.

    The leader has given up a node that is out, and counts 15 s from that mark, whatever happens there: so a node that
    reads this of itself runs nothing exclusive. Nor does it run what was assigned to an earlier memory of it.
    """
    mine = [assignment for assignment in assignments if assignment.node == node_id]
    return {
        one.replica_id: one
        for one in mine
        if not (node_id in outs or is_of_another_memory(one, memories)) or not is_exclusive(one)
    }


def belongs(assigned: Mapping[str, Assignment], replica_id: str, assignment_index: int) -> bool:
    """Whether this very assignment is still in force.

    Asked before an exclusive replica starts, when the leader has answered and this copy is as new as that answer: what
    the start was decided on may be the ledger of yesterday.
    """
    known = assigned.get(replica_id)
    return known is not None and known.index == assignment_index


def decide(assignments: Mapping[str, Assignment], running: Mapping[str, Running], applied: int) -> LocalPlan:
    """What to do now; called again whenever the ledger or what runs here changed.

    Args:
        assignments: This node's, by replica id, as of ledger index `applied`.
        running: What is here, by replica id. At most one life of a replica at a time: one that is to be
            replaced is stopped first and started when it is gone.
        applied: The ledger index that `assignments` reflects.
    """
    start = [wanted for replica_id, wanted in sorted(assignments.items()) if replica_id not in running]
    stop = [
        replica_id
        for replica_id, here in sorted(running.items())
        if not here.retiring
        and here.assignment_index <= applied
        and (replica_id not in assignments or assignments[replica_id].index != here.assignment_index)
    ]
    return LocalPlan(tuple(start), tuple(stop))


def runs_on(node_id: NodeId, state: LedgerState) -> list[RunRecord]:
    """Return the unfinished one-off runs that are placed on this node."""
    return [run for known in state.runs.apps.values() for run in known.runs if run.is_active and run.node == node_id]


def stop_reason(state: LedgerState, run: RunRecord) -> str:
    """Return why a one-off run on this node must stop, or "". A ledger older than the run does not stop it."""
    if state.applied < run.index:
        return ""
    latest = state.runs.find(run.app, run.number)
    if latest is None or latest.index != run.index or not latest.is_active:
        return "was cancelled by the leader"
    if latest.orphaned:
        return "was stopped, because the app was removed"
    return "was stopped with the app" if state.runs.precedes_stop(latest) else ""


def may_renew(state: LedgerState, run: RunRecord) -> bool:
    """Return whether an up-to-date ledger allows extending the lease of a one-off run.

    The leader counts the time until a run is lost from when its node is marked out, so such a node renews nothing.
    """
    return run.node not in state.outs and not stop_reason(state, run)
