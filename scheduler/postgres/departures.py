"""Explains what the managed server needs from a node that stops, is drained or removed, or becomes part-time.

The planner does the work.
"""

from __future__ import annotations

from collections.abc import Iterable

from consensus.ledger.features.postgres_records import Origin
from consensus.ledger.features.replica_sets import CHAIN_MAX, Keep, Member, Retired
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.postgres.health import RECOVER, SEE_STATUS, Health
from scheduler.postgres.settings import ALONE_ARCHIVE_S
from scheduler.replication.model import Standing, State

STOP_LAG_BYTES_MAX = 16 << 20
"""A replica that is further behind would prolong a switchover, or the commits that then wait for it."""


@dataclass(frozen=True, slots=True)
class StopObstacle:
    """Why a stop would cost more now than it does when all members work."""

    why: str
    absent: frozenset[NodeId] = frozenset()  # the other members' nodes that do not answer
    is_lasting: bool = False  # a member is failing


def stop_obstacle(health: Health, node: NodeId) -> StopObstacle | None:
    """Check that the other members can do without this node's as well as their number allows."""
    server, own = health.server, health.server.member_on(node)
    if server.origin is not Origin.EXISTING:
        return StopObstacle("PostgreSQL is being created or restored")
    if own is None or (own != server.primary and _is_failing(health, own) and health.commits):
        return None
    others = [each for each in server.members if each != own]
    if health.commits and len(health.streaming) > 1 and own == server.joiner:
        return None
    if absent := frozenset(each.node for each in others if each.node not in health.reports):
        return StopObstacle("a member of PostgreSQL does not answer", absent)
    if failing := [each for each in others if _is_failing(health, each)]:
        return StopObstacle(f"PostgreSQL needs this node, because {health.trouble(failing[0])}", is_lasting=True)
    if not others and _is_failing(health, own):
        return None
    if server.joiner is not None:
        return StopObstacle(f"PostgreSQL is being copied to {health.name(server.joiner)}")
    if not health.is_serving or server.successor:
        return StopObstacle(f"PostgreSQL is not ready, because {health.trouble(server.primary)}")
    for each in server.replicas:
        if not health.streams(each):
            return StopObstacle(f"PostgreSQL is not ready, because {health.trouble(each)}")
        if (health.lag_bytes(each) or 0) > STOP_LAG_BYTES_MAX:
            return StopObstacle(f"PostgreSQL's {health.role(each)} on {health.name(each)} is catching up")
    if server.replicas and not server.in_sync:
        return StopObstacle("PostgreSQL's primary has not confirmed its standby yet")
    if len(server.chain) < health.possible_copies:
        if absent := frozenset(health.others(node, Standing.STAYING, Standing.STOPPING)) - health.reports.keys():
            return StopObstacle("a node that could hold a copy of PostgreSQL does not answer", frozenset(absent))
        is_full = len(health.takers(node)) < len(server.chain)
        return StopObstacle("PostgreSQL lacks a copy" if is_full else "PostgreSQL is adding a copy", is_lasting=is_full)
    return None


def _is_failing(health: Health, member: Member) -> bool:
    report = health.report(member)
    is_stuck = bool(report.problem) and report.state not in (State.RUNNING, State.STOPPED, State.DIVERGED)
    return is_stuck or report.state is State.BROKEN or health.reports.get(member.node, report).is_disk_full


def stop_cost(health: Health, node: NodeId) -> str:
    """Say what clients notice of a stop that has no obstacle."""
    return stop_warning(health, node) if _is_essential(health, node) else ""


def stop_pending(health: Health, node: NodeId) -> str:
    """Say what a stopping node should wait for. Return "" if waiting would not keep the server available."""
    server, takers = health.server, len(health.takers(node))
    if server.origin is not Origin.EXISTING or not (health.is_up(server.primary) or server.is_held):
        return ""
    is_last = health.hosts[node].standing is Standing.LEAVING and takers == health.possible_without(node) == 1
    if takers < (2 if health.pair is None else 1) and not is_last:
        return ""
    if _is_essential(health, node):
        return _hand_over(health, node)
    is_settled = server.in_sync and not server.is_held
    return "" if is_settled else f"waiting for PostgreSQL on {health.name(server.primary)} to accept writes"


def _is_essential(health: Health, node: NodeId) -> bool:
    """Check whether a node has the primary, or a replica without which commits would wait."""
    server = health.server
    is_covered = any(each.node != node for each in health.acknowledging)
    return node == server.primary.node or (node in (each.node for each in server.synchronous) and not is_covered)


def can_hand_over(health: Health) -> bool:
    """Check whether the leader would move the primary if that asked for it."""
    return health.can_fail_over and len(health.takers(health.server.primary.node)) > 1


def restart_pending(health: Health, member_id: str, index: int) -> str:
    """Name a member that should restart with the cluster state of this index first. The primary is the last."""
    server = health.server
    ids = [each.id for each in server.chain]
    if member_id not in ids or not (health.is_up(server.primary) or server.is_held):
        return ""
    for member in server.chain[ids.index(member_id) + 1 :]:
        report = health.report(member)
        is_out = member.node not in health.reports or (bool(report.problem) and not health.is_up(member))
        if not is_out and not (report.applied >= index and report.is_current and health.streams(member)):
            return f"waiting for the {health.role(member)} on {health.name(member)}"
    return ""


def _hand_over(health: Health, node: NodeId) -> str:
    server = health.server
    if server.joiner is not None and server.joiner.node != node:
        return f"copying PostgreSQL to {health.name(server.joiner)}"
    member = server.member_on(node)
    return f"handing over PostgreSQL's {health.role(member)}" if member else ""


