"""The planner's steps that add and remove members while the primary works."""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.features.replica_sets import CHAIN_MAX, Keep, Member, MemberChange, Step
from scheduler.replication.model import Standing
from scheduler.replication.observations import (
    PRIMARY_DOWN_S,
    REPLACE_SPARE_S,
    REPLACE_STANDBY_S,
    MemberReport,
    Observations,
    Symptom,
)

COPY_BESIDE_S = 10.0
"""The time that a former primary waits for a replica before its node gets a new copy beside the old files."""


def repair[R: MemberReport](seen: Observations[R]) -> MemberChange | None:
    """Remove a member that is of no use any more, or admit the joiner."""
    return _set_newer_aside(seen) or _replace_replica(seen) or _tend_joiner(seen)


def _set_newer_aside[R: MemberReport](seen: Observations[R]) -> MemberChange | None:
    """Remove a copy that may have commits which the primary has lost, and keep its files."""
    group, name = seen.group, seen.name(seen.group.primary)
    for each in group.copies[1:]:
        if seen.is_newer(each):
            reason = f"the primary on {name} has gone back in time"
        elif group.is_behind and each.index < seen.hosts[group.primary.node].memory_index and group.is_alone:
            reason = f"{name} has returned without its Raft log, perhaps from an older copy of its disk"
        else:
            continue
        return MemberChange(Step.REMOVE, each, reason, keep=Keep.ALWAYS)
    return None


def _replace_replica[R: MemberReport](seen: Observations[R]) -> MemberChange | None:
    """Remove a replica that is lost or damaged, or that stays away or full while another node could take its place."""
    group, timeout_s = seen.group, _replace_after_s(seen)
    has_two = group.in_sync and len(seen.streaming()) > 1
    for each in reversed(group.replicas):
        name = seen.name(each)
        if seen.is_lost(each):
            return MemberChange(Step.REMOVE, each, f"the replica on {name} was lost")
        if has_two and seen.is_worth_copying_again(each):
            return MemberChange(Step.REMOVE, each, f"the files of the replica on {name} are damaged")
        if has_two and seen.lasts(Symptom.FULL, each, timeout_s) and seen.candidate():
            return MemberChange(Step.REMOVE, each, f"the disk of {name} is full")
        if group.spare is not None and seen.lasts(Symptom.STALLED, each, timeout_s) and seen.candidate():
            return MemberChange(Step.REMOVE, each, f"the replica on {name} stayed down")
    return None


def _replace_after_s[R: MemberReport](seen: Observations[R]) -> float:
    return REPLACE_SPARE_S if seen.streaming() else REPLACE_STANDBY_S


def _tend_joiner[R: MemberReport](seen: Observations[R]) -> MemberChange | None:
    group = seen.group
    if (joiner := group.joiner) is None:
        return None
    name = seen.name(joiner)
    is_unwanted = seen.is_lost(joiner) or not seen.is_fit(joiner.node)
    is_unwanted |= seen.lasts(Symptom.FAILING, joiner, REPLACE_SPARE_S) and seen.candidate() is not None
    if group.is_rejoining:
        if why := f"the former primary on {name} cannot rejoin" if is_unwanted else _give_up_former(seen, joiner):
            return MemberChange(Step.REMOVE, joiner, why)
    elif group.is_behind:
        if why := f"the copy on {name} cannot catch up" if is_unwanted else _give_up_behind(seen, joiner):
            return MemberChange(Step.REMOVE, joiner, why)
        if seen.departure(joiner):
            return None
    elif (
        is_unwanted
        or seen.standing(joiner) is not Standing.STAYING
        or seen.lasts(Symptom.SILENT, joiner, PRIMARY_DOWN_S)
        or joiner.index < seen.hosts[group.primary.node].memory_index  # it may be ahead of a restored disk
    ):
        seen.failed_at[joiner.node] = seen.now
        return MemberChange(Step.REMOVE, joiner, f"the copy to {name} could not be completed")
    if seen.has_caught_up(joiner) and not seen.is_absent(joiner):
        return MemberChange(Step.ADMIT, joiner, f"the copy on {name} caught up")
    return None


def _give_up_former[R: MemberReport](seen: Observations[R], joiner: Member) -> str:
    """Say why the former primary, which is the joiner, should leave. Its files stay until the next barrier."""
    name = seen.name(joiner)
    if seen.standing(joiner) is Standing.LEAVING:
        return seen.departure(joiner)
    if seen.lasts(Symptom.DIVERGED, joiner, COPY_BESIDE_S):
        return f"the former primary on {name} cannot be rewound while no replica streams"
    if not seen.streaming() and seen.lasts(Symptom.SILENT, joiner, REPLACE_STANDBY_S) and seen.candidate():
        return f"the former primary on {name} stayed down"
    return ""


def _give_up_behind[R: MemberReport](seen: Observations[R], joiner: Member) -> str:
    """Say why a former replica should leave. It waits for its node while no other one can take its place."""
    if seen.standing(joiner) is Standing.LEAVING:
        return seen.departure(joiner)
    if seen.lasts(Symptom.SILENT, joiner, _replace_after_s(seen)) and seen.candidate():
        return f"the copy on {seen.name(joiner)} stayed down"
    return ""


def remove_leaving[R: MemberReport](seen: Observations[R]) -> MemberChange | None:
    """Remove a replica from a node that is drained or part-time. A new copy comes first, if one can."""
    group, primary = seen.group, seen.group.primary
    staying = [each for each in seen.streaming() if seen.standing(each) is not Standing.STOPPING]
    is_last = seen.standing(primary) is Standing.STAYING and not seen.has_other_hosts(primary)
    for each in reversed(group.replicas):
        is_covered = group.in_sync and any(other != each for other in staying)
        if seen.standing(each) is Standing.LEAVING and (is_last or is_covered):
            return MemberChange(Step.REMOVE, each, seen.departure(each))
    return None


def grow[R: MemberReport](seen: Observations[R], new_id: Callable[[], str]) -> MemberChange | None:
    has_room = seen.group.joiner is None and len(seen.group.chain) < CHAIN_MAX
    if has_room and (node := seen.candidate()):
        return MemberChange(Step.COPY, Member(new_id(), node), f"{seen.hosts[node].name} has no copy")
    return None
