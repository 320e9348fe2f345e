"""Describes a rolling upgrade's progress from the feature level (format version) that each member supports."""

from __future__ import annotations

from typing import TYPE_CHECKING

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Member
from daemon.cluster.level_hold import add_hold
from daemon.documents.nodes import Upgrade
from daemon.documents.status import Status

if TYPE_CHECKING:
    from daemon.api.services import Services


def add_status(services: Services, status: Status) -> None:
    """Add what `freecloud upgrade` checks on this node, and the hold that it may have left."""
    status["node"]["failed_tasks"] = services.tasks.failed()
    add_hold(status, services.config.home)


def reported_level(state: LedgerState, member: Member) -> int | None:
    """Return the highest feature level that a member supports. A hosted node reports it when it first connects."""
    return None if member.node_id in state.hosted and not member.seen_alive else member.feature_level


def upgrade_document(state: LedgerState) -> Upgrade | None:
    """Describe the unfinished upgrade, or return None if there is none. Untrusted nodes cannot set the target."""
    if state.mesh is None:
        return None
    level = state.mesh.feature_level
    members = sorted(state.active_members().values(), key=lambda member: member.name)
    target = max([level, *(member.feature_level for member in members if member.trusted)])
    older = [member for member in members if member.feature_level < target]
    waiting_for = [member.name for member in older if member.trusted]
    outdated = [member.name for member in older if not member.trusted and reported_level(state, member) is not None]
    if target == level and not outdated:
        return None
    return {"feature_level": level, "target_level": target, "waiting_for": waiting_for, "outdated": outdated}
