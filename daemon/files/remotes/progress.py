"""Describes in words the state of copying to an external storage bucket, for `storage remote list` and `status`."""

from __future__ import annotations

import trio

from daemon.base.clock import wall_ms, when
from daemon.documents.remotes import RemoteProgress
from storage.maintenance.remote_copies import RemoteCopies
from storage.maintenance.remote_inventory import CHUNKS_MAX
from storage.maintenance.remote_plan import BATCH

STATES = {
    "remote.paused": "paused",
    "remote.throttled": "throttled",
    "remote.unreachable": "unreachable",
    "remote.refused": "refused",
    "remote.full": "full",
}
BRIEF = ("throttled", "unreachable")
"""States that get a warning only after a second failure."""


def without_keeper(state: str, warning: str | None = None) -> RemoteProgress:
    """Describe a remote that no keeper reports on."""
    return {
        "state": state,
        "warning": warning,
        "used_bytes": None,
        "chunks": None,
        "waiting": None,
        "unused": None,
        "last_error": None,
        "last_error_at": None,
    }


def progress_of(name: str, copies: RemoteCopies) -> RemoteProgress:
    plan, progress = copies.plan, without_keeper(*_state_of(name, copies))
    if plan.is_listed:
        progress["used_bytes"], progress["chunks"] = plan.inventory.size_bytes, len(plan.inventory)
        progress["waiting"], progress["unused"] = plan.waiting if plan.is_scanned else None, plan.inventory.marked
    if copies.last_error:
        progress["last_error"] = copies.last_error
        progress["last_error_at"] = when(wall_ms() - round(1000 * (trio.current_time() - copies.last_error_at)))
    return progress


def _state_of(name: str, copies: RemoteCopies) -> tuple[str, str | None]:
    plan, failure = copies.plan, copies.failure
    if failure is not None and plan.requests.failures:
        state = STATES.get(failure.stable_code, "failed")
        if state in BRIEF and plan.requests.failures < 2:
            return state, None
        advice = f"; replace its credential with `freecloud storage remote rotate {name}`" if state == "refused" else ""
        return state, f"remote {name} gets no new copies: {failure}{advice}"
    waiting = f"{plan.waiting} {'chunk has' if plan.waiting == 1 else 'chunks have'} no copy there"
    if plan.room.failures:
        return "full", f"remote {name} is full at the provider, and {waiting}; free some space there, or lower its cap"
    if plan.is_capped and len(plan.inventory) + BATCH > CHUNKS_MAX:
        return "full", f"remote {name} has reached the limit of {CHUNKS_MAX} chunks, and {waiting}"
    if plan.is_capped:
        advice = f"raise it with `freecloud storage remote cap {name} SIZE`"
        return "full", f"remote {name} has reached its cap, and {waiting}; {advice}"
    if plan.damaged:
        return "damaged", f"remote {name} has lost or altered {plan.damaged} of its chunks; they are copied again"
    if not plan.is_scanned:
        return "starting", None
    return "copying" if plan.waiting or copies.is_behind() else "ok", None
