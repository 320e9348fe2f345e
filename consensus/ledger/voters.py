"""Chooses the voters of the cluster-state group, and the next membership change towards them.

There are 1, 2, 3 or 5 voters, chosen from the always-on trusted members. No zone holds a majority if that can be
avoided. A voter that is down for ten seconds is replaced, but only if another node can take over, because merely
dropping it would not make a quorum easier to reach. A leader that is drained or becomes part-time first removes the
other unwanted voters and then transfers leadership, so that its successor is a node that stays, and removes it.

A voter that is stopped with `freecloud down` keeps its vote if fewer than three voters would remain. Otherwise a mesh
that is shut down node by node would end with one voter, and could not restart without that machine. Of two
voters with a main node, one that marks itself as leaving does give up its vote; see `consensus.ledger.main_node`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from consensus.ledger.records import UNTIL_OUT, UNTIL_RESTARTED, Member, MemberStatus
from mesh.dataclass import dataclass
from mesh.names import NodeId

VOTER_REPLACED_AFTER_S = 10.0

VOTERS_KEPT = 3
"""Stopping nodes never brings a Raft group below this many voters, the fewest that tolerate the loss of one."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A potential voter, with its liveness and replication progress as the leader sees them."""

    member: Member
    alive: bool
    down_for_s: float  # 0 while it is not down
    caught_up: bool  # as a learner or voter: its log is close behind


@dataclass(frozen=True, slots=True)
class VoterStep:
    """The next Raft membership to propose: its voters and learners, and the reason for the change."""

    voters: frozenset[NodeId]
    learners: frozenset[NodeId]
    reason: str
    main: NodeId | None = None


def voter_count(eligible: int) -> int:
    """Return how many voters a mesh with this many eligible members should have."""
    if eligible >= 5:
        return 5
    return 3 if eligible >= 3 else eligible


def next_step(
    me: NodeId, candidates: Mapping[NodeId, Candidate], voters: frozenset[NodeId], learners: frozenset[NodeId]
) -> VoterStep | None:
    """Return the next membership change, or None if none is needed or possible now.

    A new node becomes a learner first, and a voter once it has caught up. No change leaves the voters without a live
    majority.
    """
    wanted = _wanted(me, candidates, voters)
    gone = [voter for voter in voters if _must_leave(candidates.get(voter))]
    stale = learners - wanted
    missing = sorted(wanted - voters)
    ready = [node for node in missing if node in learners and candidates[node].caught_up]
    if missing and not ready:
        fresh = frozenset(missing) - learners
        if fresh:
            return VoterStep(
                voters, (learners | fresh) - stale, _describe(candidates, {"catching up to become a voter": fresh})
            )
    new_voters = (wanted & voters) | frozenset(ready)
    if len(new_voters) < len(voters) and not gone and len(wanted) >= len(voters):
        return None  # the newcomers have not caught up yet; the old ones stay until then
    if me not in new_voters and (new_voters - voters or (_is_retiring(candidates.get(me)) and new_voters)):
        new_voters |= {me}  # the leader cannot remove itself, but must still add others: it may be the only voter
    if me not in new_voters:
        return None
    if not _has_live_majority(new_voters, candidates):
        # The unwanted voters stay for now. A node that lost its log must still leave before it can return.
        new_voters = voters.difference(gone) | {me}
    if not _has_live_majority(new_voters, candidates) or (new_voters == voters and not stale):
        return None
    changes = {
        "added as voter": new_voters - voters,
        "removed as voter": voters - new_voters,
        "promotion to voter cancelled": stale,
    }
    return VoterStep(new_voters, (learners - new_voters) - stale, _describe(candidates, changes))


def should_hand_over(me: NodeId, candidates: Mapping[NodeId, Candidate], voters: frozenset[NodeId]) -> bool:
    """Return whether this leader must give up its vote, and the other voters can take over."""
    if not _is_retiring(candidates.get(me)):
        return False
    others = voters - {me}
    is_clean = all(node in candidates and candidates[node].member.is_always_on for node in others)
    if not candidates[me].member.is_part_time:  # another drained node, if it runs, would hand the leadership back
        is_clean = is_clean and all(is_eligible(candidates[node].member) for node in others if candidates[node].alive)
    return is_clean and _has_live_majority(others, candidates)


def _is_retiring(one: Candidate | None) -> bool:
    return one is not None and (is_retiring(one.member) or one.member.is_leaving)


def is_retiring(member: Member) -> bool:
    """Return whether a member is part-time, or was drained with `freecloud nodes drain`."""
    return member.is_part_time or (member.status is MemberStatus.DRAINING and not is_stopping(member))


