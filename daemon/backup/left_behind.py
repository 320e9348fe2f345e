"""Lists what a mesh has and no backup holds, for the warnings of a restore in `daemon.backup.archiving.follow_ups`."""

from __future__ import annotations

from collections.abc import Iterable

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.domains.ownership import node_records
from daemon.apps.projects.members import current_manifests
from daemon.backup.target import listed
from daemon.web.sign_ins import is_browser
from gossip.record import NodeRecord
from mesh.names import NodeId


def left_behind(
    state: LedgerState, now_ms: int, records: Iterable[NodeRecord | None], *, has_objects: bool
) -> dict[str, str]:
    """Return the names or the number of each kind of thing, or "" if there is none. `records` are from gossip."""
    members, volumes = state.active_members(), state.volumes
    trusted = [each for each in members.values() if each.trusted]
    invites = [each for each in state.invites.values() if not each.voided and each.expires_ms > now_ms]

    def names(nodes: Iterable[NodeId]) -> str:
        return listed(members[node].name for node in nodes if node in members)

    set_aside = {f"{each.app}/{each.name}" for each in volumes.leftovers if each.is_kept}
    set_aside.update(each.app for each in volumes.retired if each.copy.is_kept)
    found = {
        "labels": listed(f"{each.name} {key}={value}" for each in trusted for key, value in each.labels),
        "zones": listed({each.zone for each in trusted if each.zone}),
        "part_time": listed(each.name for each in trusted if each.is_part_time),
        "wait_for_both": state.mesh is not None and state.mesh.waits_for_both,
        "expose_all": names(each.node_id for each in records if each is not None and each.expose == "all"),
        "standalone": names(state.standalone.nodes),
        "allowances": names(node for node, each in state.traffic.records.items() if each.allowance_bytes is not None),
        "acme_directories": listed({each.settings.directory for each in node_records(state)} - {""}),
        "invites": sum(len(each.used_by) < each.uses_max for each in invites),
        "sign_ins": sum(is_browser(key) or token.is_session for key, token in state.tokens.items()),
        "share_links": has_objects and state.mesh is not None and state.mesh.unlisted_links_ms > 0,
        "host_folders": ", ".join(
            sorted({f"{app.node}:{each.source}" for app in current_manifests(state).values() for each in app.folders})
        ),
        "set_aside": listed(set_aside),
    }
    return {kind: str(value or "") for kind, value in found.items()}
