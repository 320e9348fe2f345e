"""Looks for data that no volume keeps in the folders of replicas: on request, at a replica's end, and regularly."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from consensus.ledger.records import Assignment, ReleaseState
from daemon.apps.volumes.messages import KEEP_FILES, KeepFiles, KeptFiles
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from gossip.record import ReplicaHealth
from mesh.errors import ConflictError, FailedError, FreecloudError, OutcomeUnknown, UnavailableError, UpgradeNeeded
from mesh.faults import Isolation
from mesh.rpc.server import Caller, RpcServer
from scheduler.agent.context import RunRole
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.runner import Runner
from scheduler.manifest.manifest import STATIC, Manifest, VolumeSpec, decode_manifest
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from daemon.apps.volumes.keeper import Keeper
    from daemon.apps.volumes.layer_keeper import LayerKeeper
    from scheduler.agent.replica import Replica
    from scheduler.volumes.attachments import Attachments

LOOK_EVERY_S = 60.0
LOOK_SHARE_MAX = 0.01
"""Of one core. The regular look is rarer on a node with large folders."""

APPS_AT_ONCE = 4
ANSWER_S = 10.0
KEEP_S = 2 * 3600.0
NAMES_MAX, NAME_CHARACTERS_MAX = 5, 200


class WrittenData:
    """Asks any node about the folder of a replica, and answers for those on this node."""

    def __init__(
        self, core: NodeCore, runner: Runner, attachments: Callable[[], Attachments], server: RpcServer
    ) -> None:
        self._core = core
        self._runner = runner
        self._attachments = attachments
        self._loaded: Keeper | None = None
        self._layer_keeper: LayerKeeper | None = None
        self._failures: dict[str, str] = {}  # the last one of the regular look, by replica
        self._unkept: dict[str, str] = {}  # a file with data, by replica, for apps that have several
        server.register(KEEP_FILES, self._serve)

    @property
    def _keeper(self) -> Keeper:
        if self._loaded is None:
            from daemon.apps.volumes.keeper import Keeper

            self._loaded = Keeper(self._core, self._runner, self._attachments)
        return self._loaded

    @property
    def layer_keeper(self) -> LayerKeeper:
        if self._layer_keeper is None:
            from daemon.apps.volumes.layer_keeper import LayerKeeper

            self._layer_keeper = LayerKeeper(self._core, self._runner, self._attachments)
        return self._layer_keeper

    def replicas_of(self, app: str, *, containers: bool = False) -> list[Assignment]:
        """Return an app's process replicas, or else its containers, on trusted nodes that are up, the oldest first."""
        state, found = self._core.ledger.state, []
        for assignment in state.assignments.values():
            release = state.releases.get((app, assignment.release))
            if assignment.app != app or release is None:
                continue
            manifest = decode_manifest(release.manifest)
            if not (manifest.container is not None if containers else _is_process(manifest)):
                continue
            if state.members[assignment.node].trusted and observed(self._core, assignment.node).state == "alive":
                found.append(assignment)
        return sorted(found, key=lambda each: each.index)

    async def ask(
        self, replica: Assignment, *, may_keep: bool, wanted: Sequence[VolumeSpec] = (), ignored: Sequence[str] = ()
    ) -> KeptFiles:
        """Have a replica's node look at its folder, and give its data a volume if it may.

        Raises:
            UnavailableError: The node does not answer.
            UpgradeNeeded: The mesh still has a node of the previous release.
            FailedError: The data cannot be kept.
        """
        request, result = KeepFiles(replica.replica_id, may_keep, tuple(wanted), tuple(ignored)), KeptFiles()
        with trio.move_on_after(ANSWER_S) as silence:
            call = self._core.peers.stream(replica.node, KEEP_FILES, request, deadline=deadline_in(KEEP_S))
            try:
                async with call as lines:
                    async for result in lines:  # noqa: B007 - the last one counts
                        silence.deadline = deadline_in(KEEP_S)
            except OutcomeUnknown as error:  # the request can safely be repeated, so its outcome does not matter
                raise UnavailableError(f"the node of replica {replica.replica_id} stopped answering") from error
        if silence.cancelled_caught:
            raise UnavailableError(f"the node of replica {replica.replica_id} does not answer")
        if result.added:
            await self._core.ledger.read_barrier(deadline=deadline_in(ANSWER_S))
        return result

    async def keep_if_possible(self, app: str) -> None:
        """Give the data of an app with one replica a volume. If that fails, the replica's end tries again."""
        if self._may_keep(app) and (replicas := self.replicas_of(app) or self.replicas_of(app, containers=True)):
            try:
                await self.ask(replicas[0], may_keep=True)
            except UpgradeNeeded:
                return
            except FreecloudError as error:
                self._core.events.add("volume.failed", f"cannot keep the files that {app} has written: {error}")

    async def before_stop(self, app: str) -> None:
        """Give volumes to a container's data. A process app gets them when its replica has ended."""
        if self.replicas_of(app, containers=True):
            await self.keep_if_possible(app)

    async def keep_all(self, apps: Iterable[str]) -> None:
        """Call `keep_if_possible` for several apps, a few at a time."""
        turns = trio.CapacityLimiter(APPS_AT_ONCE)

        async def keep(app: str) -> None:
            async with turns:
                await self.keep_if_possible(app)

        async with trio.open_nursery() as nursery:
            for app in set(apps):
                nursery.start_soon(keep, app)

    async def keep_ended(self, plan: ReplicaPlan, folder: ReplicaFolder) -> tuple[VolumeSpec, ...]:
        """See `scheduler.agent.context.Volumes`."""
        from scheduler.agent.written_files import written_files

        if any(each.is_merged or each.is_file or each.is_found for each in plan.volumes):
            await self._attachments().collect(plan.volume_app)  # unlike `release`, it fails if a file is not collected
        record = self._core.ledger.state.volumes.apps.get(plan.volume_app)
        created = [each for each in plan.volumes if record is not None and record.volume(each.name) is not None]
        plan = replace(plan, volumes=tuple(created))
        assignment = self._core.ledger.state.assignments.get(plan.replica_id)
        is_assigned = assignment is not None and assignment.index == plan.assignment_index
        if is_assigned or not self._may_keep(plan.app):
            return plan.volumes
        try:
            if data := (await written_files(plan, self._runner.context, folder)).data:
                return await self._keeper.keep_ended(plan, folder, data)
        except (FreecloudError, OSError) as error:  # they stay in the folder, for a successor or to be set aside
            self._core.events.add("volume.failed", f"cannot keep the files of {plan.replica_id} in a volume: {error}")
        return plan.volumes

    async def link_databases(self, plan: ReplicaPlan, role: RunRole) -> None:
        """Make the SQLite databases of the replicas on a run's volumes safe to open from that run's folder."""
        for replica in self._runner.replicas():
            is_predecessor = role == "replica" and replica.plan.app == plan.app
            if replica.plan.volume_app == plan.volume_app and not is_predecessor and not replica.retiring:
                await self._keeper.link_databases(replica)

    async def run(self) -> None:
        """Look at each lone replica regularly, so that its data gets snapshots and keeps the app on this node."""
        pause_s = LOOK_EVERY_S
        while True:
            await trio.sleep(pause_s)
            began = trio.current_time()
            replicas = [each for each in self._runner.replicas() if self._is_settled(each)]
            self._failures = {key: text for key, text in self._failures.items() if self._runner.replica(key)}
            has_restarted = False
            for replica in replicas:
                with Isolation(f"looking at the folder of {replica.plan.replica_id}"), suppress(UpgradeNeeded):
                    has_restarted |= await self._look_at(replica)
            with Isolation("looking at the folders of apps with several replicas"):
                self._unkept = await self._find_unkept()
            if not has_restarted:
                pause_s = min(max(LOOK_EVERY_S, (trio.current_time() - began) / LOOK_SHARE_MAX), 5 * LOOK_EVERY_S)

    async def _look_at(self, replica: Replica) -> bool:
        replica_id = replica.plan.replica_id
        if replica.commands.is_in_use:  # it could not restart, so it waits for the next look
            return False
        try:
            if replica.plan.container is None:
                has_added = bool(await self._keeper.keep(replica, ()))
            else:
                has_added = bool(await self.layer_keeper.keep(replica))
        except (ConflictError, FailedError, UnavailableError, OSError) as error:
            text = f"cannot keep the files that {replica.plan.app} has written: {error}"
            if self._failures.get(replica_id) != text:
                self._failures[replica_id] = text
                self._core.events.add("volume.failed", text)
            return False
        self._failures.pop(replica_id, None)
        return has_added

    async def _find_unkept(self) -> dict[str, str]:
        """Return a file with data for each replica of a process app that has too many replicas for a volume."""
        found = {}
        for replica in self._runner.replicas():
            if replica.report.health is ReplicaHealth.HEALTHY and self._has_several_replicas(replica.plan.app):
                from scheduler.agent.written_files import written_files

                if data := (await written_files(replica.plan, self._runner.context, replica.folder)).data:
                    found[replica.plan.replica_id] = _printable(data[0])
        return found

    def _has_several_replicas(self, app: str) -> bool:
        """Return whether that is so for a process app whose owner has not given up its files."""
        state = self._core.ledger.state
        if (known := state.apps.get(app)) is None or known.replicas < 2:
            return False
        manifest = decode_manifest(state.releases[app, known.current].manifest)
        return _is_process(manifest) and not manifest.discards_files and manifest.installation is None

    def warnings(self) -> list[str]:
        """Return why the regular look could not give a volume to the data of this node's replicas."""
        texts = [text for replica_id, text in self._failures.items() if self._runner.replica(replica_id) is not None]
        for replica_id, path in self._unkept.items():
            replica = self._runner.replica(replica_id)
            if replica is not None and self._has_several_replicas(app := replica.plan.app):
                texts.append(
                    f"replica {replica_id} has data that no volume keeps and no other replica sees, such as {path}; "
                    f"run `freecloud apps scale {app} --replicas 1`, or set `volumes: {{}}` if the files may go"
                )
        return texts

    def _is_settled(self, replica: Replica) -> bool:
        app, state = replica.plan.app, self._core.ledger.state
        if replica.report.health is not ReplicaHealth.HEALTHY or not self._may_keep(app):
            return False
        count = sum(each.app == app for each in state.assignments.values())
        return count == 1 and state.apps[app].state is not ReleaseState.ROLLING

    def _may_keep(self, app: str) -> bool:
        from scheduler.manifest.found_volumes import volume_obstacle
        from scheduler.manifest.image_volumes import gives_up_files, own_volume_obstacle

        state = self._core.ledger.state
        if (known := state.apps.get(app)) is None:
            return False
        manifest = decode_manifest(state.releases[app, known.current].manifest)
        if manifest.installation is not None:  # a catalog entry states its volumes, and other files may hold secrets
            return False
        if manifest.container is not None:
            return not gives_up_files(manifest) and not own_volume_obstacle(manifest, known.replicas)
        return _is_process(manifest) and not manifest.discards_files and not volume_obstacle(manifest, known.replicas)

    async def _serve(self, caller: Caller, request: KeepFiles) -> AsyncIterator[KeptFiles]:
        yield KeptFiles()
        try:
            found = await self._answer_for_kept_folder(request) or await self._answer_for_replica(request)
        except OSError as error:
            raise FailedError(f"cannot read the folder of replica {request.replica_id}", why=str(error)) from error
        if found is not None:
            yield found

    async def _answer_for_kept_folder(self, request: KeepFiles) -> KeptFiles | None:
        """Answer for a replica whose data is still in its earlier folder, as shortly after `down` and `up`."""
        from daemon.apps.volumes.keeper import describe
        from scheduler.agent.written_files import written_files

        assignment = self._core.ledger.state.assignments.get(request.replica_id)
        if assignment is None:
            return None
        async with self._runner.context.kept().awaited(assignment.app) as folders:
            kept = next((each for each in folders if each.replica_id == request.replica_id), None)
            if kept is None or kept.plan is None:
                return None
            data = (await written_files(kept.plan, self._runner.context, kept.folder)).data
            if not data:
                return None
            if not request.may_keep:
                return _listed(data)
            volumes = await self._keeper.keep_ended(kept.plan, kept.folder, data)
            added = [each for each in volumes if each not in kept.plan.volumes]
            return KeptFiles(added=tuple(describe(assignment.app, each) for each in added))

    async def _answer_for_replica(self, request: KeepFiles) -> KeptFiles | None:
        from daemon.apps.volumes.keeper import describe
        from scheduler.agent.written_files import written_files

        replica = self._runner.replica(request.replica_id)
        if replica is None or replica.retiring:
            return None
        if replica.plan.container is not None:
            if request.may_keep:
                return KeptFiles(added=tuple(await self.layer_keeper.keep(replica, request.ignored)))
            names, count = await self.layer_keeper.unkept(replica, request.ignored)
            return replace(_listed(names), count=count)
        if not request.may_keep:
            return _listed((await written_files(replica.plan, self._runner.context, replica.folder)).data)
        added = await self._keeper.keep(replica, request.wanted)
        return KeptFiles(added=tuple(describe(replica.plan.volume_app or replica.plan.app, each) for each in added))


def _listed(data: Sequence[str]) -> KeptFiles:
    return KeptFiles(names=tuple(map(_printable, data[:NAMES_MAX])), count=len(data))


def _is_process(manifest: Manifest) -> bool:
    return manifest.container is None and manifest.runtime != STATIC


def _printable(path: str) -> str:
    return "".join(char if char.isprintable() else "?" for char in path[:NAME_CHARACTERS_MAX])
