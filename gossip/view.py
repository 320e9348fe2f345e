"""Immutable, timestamped snapshots of the member list, for code outside the gossip package."""

from __future__ import annotations

from math import inf

from gossip.members import STATE_OF, Member, Members, MemberState
from gossip.presence import Presence
from gossip.record import NodeRecord, RecordStore
from mesh.dataclass import dataclass
from mesh.names import NodeId


@dataclass(frozen=True, slots=True)
class MemberView:
    """A member as this node sees it; `since` and `record_heard_at` are times of this node's monotonic clock."""

    node_id: NodeId
    state: MemberState
    incarnation: int  # 0: no alive message received yet
    since: float  # when it entered this state
    record: NodeRecord | None
    record_heard_at: float  # when the record was last known to be current; -inf: never
    address: str  # host:port for datagrams, "" when none is known
    heard_at: float = -inf  # when its last packet arrived; -inf: never
    is_indirect: bool = False  # alive, but reachable only through other nodes


@dataclass(frozen=True, slots=True)
class SwimStatistics:
    members: int  # this node included
    awareness: int  # 0: healthy
    broadcasts: int  # updates queued for broadcast
    pauses: int  # times that this node was paused
    refused: int  # statements and records rejected as invalid
    deferred: int  # times that an update did not fit into a datagram
    pages_full: int  # push-pull messages that reached the size limit


def view_of(members: Members, records: RecordStore, presence: Presence, *, started: float) -> dict[NodeId, MemberView]:
    """Return a snapshot of all members, including this node, sorted by id."""
    body = presence.claim.body
    mine = records.get(members.me)
    me = MemberView(
        members.me,
        STATE_OF[body.status],
        body.incarnation,
        started,
        None if mine is None else mine.record,
        -inf if mine is None else mine.heard_at,
        body.address,
        heard_at=inf,
    )
    views = {members.me: me} | {each.node_id: _view(each, records) for each in members}
    return dict(sorted(views.items()))


def _view(member: Member, records: RecordStore) -> MemberView:
    stored = records.get(member.node_id)
    heard_at = -inf if stored is None else stored.heard_at
    if stored is not None and member.advertised_version == records.version(member.node_id):
        heard_at = max(heard_at, member.heard_at)  # its latest packet confirms this record version
    return MemberView(
        member.node_id,
        member.state,
        member.incarnation,
        member.since,
        None if stored is None else stored.record,
        heard_at,
        member.address,
        member.heard_at,
        member.is_indirect,
    )
