"""The planner's steps that replace a primary.

A failover is CUT_OFF and then PROMOTE. A planned change begins with HAND_OVER. RESUME gives either up.

The timeouts affect only availability. `consensus.ledger.features.replica_rules` rejects every step that could lose an
acknowledged commit.
"""

from __future__ import annotations

from consensus.ledger.features.replica_sets import Keep, Member, MemberChange, Step
from scheduler.replication.model import UNKNOWN_END, Standing, State
from scheduler.replication.observations import (
    DISK_FULL_S,
    PRIMARY_DOWN_S,
    REPLACE_SPARE_S,
    MemberReport,
    Observations,
    Symptom,
)

PRIMARY_SILENT_S = 3.5
"""The timeout for a primary whose node does not answer. An isolated node stops its primary sooner."""

ABSENT_SILENT_S = 1.0
"""The same after the main node of two has gone on without that node, which took seconds of silence already."""

CUT_OFF_S = 3.0
"""The time for the replicas to report, after which a primary that can go on does so."""

AGAIN_S = 30.0
"""The pause before the same kind of change is tried again after a RESUME, unless the primary is silent or lost."""

DOUBLINGS_MAX = 6
"""That pause doubles with each failover in a row that is given up, because each interrupts the primary's recovery."""


def fail_over[R: MemberReport](seen: Observations[R]) -> MemberChange | None:
    """Cut the replicas off from a primary that has failed, if each of them can be asked."""
    group, primary = seen.group, seen.group.primary
    can_answer = (seen.is_up(each) and seen.current_report(each).member for each in group.replicas)
    if not (group.in_sync and all(can_answer) and seen.may_fail_over() and any(map(seen.may_promote, group.replicas))):
        return None
    report = seen.own_report(primary)
    if seen.is_lost(primary):
        what = "has gone back in time" if seen.has_newer_standby() else "was lost"
    elif _is_absent(seen, primary):
        what = "stopped responding"
    elif seen.promotion_costs_copy():
        what = "stayed down" if _is_worth_a_copy(seen) else ""
    elif seen.lasts(Symptom.SILENT, primary, PRIMARY_SILENT_S):
        what = "stopped responding"
    elif is_pausing(seen, Step.CUT_OFF) or seen.is_settling():
        what = ""
    elif report is not None and report.has_failed:
        what = "failed"
    else:
        what = "stopped responding" if seen.lasts(Symptom.DOWN, primary, PRIMARY_DOWN_S) else ""
    return MemberChange(Step.CUT_OFF, primary, f"the primary on {seen.name(primary)} {what}") if what else None


def _is_worth_a_copy[R: MemberReport](seen: Observations[R]) -> bool:
    """Check whether to promote a single replica although a full copy must follow. Waiting is usually quicker."""
    group, primary = seen.group, seen.group.primary
    if seen.own_report(primary) is not None and is_pausing(seen, Step.CUT_OFF):
        return False
    if seen.standing(primary) is Standing.LEAVING and seen.lasts(Symptom.DOWN, primary, PRIMARY_DOWN_S):
        return True
    has_joiner = group.joiner is not None and seen.report(group.joiner.node) is not None
    can_go_on = seen.candidate() is not None or has_joiner or seen.is_paired(group.replicas[0])
    return can_go_on and seen.lasts(Symptom.DOWN, primary, REPLACE_SPARE_S)


def _is_absent[R: MemberReport](seen: Observations[R], primary: Member) -> bool:
    return seen.is_absent(primary) and seen.lasts(Symptom.SILENT, primary, ABSENT_SILENT_S)


def change_primary[R: MemberReport](seen: Observations[R]) -> MemberChange | None:
    """Take a hand-over or a failover further, or give it up."""
    group, primary = seen.group, seen.group.primary
    is_stopped = seen.current_report(primary).state is State.STOPPED
    is_gone = seen.may_fail_over() and _is_gone(seen)
    if group.is_cut_off:
        if seen.is_old_primary_busy():
            return None
        # A hand-over must also keep the commits that did not wait for a replica, unless the primary is gone.
        needs_all_commits = (bool(group.successor) and not is_gone) or not seen.may_fail_over()
        if change := _promote(seen, needs_all_commits=needs_all_commits):
            return change
        can_go_on = is_stopped and seen.lasts(Symptom.CUT_OFF, primary, CUT_OFF_S)
        return _resume(seen, "no replica could be promoted") if can_go_on else None
    if is_gone or seen.end_of(primary) != UNKNOWN_END:
        return MemberChange(Step.CUT_OFF, primary, group.reason)
    if is_stopped or seen.lasts(Symptom.HANDING_OVER, primary, seen.hand_over_s()):
        return _resume(seen, "it did not stop cleanly")
    return None


