"""The safe changes of a replica set's members; docs/design/replica-sets.md explains the rules.

While `in_sync` is set, every acknowledged commit is on the primary and on at least one of `ReplicaSet.synchronous`. A
replica is promoted only then, and every change of these members clears the flag until the primary has passed a barrier.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from consensus.ledger.features.postgres_records import Server
from consensus.ledger.features.replica_sets import CHAIN_MAX, Keep, Member, MemberChange, ReplicaSet, Retired, Step
from consensus.ledger.features.volume_records import Replication

REASON_CHARACTERS_MAX = 300
BEFORE_RECOVERY = "the mesh was recovered from a log that may lack a promotion of this copy"


def after_step[S: (Server, Replication)](group: S, change: MemberChange, index: int) -> S | None:
    """Return the members after a step that has this index in the log, or None if the step is not safe now."""
    after = _change_primary(group, change) if group.is_held else _change_members(group, change, index)
    if after is None:
        return None
    # A former primary may be the last good copy, so it is deleted only after a barrier.
    drops_former = group.is_rejoining and after.joiner is None
    if after.joiner is None:
        after = replace(after, is_rejoining=False, is_behind=False)
    if drops_former or _roles(after) != _roles(group):
        return in_new_epoch(after)
    if change.step in (Step.CUT_OFF, Step.RESUME):
        return replace(after, epoch=group.epoch + 1)
    return after


def in_new_epoch[S: (Server, Replication)](group: S) -> S:
    """Begin an epoch in which nothing is promoted until the primary has passed a barrier."""
    return replace(group, epoch=group.epoch + 1, in_sync=False)


def _roles(group: ReplicaSet) -> tuple[object, ...]:
    return group.primary, group.synchronous, group.is_alone


def _without(members: Iterable[Member], member: Member) -> tuple[Member, ...]:
    return tuple(each for each in members if each != member)


def _change_members[S: (Server, Replication)](group: S, change: MemberChange, index: int) -> S | None:
    member, chain = change.member, group.chain
    others = _without(chain, member)
    match change.step:
        case Step.HAND_OVER if group.in_sync and member in group.replicas:
            return replace(group, successor=member.id)
        case Step.CUT_OFF if group.in_sync and group.replicas:
            return replace(group, is_cut_off=True)
        case Step.REMOVE if member == group.joiner:
            return replace(group, joiner=None)
        case Step.REMOVE if member in group.replicas:
            return replace(group, chain=others)
        case Step.COPY if len(chain) < CHAIN_MAX and not (group.joiner or group.member_on(member.node)):
            return replace(group, joiner=replace(member, index=index))
        case Step.ADMIT if member == group.joiner:
            # A single copy is the right one even if its node has lost its Raft log; see `may_be_outdated`.
            primary = replace(chain[0], index=index) if group.is_alone else chain[0]
            return replace(group, chain=(primary, *group.replicas, member), joiner=None, is_alone=False)
        case Step.RUN_ALONE if chain == (member,):
            return replace(group, is_alone=True)
        case Step.DETACH if member in group.replicas and group.joiner is None:
            return replace(group, chain=others, joiner=member, is_alone=len(others) == 1, is_behind=True)
    return None


def _change_primary[S: (Server, Replication)](group: S, change: MemberChange) -> S | None:
    """Take a hand-over or a failover further. The members stay the same until it has ended."""
    released = replace(group, successor="", is_cut_off=False)
    match change.step:
        case Step.CUT_OFF if not group.is_cut_off:
            return replace(group, is_cut_off=True)
        case Step.RESUME:
            return released
        case Step.PROMOTE if group.is_cut_off and change.member in group.replicas:
            return _promote(released, change)
    return None


def _promote[S: (Server, Replication)](group: S, change: MemberChange) -> S | None:
    chain: tuple[Member, ...] = (change.member, *_without(group.replicas, change.member))
    if _has_all_of(change, [group.primary]):
        return replace(group, chain=(*chain, group.primary))
    if not _has_all_of(change, group.replicas):
        return None
    # The old primary and a joiner may have a tail that the new primary lacks. A store drops that tail from its ring,
    # whereas a rewind of PostgreSQL's files needs two other members.
    can_rejoin = len(chain) > 1 or (isinstance(group, Replication) and change.keep is not Keep.ALWAYS)
    return replace(group, chain=chain, joiner=group.primary if can_rejoin else None, is_rejoining=True, is_behind=False)


def _has_all_of(promotion: MemberChange, others: Iterable[Member]) -> bool:
    """Check that a promotion lists the end of each of these members' logs, and that none is beyond its member's."""
    ends = {member_id: (history, position) for member_id, history, position in promotion.ends}
    own = ends.get(promotion.member.id)
    return own is not None and all(each.id in ends and own >= ends[each.id] for each in others)


def as_revision[S: (Server, Replication)](before: S, after: S, reason: str, now_ms: int) -> S:
    """Number the result of a step, and record when and why it has raised the epoch or begun a hand-over."""
    if (after.epoch, after.successor) != (before.epoch, before.successor):
        after = replace(after, changed_ms=now_ms, reason=reason[:REASON_CHARACTERS_MAX])
    return replace(after, revision=before.revision + 1)


def retired_by_step(
    before: ReplicaSet, after: ReplicaSet, change: MemberChange, now_ms: int, *, has_data: bool = True
) -> Iterator[Retired]:
    """Yield the members that leave in a step, with the condition for keeping their files."""
    remaining = {each.id for each in after.members}
    for gone in (each for each in before.members if each.id not in remaining):
        if gone not in before.copies:
            yield Retired(gone.id, gone.node, Keep.NO, now_ms)
        elif change.keep is Keep.ALWAYS:
            yield Retired(gone.id, gone.node, Keep.ALWAYS, now_ms, reason=change.reason[:REASON_CHARACTERS_MAX])
        elif change.keep is Keep.UNTIL_IN_SYNC:
            yield Retired(gone.id, gone.node, Keep.UNTIL_IN_SYNC, now_ms, awaits_replica=True)
        else:
            yield Retired(gone.id, gone.node, Keep.UNTIL_IN_SYNC if has_data and not after.in_sync else Keep.NO, now_ms)


def keep_unchecked(retired: Iterable[Retired], members: Iterable[Member], recovered_index: int) -> list[Retired]:
    """Keep the files of members from before the last recovery of the mesh. Any of them may have been the primary."""
    older = {each.id for each in members if each.index < recovered_index}
    return [
        replace(each, keep=Keep.ALWAYS, reason=each.reason or BEFORE_RECOVERY) if each.id in older else each
        for each in retired
    ]


def why_not_confirmed(group: ReplicaSet, primary: tuple[str, str], epoch: int) -> str:
    """Say why the member with this id and node cannot confirm a barrier in an epoch. Return "" if it can."""
    if (group.primary.id, group.primary.node) != primary or group.epoch != epoch:
        return "its epoch changed meanwhile"
    return "it has no standby" if group.standby is None and not group.is_alone else ""


def after_barrier(retired: Iterable[Retired], confirmed: ReplicaSet) -> Iterator[Retired]:
    """Release the copies that were kept until the primary had confirmed its replicas."""
    for each in retired:
        is_replaced = each.keep is Keep.UNTIL_IN_SYNC and not (each.awaits_replica and confirmed.is_alone)
        yield replace(each, keep=Keep.NO) if is_replaced else each


def after_discard(retired: Iterable[Retired], ids: Collection[str]) -> Iterator[Retired]:
    return (replace(each, keep=Keep.NO) if each.id in ids and each.is_kept else each for each in retired)


def is_recoverable(member: Member, members: Iterable[Member], retired: Iterable[Retired]) -> bool:
    """Check that a copy is one of these members, or a retired one that its node must not have deleted."""
    kept = {(each.id, each.node) for each in retired if each.keep is not Keep.NO}
    return (member.id, member.node) in kept | {(each.id, each.node) for each in members}


def after_recovery[S: (Server, Replication)](group: S, member: Member, now_ms: int) -> S:
    """Make one copy the only member, although it may lack acknowledged commits."""
    return replace(
        in_new_epoch(group),
        chain=(member,),
        joiner=None,
        revision=group.revision + 1,
        is_alone=True,
        changed_ms=now_ms,
        reason="a user forced a recovery",
        successor="",
        is_cut_off=False,
        is_rejoining=False,
        is_behind=False,
    )


def retired_after_recovery(retired: Iterable[Retired], group: ReplicaSet, chosen: str, now_ms: int) -> list[Retired]:
    """Return all retired copies after a recovery from the one with this id. Each complete one is kept for good."""
    after = [replace(each, keep=Keep.ALWAYS) if each.keep is Keep.UNTIL_IN_SYNC else each for each in retired]
    for each in group.members:
        keep = Keep.ALWAYS if each in group.copies else Keep.NO
        after.append(Retired(each.id, each.node, keep, now_ms))
    return [each for each in after if each.id != chosen]
