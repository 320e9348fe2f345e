"""Routes that drain and stop this daemon, and list its background jobs."""

from __future__ import annotations

from contextlib import suppress

import trio

from consensus.ledger.ledger_entries import ChangeMember, Unassign
from consensus.ledger.records import UNTIL_OUT, UNTIL_RESTARTED, MemberStatus
from daemon.api.body import json_of
from daemon.api.cluster.stopping import stop_warnings, wait_for_voter_handover
from daemon.api.cluster.views import job_document
from daemon.api.operations import Call, Operation
from daemon.api.services import Services, node_hooks
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import CHANGE_S, change_deadline
from daemon.cluster.level_check import is_below_minimum
from daemon.cluster.member_status import observed
from daemon.cluster.rejoin import forget_drained, note_drained
from daemon.documents.system import Jobs, StopLine
from daemon.local.ready import say
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.errors import ConflictError, DeadlineError, FreecloudError, MissingError
from scheduler.planning.departures import is_tied, movable_replicas

STOP = schema((), drain="boolean")

DRAIN_TIMEOUT_S = 90.0
SHORT_WAIT_S = 2.0
CATCH_UP_S = 5.0
"""A node that has just lost its vote receives no entries until it polls the voters, which takes three seconds."""

VOTERS_S = 5.0
UNDO_DRAIN_S = 5.0
PROPOSAL_MARGIN_S = 1.0
"""The margin after a proposal's deadline, which the ledger no longer enforces once the node is stopping."""

REST_OF_STOP_S = 40.0
"""The part of systemd's stop timeout that is kept for the steps after the move of the apps; see `Shutdown`."""

QUORUM_S = 4.0
"""A machine that shuts down waits this long for a leader. It outlasts an election."""

OPEN_REQUESTS_S = 5.0
POLL_S = 0.25


async def stop(call: Call) -> Lines[StopLine]:
    wanted = await json_of(call, STOP)
    # Below the minimum level no node runs apps, so a drain could only time out.
    drain = bool(wanted.get("drain")) and not is_below_minimum(call.services.ledger.state)
    return Lines(lambda emit: _stop(call.services, drain, emit))


async def _stop(services: Services, drain: bool, emit: Emit[StopLine]) -> None:
    """Hand over this node's work, and stop once the response has been sent.

    If the client disconnects before that (Ctrl-C, a closed terminal), the node returns to its previous state.
    """
    try:
        warnings = await _hand_over(services, drain, emit)
        last = _line("stopping", stopped=True)
        if warnings := [*warnings, *stop_warnings(services)]:
            last["warnings"] = warnings
        await emit(last)
    except BaseException:
        if not services.is_ending():  # if something else is stopping the node, its next boot undoes the drain
            services.runner.resume()
            await _undo_drain(services)
        raise
    services.stop()


def _line(text: str, *, stopped: bool = False) -> StopLine:
    return {"text": text, "stopped": stopped}


async def _hand_over(services: Services, drain: bool, emit: Emit[StopLine]) -> list[str]:
    """Drain if others can take over, save what stays here, then let others lead. Return warnings."""
    me, may_wait, warnings = services.identity.node_id, drain, list[str]()
    members = {node: one for node, one in services.ledger.state.active_members().items() if one.trusted}
    others = [node for node in members if node != me and observed(services, node).state in ("alive", "suspect")]
    drain = drain and any(members[node].status is MemberStatus.ACTIVE for node in others)
    if others and me in members:  # its log may not have reached the entry that admitted it
        if drain:
            await emit(_line("moving apps to other nodes"))
        try:
            await services.ledger.read_barrier(deadline=deadline_in(CATCH_UP_S))
            await _prepare_drain(services, DRAIN_TIMEOUT_S if drain else SHORT_WAIT_S)
            # A node that the user drained stays drained at the next boot.
            if services.ledger.state.members[me].status is MemberStatus.ACTIVE:
                await trio.to_thread.run_sync(note_drained, services.home)
            if services.home.drained.exists():
                await _set_draining(services, True, change_deadline(services, CHANGE_S if drain else SHORT_WAIT_S))
        except FreecloudError as error:
            await emit(_line(f"cannot drain: {error}"))
        else:
            if drain:
                await _wait_for_replicas(services, deadline_in(DRAIN_TIMEOUT_S), emit)
                for hooks in node_hooks(services):
                    if hooks.hand_over is not None:
                        await hooks.hand_over(services, lambda text: emit(_line(text)))
    if may_wait and others and services.ledger.leader is not None:
        for hooks in node_hooks(services):
            if hooks.before_stop is not None:
                warnings += await hooks.before_stop(services, lambda text: emit(_line(text)))
    if services.ledger.is_leader and any(members[node].is_always_on for node in others):
        await emit(_line("transferring leadership"))
        try:
            await services.ledger.transfer_leadership(deadline=deadline_in(5))
        except FreecloudError as error:
            await emit(_line(f"cannot transfer leadership: {error}"))
    deadline = deadline_in(VOTERS_S)
    await wait_for_voter_handover(services, deadline)
    return warnings