def _is_gone[R: MemberReport](seen: Observations[R]) -> bool:
    """Check whether there is no point in waiting for a held primary to stop cleanly."""
    primary = seen.group.primary
    if seen.is_lost(primary) or _is_absent(seen, primary) or seen.lasts(Symptom.SILENT, primary, PRIMARY_SILENT_S):
        return True
    latest = seen.own_report(primary)
    if seen.lasts(Symptom.DOWN, primary, PRIMARY_DOWN_S) or (latest is not None and latest.has_failed):
        return True
    return seen.is_full(primary) and seen.current_report(primary).state is State.STOPPED  # a clean stop needs room


def _promote[R: MemberReport](seen: Observations[R], *, needs_all_commits: bool) -> MemberChange | None:
    group, primary = seen.group, seen.group.primary
    ends = {each: end for each in group.chain if (end := seen.end_of(each)) != UNKNOWN_END}
    asked = [each for each in group.replicas if each in ends]
    ready = [each for each in asked if primary in ends and ends[each] >= ends[primary]]
    if len(asked) < len(group.replicas):
        is_preferred = any(each.id == group.successor for each in ready)
        ready = ready if is_preferred or seen.lasts(Symptom.CUT_OFF, primary, CUT_OFF_S / 2) else []
    elif not ready:
        furthest = max((ends[each] for each in asked), default=UNKNOWN_END)
        if not needs_all_commits or (primary in ends and furthest >= seen.end_of_commits(ends[primary])):
            ready = [each for each in asked if ends[each] == furthest]
    ready = [each for each in ready if seen.may_promote(each)]
    if needs_all_commits and seen.insists_on_successor():
        ready = [each for each in ready if each.id == group.successor]
    if not ready:
        return None

    def rank(member: Member) -> tuple[bool, ...]:
        is_departing, is_other = bool(seen.departure(member)), member.id != group.successor
        return is_departing, is_other, seen.is_full(member), not seen.is_prepared(member)

    keep = Keep.NO
    if seen.pair is not None and group.spare is None and seen.report(primary.node) is None:
        # Only the main node's own records say that it has every commit, and a rollback or `recover` makes them old.
        keep = Keep.NO if seen.trusts_in_sync() else Keep.ALWAYS
    listed = tuple((each.id, *end) for each, end in ends.items())
    return MemberChange(Step.PROMOTE, min(ready, key=rank), group.reason, listed, keep)


def _resume[R: MemberReport](seen: Observations[R], reason: str) -> MemberChange:
    seen.resumed_at[Step.HAND_OVER if seen.group.successor else Step.CUT_OFF] = seen.now
    seen.failovers_given_up += not seen.group.successor
    seen.hand_overs_given_up += bool(seen.group.successor)
    return MemberChange(Step.RESUME, seen.group.primary, reason)


def is_pausing[R: MemberReport](seen: Observations[R], step: Step, given_up: int = 0) -> bool:
    """Check whether a hand-over or a failover was given up too recently to begin another."""
    factor = 1 << min(max(seen.failovers_given_up - 1, given_up - 1, 0), DOUBLINGS_MAX)
    return step in seen.resumed_at and seen.now - seen.resumed_at[step] < AGAIN_S * factor * seen.patience


def successors[R: MemberReport](seen: Observations[R]) -> list[Member]:
    """Return the replicas that the primary could hand over to now, the best first."""
    if not seen.group.in_sync:
        return []
    ready = (each for each in seen.group.replicas if seen.has_caught_up(each) and seen.may_promote(each))
    staying = (each for each in ready if not seen.departure(each))
    return sorted(staying, key=lambda each: (seen.is_full(each), seen.is_damaged(each), not seen.is_prepared(each)))


def disk_fault[R: MemberReport](seen: Observations[R], successor: Member) -> str:
    """Say why the primary's disk is worse than the successor's. Return "" if it is not."""
    primary = seen.group.primary
    if seen.is_full(successor):
        return ""
    if seen.lasts(Symptom.FULL, primary, DISK_FULL_S):
        return f"the disk of {seen.name(primary)} is full"
    if seen.is_damaged(primary) and not seen.is_damaged(successor):
        return f"the files of the primary on {seen.name(primary)} are damaged"
    return ""
