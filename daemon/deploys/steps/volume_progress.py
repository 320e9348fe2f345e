"""Follows a snapshot or an operation on volumes, and streams its progress to the client."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from functools import partial

import trio

from consensus.ledger.features.volume_records import (
    BeginOperation,
    OperationKind,
    Outcome,
    Phase,
    Reason,
    Replication,
    RequestMove,
)
from daemon.apps.volumes.mounts import running_users
from daemon.apps.volumes.warnings import current_view, specs_of
from daemon.base.clock import deadline_in
from daemon.cluster.remote_errors import by_name
from daemon.deploys.components import AppComponents
from daemon.documents.volumes import VolumeAction, VolumePhase, VolumeProgress
from daemon.web.answers import Emit, Lines
from mesh.errors import FailedError, FreecloudError, OutcomeUnknown
from mesh.names import NodeId
from scheduler.planning.model import ClusterView, Condition, condition_of

REPEAT_S = 10.0
"""The last line is repeated this often, so that neither a client nor a proxy takes a long step for a dead node."""

SNAPSHOT_S = 6 * 3600.0
START_S = 120.0
"""The timeout for the app to become healthy after an operation."""

VISIBLE_S = 30.0
"""The timeout for a committed operation to appear in this node's cluster state."""

NOUNS = {"move": "move", "restore": "restore", "import": "import", "recover": "recovery", "convert": "conversion"}


