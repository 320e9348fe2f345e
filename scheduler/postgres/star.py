"""The planner's decisions for a star, in which both replicas stream from the primary and either acknowledges a commit.

A failover is CUT_OFF and then PROMOTE. A planned change begins with HAND_OVER. RESUME gives either up.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.postgres_records import ChangeChain
from consensus.ledger.features.replica_sets import Keep, Member, Step
from scheduler.postgres.observations import (
    DISK_FULL_S,
    PRIMARY_DOWN_S,
    REPLACE_SPARE_S,
    REPLACE_STANDBY_S,
    Observations,
    Symptom,
)
from scheduler.postgres.wal import end_of_commits
from scheduler.replication.model import UNKNOWN_END, Standing, State

PRIMARY_SILENT_S = 3.5
"""The timeout for a primary whose node does not answer. `daemon.postgres.isolation` stops such a primary sooner."""

ABSENT_SILENT_S = 1.0
"""The same after the main node of two has gone on without that node, which took seconds of silence already."""

HAND_OVER_S = 20.0
"""The time for the primary to write a checkpoint and stop."""

CUT_OFF_S = 3.0
"""The time for the replicas to report, after which a primary that can go on does so."""

AGAIN_S = 30.0
"""The pause before the same kind of change is tried again after a RESUME, unless the primary is silent or lost."""

DOUBLINGS_MAX = 6
"""That pause doubles with each failover in a row that is given up, because each interrupts the primary's recovery."""

COPY_BESIDE_S = 10.0
"""The time that a former primary waits for a replica before its node gets a new copy beside the old files."""


def fail_over(seen: Observations) -> ChangeChain | None:
    """Cut the replicas off from a primary that has failed, if each of them can be asked."""
    server, primary = seen.server, seen.server.primary
    can_answer = (seen.is_up(each) and seen.current_report(each).member for each in server.replicas)
    if not (server.in_sync and server.replicas and all(can_answer)):
        return None
    report = seen.own_report(primary)
    if seen.is_lost(primary):
        what = "has gone back in time" if seen.has_newer_standby() else "was lost"
    elif _is_absent(seen, primary):
        what = "stopped responding"
    elif server.spare is None:
        # The promotion of a single replica costs a full copy, so waiting is usually quicker.
        is_leaving = seen.standing(primary) is Standing.LEAVING and seen.lasts(Symptom.DOWN, primary, PRIMARY_DOWN_S)
        has_room = seen.candidate() or (server.joiner is not None and seen.report(server.joiner.node))
        can_go_on = has_room or seen.is_paired(server.replicas[0])
        what = "stayed down" if is_leaving or (can_go_on and seen.lasts(Symptom.DOWN, primary, REPLACE_SPARE_S)) else ""
        what = "" if report is not None and _is_pausing(seen, Step.CUT_OFF) else what
    elif seen.lasts(Symptom.SILENT, primary, PRIMARY_SILENT_S):
        what = "stopped responding"
    elif _is_pausing(seen, Step.CUT_OFF):
        what = ""
    elif report is not None and report.has_failed:
        what = "failed"
    else:
        what = "stopped responding" if seen.lasts(Symptom.DOWN, primary, PRIMARY_DOWN_S) else ""
    return seen.step(Step.CUT_OFF, primary, f"the primary on {seen.name(primary)} {what}") if what else None


def _is_absent(seen: Observations, primary: Member) -> bool:
    return seen.is_absent(primary) and seen.lasts(Symptom.SILENT, primary, ABSENT_SILENT_S)


def change_primary(seen: Observations) -> ChangeChain | None:
    """Take a hand-over or a failover further, or give it up."""
    server, primary = seen.server, seen.server.primary
    report, latest = seen.current_report(primary), seen.own_report(primary)
    is_gone = (
        seen.is_lost(primary) or _is_absent(seen, primary) or seen.lasts(Symptom.SILENT, primary, PRIMARY_SILENT_S)
    )
    is_gone |= seen.lasts(Symptom.DOWN, primary, PRIMARY_DOWN_S) or (latest is not None and latest.has_failed)
    is_gone |= seen.is_full(primary) and report.state is State.STOPPED  # a clean stop needs room
    if server.is_cut_off:
        # A hand-over must also keep the commits that did not wait for a replica, unless the primary is gone.
        if change := _promote(seen, needs_all_commits=bool(server.successor) and not is_gone):
            return change
        can_go_on = report.state is State.STOPPED and seen.lasts(Symptom.CUT_OFF, primary, CUT_OFF_S)
        return _resume(seen, "no replica could be promoted") if can_go_on else None
    if is_gone or report.wal_end != UNKNOWN_END:
        return seen.step(Step.CUT_OFF, primary, server.reason)
    if report.state is State.STOPPED or seen.lasts(Symptom.HANDING_OVER, primary, HAND_OVER_S):
        return _resume(seen, "it did not stop cleanly")
    return None


def _promote(seen: Observations, *, needs_all_commits: bool) -> ChangeChain | None:
    server = seen.server
    ends = {each: end for each in server.chain if (end := seen.current_report(each).wal_end) != UNKNOWN_END}
    asked = [each for each in server.replicas if each in ends]
    ready = [each for each in asked if server.primary in ends and ends[each] >= ends[server.primary]]
    if len(asked) < len(server.replicas):
        is_preferred = any(each.id == server.successor for each in ready)
        ready = ready if is_preferred or seen.lasts(Symptom.CUT_OFF, server.primary, CUT_OFF_S / 2) else []
    elif not ready:
        furthest = max((ends[each] for each in asked), default=UNKNOWN_END)
        timeline, position = ends.get(server.primary, UNKNOWN_END)
        if not needs_all_commits or (server.primary in ends and furthest >= (timeline, end_of_commits(position))):
            ready = [each for each in asked if ends[each] == furthest]
    if not ready:
        return None
    best = min(ready, key=lambda each: (bool(seen.departure(each)), each.id != server.successor, seen.is_full(each)))
    wal_ends = tuple((each.id, *end) for each, end in ends.items())
    change = replace(seen.step(Step.PROMOTE, best, server.reason), wal_ends=wal_ends)
    if seen.pair is not None and server.spare is None and seen.report(server.primary.node) is None:
        # Only the main node's own records say that it has every commit, and a rollback or `recover` makes them old.
        return replace(change, keep=Keep.ALWAYS)
    return change


