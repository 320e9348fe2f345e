"""Looks up members, and combines the cluster state, gossip and links into the state of each one."""

from __future__ import annotations

from math import inf

import trio

from consensus.ledger.records import Member, MemberStatus
from daemon.base.advice import DATA_DISK_FULL, DISK_FULL
from daemon.cluster.core import NodeCore
from daemon.documents.nodes import NodeState
from gossip.members import MemberState
from gossip.record import NodeRecord
from gossip.view import MemberView
from mesh.dataclass import dataclass
from mesh.errors import MissingError
from mesh.names import NodeId


@dataclass(frozen=True, slots=True)
class Observed:
    """A member's liveness and latest gossip record, as seen from this node."""

    state: NodeState
    record: NodeRecord | None
    age_s: float | None  # seconds since the record was last known to be current
    heard_s: float | None  # seconds since this node last received anything from the member
    direct: bool  # False if the member is reachable only through other nodes


def observed(core: NodeCore, node_id: NodeId) -> Observed:
    """Return a member's liveness and latest gossip record. The local node always counts as alive and up to date."""
    view: MemberView | None = core.views.view().get(node_id)
    if node_id == core.identity.node_id:
        return Observed("alive", view.record if view else None, 0.0, 0.0, True)
    member = core.ledger.state.members.get(node_id)
    is_untrusted = member is not None and not member.trusted
    if view is None or (is_untrusted and view.record is None):  # an untrusted node that has not reported
        silent_s = core.peers.since_last_frame_s(node_id)
        heard_s = None if silent_s == inf else round(silent_s, 3)
        return Observed(core.untrusted_state(node_id), None, None, heard_s, True)
    now = trio.current_time()
    # A sleeping node's record may come from the cluster state, and then has no receive time.
    is_dated = view.record is not None and view.record_heard_at != -inf
    age_s = round(max(0.0, now - view.record_heard_at), 3) if is_dated else None
    heard_s = min(max(0.0, now - view.heard_at), core.peers.since_last_frame_s(node_id))
    known_s = None if heard_s == inf else round(heard_s, 3)
    if is_untrusted and view.state is MemberState.ALIVE:  # it would have sent a change at once
        age_s = known_s
    return Observed(view.state.value, view.record, age_s, known_s, not view.is_indirect)


def has_full_data_disk(seen: Observed) -> bool:
    """Return whether a running member reports that its data disk is full."""
    return seen.state == "alive" and seen.record is not None and DATA_DISK_FULL in seen.record.conditions


def has_full_disk(seen: Observed) -> bool:
    """Return whether a running member reports that its disk is full."""
    return seen.state == "alive" and seen.record is not None and DISK_FULL in seen.record.conditions


def stale_routes_problem(core: NodeCore) -> str:
    """Return why visitors should use another node, or "" if this one has current routes or no other would do better."""
    ledger, me = core.ledger, core.identity.node_id
    if not ledger.is_stalled:
        return ""
    members = ledger.state.active_members()
    others = [observed(core, node_id) for node_id, member in members.items() if member.trusted and node_id != me]
    is_any_able = any(seen.state == "alive" and not has_full_disk(seen) for seen in others)
    if ledger.leader in (None, me) and not is_any_able:
        return ""
    return "its disk is full" if ledger.state.is_complete else "it is fetching data from another node"


def home_of(core: NodeCore, member: Member) -> str:
    """Return the state directory that a member has reported, or "". An untrusted node's report has none."""
    record = observed(core, member.node_id).record
    return record.home if record else ""


def state_of(core: NodeCore, member: Member) -> NodeState:
    """Return a member's state for display: its gossip state, unless it is removed, or alive and draining."""
    if member.status is MemberStatus.REMOVED:
        return "removed"
    seen = observed(core, member.node_id).state
    return "draining" if member.status is MemberStatus.DRAINING and seen == "alive" else seen


def find_member(core: NodeCore, name: str) -> Member:
    """Return the member with this name, id, or unique id prefix of at least four characters.

    Raises:
        MissingError: No member matches, or several do.
    """
    members = core.ledger.state.members
    exact = [member for member in members.values() if name in (member.name, member.node_id)]
    found = exact or [member for member in members.values() if len(name) >= 4 and member.node_id.startswith(name)]
    alive = [member for member in found if member.status is not MemberStatus.REMOVED] or found
    if len(alive) != 1:
        raise MissingError(f"node {name!r} not found", hint="see `freecloud nodes list`")
    return alive[0]


def live_members(core: NodeCore) -> set[NodeId]:
    """Return the active members that this node sees as alive or suspect."""
    members = core.ledger.state.active_members()
    return {node_id for node_id in members if observed(core, node_id).state in ("alive", "suspect")}
