"""The handlers of the routes in `daemon.api.cluster.takeover`."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from consensus.ledger.records import Member
from consensus.replica.epochs import epoch_number
from daemon.api.body import json_of
from daemon.api.cluster.recovery import SHARDS_S, SURVEY_S, check_mesh_id, recover_quorum
from daemon.api.cluster.takeover import TAKE_OVER, answers, new_mark, node_to_take_over, unfinished_takeover
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.api.takeover import stores, volumes
from daemon.api.takeover.apps import find_obstacles, wait_for_apps
from daemon.api.takeover.plan import RESUMED, make_plan, plan_id, unfetched, volumes_on
from daemon.apps.volumes.mounts import running_users
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import live_members
from daemon.cluster.sync_times import other_of_two
from daemon.cluster.takeover_mark import TakeoverMark, remove_mark
from daemon.documents.recovery import Takeover, TakeoverPlan
from daemon.web.answers import Emit, Lines
from mesh.errors import ConflictError, FailedError, RefusedError

REPEAT_S = 10.0


async def preview(call: Call) -> TakeoverPlan:
    services = call.services
    lost = await _lost_node(services)
    return await make_plan(services, lost, is_resumed=unfinished_takeover(services) is not None)


async def take_over(call: Call) -> Lines[Takeover]:
    services, wanted = call.services, await json_of(call, TAKE_OVER)
    check_mesh_id(services, wanted["mesh_id"])
    lost, mark = await _lost_node(services), unfinished_takeover(services)
    what = f"cannot take over from {lost.name}"
    if wanted["plan"] != (plan_id(services) if mark is None else RESUMED):
        why, hint = "this node's data has changed since the plan was made", "repeat the command to see the new plan"
        raise ConflictError(what, why=why, hint=hint, code="recover.plan-changed")
    if mark is None and (fetching := unfetched(services)) and not wanted.get("accept_loss"):
        raise RefusedError(
            what,
            why=f"this node has not finished fetching {' and '.join(fetching)}",
            hint=f"start {lost.name}, or restore a backup; to continue with an older or empty one, add --accept-loss",
            code="recover.incomplete",
        )
    return Lines(lambda emit: _Takeover(services, lost, emit).run(mark))


async def _lost_node(services: Services) -> Member:
    """Return the node to take over from. Raise RefusedError if it answers, or this is not a mesh of two."""
    survivors = await services.ledger.survivors(deadline=deadline_in(SURVEY_S))
    has_leader = any(each.leader is not None for each in survivors)
    lost = node_to_take_over(services, [each.node_id for each in survivors], has_leader=has_leader)
    if lost is not None and (unfinished_takeover(services) or not answers(services, lost.node_id)):
        return lost
    other = other_of_two(services.ledger.state, services.identity.node_id)
    if other is None:
        why = "this node is not one of exactly two always-on nodes"
    elif has_leader and other.node_id not in {each.node_id for each in survivors}:
        why = "the mesh still has a leader"
    else:
        why = f"{other.name} answers"
    raise RefusedError(
        "there is nothing to take over", why=why, hint="see `freecloud status`", code="recover.not-needed"
    )


class _Takeover:
    """One run of the steps. If it is cut short, the mark stays, and the next run does the rest."""

    def __init__(self, services: Services, lost: Member, emit: Emit[Takeover]) -> None:
        self._services, self._lost, self._emit = services, lost, emit
        self._down: set[str] = set()  # the apps whose volumes stay on the lost node
        self._line: Takeover = {"node": lost.name, "text": "", "done": False, "completed": [], "problems": []}

    async def run(self, unfinished: TakeoverMark | None) -> None:
        services, line, began = self._services, self._line, trio.current_time()
        async with self._step("recover the cluster state, SQL and the object index"):
            mark = unfinished or await self._recover_quorum()
            await services.ledger.read_barrier(deadline=change_deadline(services))
            _, why = await services.shards.finish_recovery(live_members(services), deadline=deadline_in(SHARDS_S))
            line["problems"] += filter(None, [why])
        await self._recover_stores(is_resumed=unfinished is not None)
        has_postgres = services.ledger.state.postgres.server is not None and await self._recover_postgres(mark)
        await self._recover_volumes(is_resumed=unfinished is not None)
        await trio.to_thread.run_sync(remove_mark, services.home)
        services.events.add("mesh.taken-over", f"this node has taken over from {self._lost.name}")
        if has_postgres:
            from daemon.api.takeover import postgres

            async with self._step("wait until PostgreSQL accepts writes"):
                line["problems"] += filter(None, [await postgres.wait_for_commits(services)])
        await self._wait_for_apps()
        text = f"this node has taken over from {self._lost.name} in {trio.current_time() - began:.0f} s"
        await self._emit({**line, "text": text, "done": True})

    @asynccontextmanager
    async def _step(self, text: str) -> AsyncIterator[None]:
        async def repeat() -> None:
            while True:
                await trio.sleep(REPEAT_S)
                await self._emit(self._line)

        self._line["text"] = text
        await self._emit(self._line)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(repeat)
            yield
            nursery.cancel_scope.cancel()

    async def _recover_quorum(self) -> TakeoverMark:
        services, mark = self._services, new_mark(self._services, self._lost)
        with trio.CancelScope(shield=True):  # it is bounded, and the index must not stay in another epoch than the rest
            await recover_quorum(services, epoch_number(mark.epoch) + 1, None, mark)
        self._line["completed"].append("recovered the cluster state, SQL and the object index")
        return mark

    async def _recover_postgres(self, mark: TakeoverMark) -> bool:
        """Return whether the server is expected to accept writes."""
        from daemon.api.takeover import postgres

        services, line = self._services, self._line
        async with self._step("recover PostgreSQL"):
            server = services.postgres.node.context.require_server()
            if not postgres.is_pending(services, server, mark):
                return True
            choice = await postgres.choose(services, server)
            if choice.member is None:
                line["problems"].append(f"PostgreSQL {choice.text}; start {self._lost.name}, or restore a backup")
            else:
                line["completed"].append(await postgres.take_over(services, server, choice))
        return choice.member is not None

    async def _recover_stores(self, *, is_resumed: bool) -> None:
        for app in stores.apps_shared_with(self._services, self._lost):
            async with self._step(f"recover the volumes of {app}"):
                done = await stores.take_over(self._services, app, self._lost, is_resumed=is_resumed)
                self._line["completed"] += filter(None, [done])

    async def _recover_volumes(self, *, is_resumed: bool) -> None:
        services, line = self._services, self._line
        for app in [each.app for each in volumes_on(services, self._lost)]:
            async with self._step(f"recover the volumes of {app}"):
                if (record := next((e for e in volumes_on(services, self._lost) if e.app == app), None)) is None:
                    continue
                found = await volumes.survey(services, record)
                if not (why := volumes.obstacle(services, found)):
                    try:
                        line["completed"].append(await volumes.take_over(services, found, is_resumed=is_resumed))
                    except (FailedError, RefusedError) as error:
                        why = error.why or error.what
                if why:
                    self._down.update(running_users(current_view(services), app))
                    line["problems"].append(
                        f"the volumes of {app} stay on {self._lost.name}: {why}; start that node, restore a backup, or "
                        f"try again with `freecloud volumes recover {app}`"
                    )

    async def _wait_for_apps(self) -> None:
        services, problems = self._services, self._line["problems"]
        async with self._step("wait for the apps"):
            obstacles = await find_obstacles(services, self._lost)
            problems += [f"{app} stays down: {why}" for app, why in obstacles.items()]
            late = await wait_for_apps(services, self._lost, self._down | obstacles.keys())
            problems += [f"{app} is not running yet; see `freecloud apps why {app}`" for app in late]