def _resume(seen: Observations, reason: str) -> ChangeChain:
    seen.resumed_at[Step.HAND_OVER if seen.server.successor else Step.CUT_OFF] = seen.now
    seen.failovers_given_up += not seen.server.successor
    seen.hand_overs_given_up += bool(seen.server.successor)
    return seen.step(Step.RESUME, seen.server.primary, reason)


def _is_pausing(seen: Observations, step: Step, given_up: int = 0) -> bool:
    factor = 1 << min(max(seen.failovers_given_up - 1, given_up - 1, 0), DOUBLINGS_MAX)
    return step in seen.resumed_at and seen.now - seen.resumed_at[step] < AGAIN_S * factor * seen.patience


def replace_replica(seen: Observations) -> ChangeChain | None:
    """Remove a replica that is lost or damaged, or that stays away or full while another node could take its place."""
    server = seen.server
    streaming = [each for each in server.replicas if seen.streams(each)]
    for each in reversed(server.replicas):
        name, timeout_s = seen.name(each), REPLACE_SPARE_S if streaming else REPLACE_STANDBY_S
        if seen.is_lost(each):
            return seen.step(Step.REMOVE, each, f"the replica on {name} was lost")
        if server.in_sync and len(streaming) > 1 and _is_damaged(seen, each):
            return seen.step(Step.REMOVE, each, f"the files of the replica on {name} are damaged")
        if server.in_sync and len(streaming) > 1 and seen.lasts(Symptom.FULL, each, timeout_s) and seen.candidate():
            return seen.step(Step.REMOVE, each, f"the disk of {name} is full")
        if server.spare is not None and seen.lasts(Symptom.STALLED, each, timeout_s) and seen.candidate():
            return seen.step(Step.REMOVE, each, f"the replica on {name} stayed down")
    return None


def give_up_former(seen: Observations) -> str:
    """Say why the former primary, which is the joiner, should leave. Its files stay until the next barrier."""
    server = seen.server
    joiner = server.members[-1]
    name, has_replica = seen.name(joiner), any(map(seen.streams, server.replicas))
    if seen.standing(joiner) is Standing.LEAVING:
        return seen.departure(joiner)
    if seen.lasts(Symptom.DIVERGED, joiner, COPY_BESIDE_S):
        return f"the former primary on {name} cannot be rewound while no replica streams"
    if not has_replica and seen.lasts(Symptom.SILENT, joiner, REPLACE_STANDBY_S) and seen.candidate():
        return f"the former primary on {name} stayed down"
    return ""


def move(seen: Observations) -> ChangeChain | None:
    """Move members off nodes that are drained, part-time, about to stop or full. A new copy comes first, if one can."""
    server, primary = seen.server, seen.server.primary
    streaming = [each for each in server.replicas if seen.streams(each)]
    is_last = seen.standing(primary) is Standing.STAYING and not seen.has_other_hosts(primary)
    for each in reversed(server.replicas):
        is_covered = any(other != each and seen.standing(other) is not Standing.STOPPING for other in streaming)
        if seen.standing(each) is Standing.LEAVING and (is_last or (is_covered and server.in_sync)):
            return seen.step(Step.REMOVE, each, seen.departure(each))
    ready = [each for each in streaming if not seen.departure(each) and seen.has_caught_up(each, primary)]
    if not (ready and server.in_sync) or _is_pausing(seen, Step.HAND_OVER):
        return None
    successor = min(ready, key=lambda each: (seen.is_full(each), _is_damaged(seen, each)))
    if seen.standing(primary) is Standing.LEAVING:
        reason = seen.departure(primary) if len(streaming) > 1 or not seen.has_other_hosts(successor) else ""
    elif server.spare is None and seen.is_paired(successor):
        reason = _reason_in_pair(seen, successor)
    elif len(ready) < 2:
        reason = ""  # the successor would have no replica
    elif not (reason := seen.departure(primary)) and not any(map(seen.is_full, ready)):
        if seen.lasts(Symptom.FULL, primary, DISK_FULL_S):
            reason = f"the disk of {seen.name(primary)} is full"
        elif _is_damaged(seen, primary) and not _is_damaged(seen, successor):
            reason = f"the files of the primary on {seen.name(primary)} are damaged"
    return seen.step(Step.HAND_OVER, successor, reason) if reason else None


def _reason_in_pair(seen: Observations, successor: Member) -> str:
    """Say why the primary of a mesh of two should move: its node stops, or the other one is the main node."""
    if seen.is_absent(successor) or seen.is_full(successor) or _is_damaged(seen, successor):
        return ""
    if reason := seen.departure(seen.server.primary):
        return reason
    is_main = seen.pair is not None and seen.pair.main == successor.node
    if is_main and not _is_pausing(seen, Step.HAND_OVER, seen.hand_overs_given_up):
        return f"{seen.name(successor)} is the main node"
    return ""


def _is_damaged(seen: Observations, member: Member) -> bool:
    return any(member.id in seen.current_report(each).damaged for each in seen.server.members)