def _wanted(me: NodeId, candidates: Mapping[NodeId, Candidate], voters: frozenset[NodeId]) -> frozenset[NodeId]:
    """Return the desired voters, with as few changes from the current ones as possible."""
    eligible = {node: one for node, one in candidates.items() if is_eligible(one.member)}
    count = voter_count(len(eligible))
    kept = [node for node in voters if node in eligible]
    spare = [node for node in eligible if node not in voters and eligible[node].alive]
    dead = sorted(node for node in kept if eligible[node].down_for_s >= VOTER_REPLACED_AFTER_S)
    room = max(0, count - len(kept))
    for node in dead[: max(0, len(spare) - room)]:
        kept.remove(node)
    chosen = _spread(me, kept, spare, eligible, count)
    chosen = _without_zone_majority(me, chosen, spare, eligible)
    stopped = [node for node in voters if node in candidates and may_keep_vote(candidates[node].member)]
    stopped.sort(key=lambda node: (node != me, not candidates[node].alive, node))
    return frozenset(chosen + stopped[: max(0, VOTERS_KEPT - len(chosen))])


def _spread(
    me: NodeId, kept: list[NodeId], spare: list[NodeId], eligible: Mapping[NodeId, Candidate], count: int
) -> list[NodeId]:
    """Return `count` voters: those in `kept`, then spare nodes from the zones with the fewest voters."""
    chosen = sorted(kept, key=lambda node: (node != me, not eligible[node].alive, node))[:count]
    left = sorted(node for node in spare if node not in chosen)
    while len(chosen) < count and left:
        zones = Counter(eligible[node].member.zone for node in chosen)
        best = min(left, key=lambda node: (zones[eligible[node].member.zone], node))
        chosen.append(best)
        left.remove(best)
    return chosen


def _without_zone_majority(
    me: NodeId, chosen: list[NodeId], spare: list[NodeId], eligible: Mapping[NodeId, Candidate]
) -> list[NodeId]:
    """Swap one voter out of a zone that holds a majority, for a spare node in the zone with the fewest voters.

    The swap must leave that zone smaller than the crowded one was. Otherwise it would only move the majority, and the
    next step would move it back.
    """
    zones = Counter(zone for node in chosen if (zone := eligible[node].member.zone))
    crowded = next((zone for zone, number in zones.items() if number > len(chosen) // 2), None)
    if crowded is None or len(chosen) < 3:
        return chosen
    voters_beside = {node: zones[eligible[node].member.zone] for node in spare if node not in chosen}
    others = [node for node, number in voters_beside.items() if number + 1 < zones[crowded]]
    if not others:
        return chosen
    in_zone = [node for node in chosen if eligible[node].member.zone == crowded and node != me]
    leaving = max(in_zone, key=lambda node: (not eligible[node].alive, node))
    return [node for node in chosen if node != leaving] + [min(others, key=lambda node: (voters_beside[node], node))]


def is_eligible(member: Member) -> bool:
    """Return whether a member may be made a voter of any Raft group."""
    return (
        member.status is MemberStatus.ACTIVE
        and member.trusted
        and member.may_vote
        and member.seen_alive
        and not member.relearn
        and not member.is_leaving
    )


def is_stopping(member: Member) -> bool:
    """Check whether `freecloud down` or a shutdown of its machine drained this member. It may still be running."""
    return member.status is MemberStatus.DRAINING and member.away_until_ms in (UNTIL_RESTARTED, UNTIL_OUT)


def may_keep_vote(member: Member) -> bool:
    """Return whether a member that is shutting down may stay a Raft voter if too few voters would remain."""
    return is_stopping(member) and member.is_always_on and not member.relearn and not member.is_leaving


def _must_leave(one: Candidate | None) -> bool:
    """Return whether a voter must go even without a replacement: it was removed, is untrusted or lost its log.

    A voter that is down, draining or no longer allowed to vote waits for a replacement, because with one voter fewer
    the next lost disk could destroy the quorum.
    """
    return one is None or not one.member.trusted or one.member.relearn


def _has_live_majority(voters: frozenset[NodeId], candidates: Mapping[NodeId, Candidate]) -> bool:
    alive = sum(candidates[node].alive for node in voters if node in candidates)
    return alive >= len(voters) // 2 + 1


def _describe(candidates: Mapping[NodeId, Candidate], changes: Mapping[str, frozenset[NodeId]]) -> str:
    """Describe a membership change for users, such as "added as voter: b, c; removed as voter: a"."""
    return "; ".join(f"{what}: {_names(candidates, nodes)}" for what, nodes in changes.items() if nodes)


def _names(candidates: Mapping[NodeId, Candidate], nodes: frozenset[NodeId]) -> str:
    """Return the nodes' names, separated by commas. A removed member is shown by its id."""
    return ", ".join(sorted(candidates[node].member.name if node in candidates else node for node in nodes))
