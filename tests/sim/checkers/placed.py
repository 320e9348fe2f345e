"""Desired is actual: once the calm has come, what runs is what is wanted, and spread as it was asked for.

Looks at the ledger and at the machines themselves, at nothing that the scheduler concluded.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Assignment, MemberStatus, ReleaseState
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, Spread
from tests.sim.shims import Run


def difference(
    state: LedgerState, manifest: Manifest, runs: Iterable[Run], able: Collection[NodeId], core: Collection[str]
) -> str:
    """What an app lacks, or has too much; "" when all is as it was wanted.

    Args:
        state: What is agreed.
        manifest: Of the release that has to run.
        runs: All that live on any machine.
        able: The nodes that could take a replica all the time.
        core: The hosts that hear of what is agreed; the others may go on with what they ran.
    """
    app = state.apps.get(manifest.name)
    if app is None:
        return f"{manifest.name} is not there"
    wanted = 1 if manifest.exclusive else app.replicas
    assigned = [one for one in state.assignments.values() if one.app == app.name]
    if app.state is not ReleaseState.STABLE:
        return f"release {app.current} of {app.name} is {app.state.value}"
    if len(assigned) != wanted or any(one.release != app.current for one in assigned):
        return f"{app.name} has {len(assigned)} assignments, {wanted} of release {app.current} are wanted"
    living = {(run.plan.replica_id, run.plan.assignment_index): run for run in runs if run.plan.app == app.name}
    for one in assigned:
        run = living.pop((one.replica_id, one.index), None)
        if run is None or not run.serves:
            return f"{one.replica_id} does not serve"
    forgotten = [run for run in living.values() if run.host.name in core]
    if forgotten:
        return f"{app.name} runs {len(forgotten)} times more than it is assigned"
    return _crowded(state, manifest, assigned, able)


def _crowded(state: LedgerState, manifest: Manifest, assigned: list[Assignment], able: Collection[NodeId]) -> str:
    """Whether two share a zone (or a node) while another stands empty. Apps are not spread to part-time nodes."""
    able = [node for node in able if not state.members[node].is_part_time]
    if manifest.spread is Spread.ZONE:
        used = {state.members[one.node].zone for one in assigned}
        there = {state.members[node].zone for node in able}
    else:
        used, there = {one.node for one in assigned}, {*able}
    enough = min(len(assigned), len(there))
    return f"{manifest.name} is spread over {len(used)} of {len(there)} places" if len(used) < enough else ""


def able_nodes(state: LedgerState, manifest: Manifest, names: Collection[NodeId]) -> set[NodeId]:
    """Those of the nodes that this app may run on, as far as people have said."""
    return {
        node
        for node in names
        if (member := state.members.get(node)) is not None
        and member.status is MemberStatus.ACTIVE
        and set(manifest.constraints) <= set(member.labels)
    }
