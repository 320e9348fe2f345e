"""Says what an installed program would lose with a node. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.features.volume_records import Replication
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.main_node import uses_main_node
from daemon.backup.schedule.messages import RECORD as BACKUP_SCHEDULE
from scheduler.manifest.manifest import Manifest, show_duration

QUORUM_NODES = 3
"""With fewer always-on nodes, the loss of one can stop the mesh."""


def node_loss(state: LedgerState, members: Mapping[str, Manifest], unable: Mapping[str, str]) -> list[str]:
    """Return one sentence for each kind of data, by the mesh as it is now.

    Args:
        unable: For an app with replicated volumes, why none of its standbys could run it.
    """
    nodes = [each for each in state.active_members().values() if each.trusted and each.is_always_on]
    backup = (
        "the last scheduled backup" if BACKUP_SCHEDULE in state.secrets else "a backup; `freecloud backup` makes one"
    )
    shared = [
        f"{each.name} runs only on {each.node}, and no snapshot or backup of the mesh holds {folder.source}"
        for each in members.values()
        for folder in each.folders
    ]
    if len(nodes) <= 1:
        return [f"the mesh has one always-on node, so if its disk is lost, you need {backup}", *shared]
    lines = shared + [_volume_loss(state, each, unable.get(each.name, "")) for each in members.values() if each.volumes]
    if any(state.postgres.database_of(app) for app in members):
        lines.append(_database_loss(state, len(nodes)))
    lines = lines or ["it has no volume, so another node starts it again and no data is lost"]
    if len(nodes) < QUORUM_NODES:
        lost = "the main node" if uses_main_node(state) else "either"
        lines.append(f"with two always-on nodes, the loss of {lost} stops the mesh until `freecloud recover`")
    return lines


def _volume_loss(state: LedgerState, manifest: Manifest, why_unable: str) -> str:
    app, record = manifest.name, state.volumes.apps.get(manifest.name)
    member = None if record is None else state.members.get(record.node)
    is_tied = bool(manifest.node or manifest.folders)
    if record is not None and record.is_fully_replicated and record.replication is not None and not is_tied:
        if why_unable:
            return f"{app} has a copy of its synced writes on another node, but cannot fail over: {why_unable}"
        return _replicated_loss(state, record.app, record.replication)
    intervals = [each.snapshot_s for each in manifest.volumes]
    longest = max(intervals)
    period = f"{longest / 60:g} minutes" if longest >= 120 else show_duration(longest)
    loss = f"up to {period} of writes" if all(intervals) else "all writes since the last snapshot"
    if manifest.failover_s:
        cure = f"another node takes over after {show_duration(manifest.failover_s)}"
    elif manifest.node:
        cure = f"{app} is down until you unset `folders` and `node`, and run `freecloud volumes recover {app}`"
    else:
        cure = f"{app} is down until you run `freecloud volumes recover {app}`"
    place = "one node" if member is None else member.name
    return f"the files of {app} are on {place}; if that node is lost, {cure}, and {loss} are lost"


def _replicated_loss(state: LedgerState, app: str, group: Replication) -> str:
    when = "" if group.in_sync and group.replicas else "once a standby has its copy, "
    after = "continues on a standby by itself"
    if sum(each.is_always_on for each in state.active_members().values()) < QUORUM_NODES:
        after = "continues on the other node once the mesh does"
    return f"{when}{app} loses no synced write with a node, and {after}"


def _database_loss(state: LedgerState, nodes: int) -> str:
    server = state.postgres.server
    after = "moves to another node by itself" if nodes >= QUORUM_NODES else "takes no writes until the node returns"
    if nodes < QUORUM_NODES and uses_main_node(state):
        after = "continues on the main node"
    when = "" if server is not None and server.standby is not None else "once its standby has been copied, "
    return f"{when}the PostgreSQL database loses no commit with a node, and {after}"
