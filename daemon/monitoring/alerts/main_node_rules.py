"""The alert rules for a mesh of two nodes, which `status` shows too. No I/O."""

from __future__ import annotations

from collections.abc import Collection

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.main_node import Pair
from daemon.monitoring.alerts.findings import AT_ONCE, CRITICAL, NEWER_DATA, ONE_COPY, WARNING, Finding
from mesh.names import NodeId


def main_node_problems(state: LedgerState, pair: Pair | None, live: Collection[NodeId]) -> list[Finding]:
    """Report that the main node is alone, and each node that has stopped with data that the main node has lost."""
    found = []
    for member in state.active_members().values():
        if member.has_newer_data:
            name = member.name
            summary = f"the main node was rolled back, and {name} has stopped with acknowledged changes that it lacks"
            hint = (
                f"to continue from the data of {name}, stop the main node, start {name} and run `freecloud recover` "
                f"there; to give that data up, run `freecloud nodes replace {name}`"
            )
            found.append(Finding(NEWER_DATA, name, CRITICAL, summary, hint, AT_ONCE))
    if pair is not None and pair.is_alone and pair.main in live:
        main, second = state.members[pair.main].name, state.members[pair.second].name
        summary = f"writes have one copy, because {main} continues without {second}"
        if pair.second in live:
            hint = f"{second} is running, and gets a copy once it has caught up"
        else:
            hint = f"start {second}, which catches up by itself"
        found.append(Finding(ONE_COPY, "", WARNING, summary, hint, absent_node=second))
    return found