class Progress:
    """The stream of one request. `line` holds its latest state."""

    def __init__(
        self, services: AppComponents, app: str, action: VolumeAction, names: Iterable[str], node: NodeId
    ) -> None:
        self._services = services
        self._app = app
        self._changed = trio.Event()
        self.line: VolumeProgress = {
            "app": app,
            "action": action,
            "volumes": list(names),
            "node": services.ledger.state.members[node].name,
            "phase": "saving",
            "text": "",
            "snapshot": None,
            "replaced": None,
            "downtime_s": None,
            "warnings": [],
        }

    def stream(self, work: Callable[[], Awaitable[str]]) -> Lines[VolumeProgress]:
        """Run `work`, which returns the text of the last line, and send each step meanwhile."""

        async def repeat(emit: Emit[VolumeProgress]) -> None:
            while True:
                with trio.move_on_after(REPEAT_S):
                    await self._changed.wait()
                self._changed = trio.Event()
                if self.line["phase"] == "done":
                    return
                await emit({**self.line, "warnings": []})

        async def produce(emit: Emit[VolumeProgress]) -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(repeat, emit)
                self._show("done", await work())
            await emit(self.line)

        return Lines(produce)

    def _show(self, phase: VolumePhase, text: str) -> None:
        if (phase, text) != (self.line["phase"], self.line["text"]):
            self.line["phase"], self.line["text"] = phase, text
            self._changed.set()

    async def snapshot(self, reason: Reason) -> str:
        self._show("saving", f"taking a snapshot on {self.line['node']}")
        try:
            number = await self._services.volumes.snapshot(self._app, reason, deadline=deadline_in(SNAPSHOT_S))
        except FreecloudError as error:
            raise by_name(self._services, error) from error
        self.line["snapshot"] = number or None
        return f"saved the volumes of {self._app} in snapshot {number}" if number else f"{self._app} has no volumes"

    def follow(self, begun: BeginOperation | RequestMove) -> Lines[VolumeProgress]:
        """Stream an operation that was committed. It continues if the client leaves."""
        return self.stream(partial(self._follow, begun))

    async def _follow(self, begun: BeginOperation | RequestMove) -> str:
        app, line, operation = self._app, self.line, begun.operation
        was_running = Condition.HEALTHY in _conditions(current_view(self._services), app)
        outcome, stopped_at = await self.until_done(begun)
        if operation.kind in (OperationKind.RESTORE, OperationKind.IMPORT):
            line["snapshot"], line["replaced"] = operation.snapshot or None, outcome.operation.replaced or None
            if why := outcome.operation.unsaved:
                line["warnings"].append(f"the former content was set aside, because its snapshot failed: {why}")
        if operation.kind is OperationKind.IMPORT:
            try:
                await self.snapshot(Reason.MANUAL)
            except FreecloudError as error:
                line["warnings"].append(f"the imported data is only on {line['node']} until a snapshot works: {error}")
        if await self._until_healthy(operation.target) and was_running and operation.kind is OperationKind.MOVE:
            line["downtime_s"] = round(trio.current_time() - stopped_at, 1)
        names = ", ".join(f"{app}/{name}" for name in line["volumes"])
        return {
            OperationKind.MOVE: f"moved {names} to {line['node']}",
            OperationKind.RECOVER: f"recovered {names} on {line['node']}",
            OperationKind.RESTORE: f"restored {names} from snapshot {operation.snapshot}",
            OperationKind.IMPORT: f"imported {names} on {line['node']}",
        }[operation.kind]

    async def follow_forced_recovery(self, node: NodeId) -> str:
        """Wait for the app on the store that a recovery has made the primary."""
        await self._until_healthy(node)
        names = ", ".join(f"{self._app}/{name}" for name in self.line["volumes"])
        return f"recovered {names} on {self.line['node']}"

    async def until_done(self, begun: BeginOperation | RequestMove) -> tuple[Outcome, float]:
        """Like `_until_ended`, but raise FailedError if the operation has failed."""
        outcome, stopped_at = await self._until_ended(begun)
        if outcome.error:
            what, hint = f"the {NOUNS[self.line['action']]} of {self._app} failed", "the volumes are unchanged"
            raise by_name(self._services, FailedError(what, why=outcome.error, hint=hint, code="volume.failed"))
        return outcome, stopped_at

    async def _until_ended(self, begun: BeginOperation | RequestMove) -> tuple[Outcome, float]:
        """Return the operation's outcome, and the time at which it began to stop the app."""
        services, id_, stopped_at = self._services, begun.operation.id, None
        visible_by = deadline_in(VISIBLE_S)
        while True:
            seen, volumes = services.change_signal.count, services.ledger.state.volumes
            if outcome := volumes.outcome(id_):
                return outcome, stopped_at or trio.current_time()
            record = volumes.apps.get(self._app)
            if record is not None and (operation := record.operation) is not None and operation.id == id_:
                visible_by = deadline_in(VISIBLE_S)
                if record.is_held:
                    stopped_at = stopped_at or trio.current_time()
                self._show(operation.phase.value, self._step(operation.kind, operation.phase))
            elif record is not None and (group := record.replication) and group.move and group.move.id == id_:
                visible_by = deadline_in(VISIBLE_S)
                stopped_at = (stopped_at or trio.current_time()) if group.is_held else None
                self._show(*self._hand_over_step(group, group.move.target))
            elif trio.current_time() >= visible_by:
                hint = f"see `freecloud volumes list {self._app}`"
                raise OutcomeUnknown(f"this node lost track of the {NOUNS[self.line['action']]}", hint=hint)
            with trio.move_on_after(REPEAT_S):
                await services.change_signal.wait_after(seen)

    def _hand_over_step(self, group: Replication, target: NodeId) -> tuple[VolumePhase, str]:
        node, member = self.line["node"], group.member_on(target)
        if group.is_cut_off:
            return "finishing", f"promoting the standby on {node}"
        if group.is_held:
            return "stopping", f"stopping the app and sending its last writes to {node}"
        if member not in group.chain:
            return "copying", f"copying the volumes to {node}"
        return "copying", f"waiting until {node} is in sync and has prepared the app"

    def _step(self, kind: OperationKind, phase: Phase) -> str:
        node = self.line["node"]
        filling = "unpacking the archive" if kind is OperationKind.IMPORT else "copying the snapshot"
        is_used = bool(specs_of(current_view(self._services), self._app))
        return {
            Phase.SAVING: "taking a snapshot",
            Phase.COPYING: f"{filling} on {node}",
            Phase.STOPPING: "stopping the app and taking a final snapshot" if is_used else "closing the volumes",
            Phase.FINISHING: f"copying the last changes to {node}" if kind is OperationKind.MOVE else "switching over",
        }[phase]

    async def _until_healthy(self, node: NodeId) -> bool:
        """Wait for the volumes' apps on a node. Return False if one is not healthy, or none is meant to run."""
        view = current_view(self._services)
        apps = [app for app in running_users(view, self._app) if view.apps[app].replicas]
        return all([await self._until_app_is_healthy(app, node) for app in apps]) and bool(apps)

    async def _until_app_is_healthy(self, app: str, node: NodeId) -> bool:
        services = self._services
        with trio.move_on_after(START_S):
            while True:
                seen, view = services.change_signal.count, current_view(services)
                if app not in running_users(view, self._app) or not view.apps[app].replicas:
                    return False
                conditions = _conditions(view, app, node)
                if Condition.HEALTHY in conditions:
                    return True
                if conditions == {Condition.FAILED}:
                    break
                self._show("starting", f"starting {app} on {self.line['node']}")
                await services.change_signal.wait_after(seen)
        self.line["warnings"].append(f"{app} is not running yet; see `freecloud apps why {app}`")
        return False


def _conditions(view: ClusterView, app: str, node: NodeId | None = None) -> set[Condition]:
    placed = (each for each in view.assignments.values() if each.app == app and node in (None, each.node))
    return {condition_of(view, each) for each in placed}