async def _prepare_drain(services: Services, limit_s: float) -> None:
    with trio.move_on_after(limit_s):
        for hooks in node_hooks(services):
            if hooks.before_drain is not None:
                await hooks.before_drain(services)


async def move_apps(services: Services, timeout_s: float) -> bool:
    """Drain this node because its machine shuts down, and wait only while replicas can move.

    Args:
        timeout_s: The time until the daemon is killed.

    Returns:
        Whether this call may have begun a drain, which the caller must end with `end_move`.
    """
    me, limit_s, has_begun = services.identity.node_id, min(DRAIN_TIMEOUT_S, timeout_s - REST_OF_STOP_S), False
    if limit_s <= 0 or not movable_replicas(current_view(services), me):
        return False
    say(f"the machine is shutting down; moving apps to other nodes for at most {limit_s:.0f} s")
    with trio.move_on_after(limit_s) as scope:
        try:
            await services.ledger.read_barrier(deadline=deadline_in(QUORUM_S))
            await _prepare_drain(services, limit_s / 2)
            if has_begun := services.ledger.state.members[me].status is MemberStatus.ACTIVE:
                await trio.to_thread.run_sync(note_drained, services.home)
                await _set_draining(services, True, deadline_in(QUORUM_S), UNTIL_OUT)
            while movable_replicas(current_view(services), me):
                await trio.sleep(POLL_S)
                await services.ledger.read_barrier(deadline=deadline_in(QUORUM_S))  # the others may be stopping too
        except (FreecloudError, OSError) as error:
            say(f"cannot move the apps: {error}")
        else:
            with trio.move_on_after(OPEN_REQUESTS_S):
                await services.runner.wait_drained()
    if scope.cancelled_caught:
        say(f"not all apps have moved after {limit_s:.0f} s")
    return has_begun


async def end_move(services: Services) -> None:
    """Give up the replicas that are still moving, and undo the drain. The leader would else stop their successors."""
    deadline = deadline_in(SHORT_WAIT_S)
    try:
        for each in movable_replicas(current_view(services), services.identity.node_id):
            with suppress(ConflictError, MissingError):  # the leader has just unassigned it
                entry = Unassign(each.replica_id, each.index, "its machine is shutting down")
                await services.ledger.propose(entry, deadline=deadline)
    except FreecloudError as error:
        say(f"cannot end the drain: {error}")
    else:
        await _undo_drain(services, SHORT_WAIT_S)


async def _set_draining(services: Services, on: bool, deadline: float, until: int = UNTIL_RESTARTED) -> None:
    """Propose the change, shielded from cancellation, so that the entry that undoes it cannot overtake it."""
    away_until_ms = until if on else 0
    entry = ChangeMember(services.identity.node_id, None, None, on, None, None, away_until_ms, None, None)
    with trio.CancelScope(deadline=deadline + PROPOSAL_MARGIN_S, shield=True) as scope:
        await services.ledger.propose(entry, deadline=deadline)
    if scope.cancelled_caught:
        raise DeadlineError("the node stopped before the change was confirmed")


async def _undo_drain(services: Services, limit_s: float = UNDO_DRAIN_S) -> None:
    """Return this node to service, unless the user had drained it before `down`."""
    if not services.home.drained.exists():
        return
    try:
        await _set_draining(services, False, change_deadline(services, limit_s))
    except FreecloudError as error:
        services.events.add(
            "node.drained",
            f"this node stays drained until it restarts or `freecloud nodes drain --off` is run for it: {error}",
        )
    else:
        forget_drained(services.home)


async def _wait_for_replicas(services: Services, deadline: float, emit: Emit[StopLine]) -> None:
    """Wait until only replicas that are tied to this node are left or the deadline passes, and report the others."""
    me = services.identity.node_id
    last = -1
    while trio.current_time() < deadline:
        seen = services.change_signal.count
        view = current_view(services)
        left = sum(each.node == me and not is_tied(view, each) for each in view.assignments.values())
        if left == 0:
            await _wait_for_requests(services, emit)
            return
        if left != last:
            last = left
            await emit(_line(f"{left} replica{'s' * (left != 1)} still on this node"))
        with trio.move_on_at(deadline):
            await services.change_signal.wait_after(seen)


async def _wait_for_requests(services: Services, emit: Emit[StopLine]) -> None:
    """Wait for the open requests of the replicas that have moved. The lines also keep the client from timing out."""
    quiet_s = SHORT_WAIT_S
    with trio.move_on_after(services.config.limits.http_answer_s):
        while True:
            with trio.move_on_after(quiet_s):
                await services.runner.wait_drained()
                return
            await emit(_line("waiting for open requests to finish"))
            quiet_s = DRAIN_TIMEOUT_S


async def list_jobs(call: Call) -> Jobs:
    """List this node's background jobs."""
    return {"jobs": [job_document(job) for job in call.services.jobs.list()]}


OPERATIONS = (
    Operation("POST", "/v1/daemon/stop", "admin", "Drain this node and stop its daemon", stop, StopLine, STOP, LINES),
    Operation("GET", "/v1/jobs", "read", "List background jobs", list_jobs, Jobs),
)