def stop_warning(health: Health, node: NodeId) -> str:
    """Say what the other nodes lose if this one stops now."""
    server, until = health.server, "until this node returns"
    if node == server.primary.node:
        if health.is_mirrored:
            name = health.name(server.replicas[0])
            return f"PostgreSQL is unavailable for some seconds, and then has a single copy on {name} {until}"
        if health.can_fail_over:
            names = " or ".join(map(health.name, server.synchronous))
            return f"PostgreSQL is unavailable for some seconds, until {names} takes over"
        lacks = "standby" if server.standby is None else "working spare"
        return f"PostgreSQL is unavailable {until}, because its primary is here and it has no {lacks}"
    if _is_essential(health, node) and health.pair is not None:
        return f"PostgreSQL has a single copy on {health.name(server.primary)} {until}"
    if _is_essential(health, node):
        return f"writes to PostgreSQL wait {until}, because its only working replica is here"
    is_expected = health.hosts[node].is_durable and health.hosts[node].standing is not Standing.LEAVING
    left = len(health.others(node, Standing.STAYING))
    if left >= CHAIN_MAX or not is_expected:
        return ""
    return f"PostgreSQL {'has no standby' if left == 1 else 'cannot fail over'} {until}"


def drain_pending(health: Health, node: NodeId, retired: Iterable[Retired]) -> str:
    """Say what keeps a copy on a draining or part-time node. Return "" if the server no longer needs the node."""
    server = health.server
    if server.member_on(node) is None:
        is_needed = any(each.node == node and each.keep is Keep.UNTIL_IN_SYNC and not each.is_kept for each in retired)
        return f"waiting for PostgreSQL on {health.name(server.primary)} to accept writes" if is_needed else ""
    if not health.is_up(server.primary):
        return f"waiting for PostgreSQL, because {health.trouble(server.primary)}"
    return _hand_over(health, node) if server.joiner is None or server.joiner.node != node else "cancelling a copy"


def drain_warnings(health: Health, node: NodeId, retired: Iterable[Retired]) -> list[str]:
    """Say what a drain costs, and what is in its way."""
    server, name, found = health.server, health.hosts[node].name, []
    left, member = health.possible_without(node), server.member_on(node)
    if health.hosts[node].is_part_time:
        return _part_time_warnings(health, node)
    if member is not None and not left:
        found.append(f"PostgreSQL cannot leave {name}, because no other node can hold it; add a node")
    elif member is not None and left == 1:
        found.append(f"without {name}, PostgreSQL has a single copy, which is lost if that node's disk fails")
    elif member is not None and left < CHAIN_MAX:
        needed = "the main node" if health.uses_main_node else "either other node"
        found.append(f"without {name}, PostgreSQL cannot fail over, and writes wait while {needed} is down")
    absent = set(health.others(node, Standing.STAYING, Standing.STOPPING)) - set(health.takers(node))
    if _is_essential(health, node) and absent and len(health.takers(node)) < 2:
        names = ", ".join(sorted(health.hosts[each].name for each in absent))
        found.append(f"PostgreSQL cannot leave {name} while {names} cannot hold a copy; start, repair or drain {names}")
    if any(each.node == node and each.keep is Keep.ALWAYS for each in retired):
        found.append(f"{name} cannot be removed while it has a kept copy of PostgreSQL; {SEE_STATUS}")
    return found


def _part_time_warnings(health: Health, node: NodeId) -> list[str]:
    """Say what the server gives up with a part-time node, or why it still depends on it."""
    server, name, left = health.server, health.hosts[node].name, health.possible_without(node)
    absent = set(health.others(node, Standing.STAYING, Standing.STOPPING)) - set(health.takers(node))
    if _is_essential(health, node):
        effect = "is unavailable" if server.primary.node == node else "takes no writes"
        stuck = f"PostgreSQL {effect} while {name} is off, and cannot leave it"
        if not left:
            return [f"{stuck}, because no always-on node can run it; add one that can"]
        if absent and len(health.takers(node)) < 2:
            names = ", ".join(sorted(health.hosts[each].name for each in absent))
            return [f"{stuck} while {names} cannot hold a copy; start, repair or drain {names}"]
    if left == 1:
        return [
            f"PostgreSQL keeps a single copy, because part-time nodes are no members of it; {name} copies its archive, "
            f"which lacks about the last {ALONE_ARCHIVE_S} s of commits"
        ]
    if left == 2:
        needed = "the main node" if health.uses_main_node else "either always-on node"
        return [f"PostgreSQL cannot fail over without {name}, and writes wait while {needed} is down"]
    return []


def removal_obstacle(health: Health, node: NodeId, retired: Iterable[Retired]) -> tuple[str, str] | None:
    """Return why a node must not be removed and what to do instead, or None if the server can do without it."""
    server, name = health.server, health.hosts[node].name
    keeps = {each.keep for each in retired if each.node == node}
    drain = f"move it first with `freecloud nodes drain {name} --wait`"
    if Keep.ALWAYS in keeps:
        why = "it has a kept copy, which may hold commits that the server lacks"
        return why, "save that, or delete it with `freecloud db postgres discard`"
    if server.origin is not Origin.EXISTING:
        return None
    if node == server.primary.node:
        why = "it has the primary" if server.in_sync and server.standby else "it has the only current copy"
        if health.is_up(server.primary):
            return why, drain
        return None if health.can_promote else (why, f"start it, or see {RECOVER}")
    is_copy = node in (each.node for each in server.copies) or Keep.UNTIL_IN_SYNC in keeps
    if is_copy and not health.is_up(server.primary):
        return f"it has a copy, and {health.trouble(server.primary)}", SEE_STATUS
    is_only = [each.node for each in health.streaming] == [node] and _is_essential(health, node)
    return ("it has the only standby", drain) if is_only else None
