"""The entry point to volumes for the replica runner and the API. It loads the rest when the mesh first has a volume."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from consensus.ledger.features.volume_records import AppVolumes, OperationKind, Reason, SnapshotPart
from daemon.apps.images.service import ImageService
from daemon.apps.packages.channel import Channel
from daemon.apps.volumes.messages import (
    FIND_FILES,
    GET_STORES,
    KEEP_LAYER,
    MESSAGES,
    PAUSE_TUNNEL,
    PIECE_BYTES,
    READ_FOLDER,
    STREAM_TUNNEL,
    TAKE_SNAPSHOT,
    FindFiles,
    FoundFiles,
    GetStores,
    KeepLayer,
    LayerFiles,
    Piece,
    ReadFolder,
    SnapshotTaken,
    Stores,
    TakeSnapshot,
)
from daemon.apps.volumes.stores.messages import INSPECT_STORE, READ_STORE, InspectStore, ReadStore, StoreFacts
from daemon.apps.volumes.written_data import WrittenData
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from mesh.errors import FailedError, MissingError, ProtocolError
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from scheduler.agent.context import RunRole
from scheduler.agent.kept.model import KeptFolder
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.agent.runner import Runner
from scheduler.manifest.manifest import VolumeSpec
from scheduler.replication.volume_model import NodeReport
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.runtime import Launch
from storage.objects.service import Files

if TYPE_CHECKING:
    from daemon.apps.volumes.node import VolumeNode
    from daemon.apps.volumes.replication.node import ReplicationNode
    from daemon.apps.volumes.stores.health import Health
    from daemon.apps.volumes.stores.overview import Reports
    from scheduler.planning.model import ClusterView

EXPORT_S = 24 * 3600.0
CONVERSION_S = 20.0
"""A request waits this long for a conversion. Its client waits for 30 s."""


class VolumeService:
    """Attaches volumes to this node's runs, and takes and reads snapshots of any node's volumes."""

    def __init__(
        self, core: NodeCore, runner: Runner, files: Files, channel: Channel, images: ImageService, server: RpcServer
    ) -> None:
        self._core = core
        self._runner = runner
        self._files = files
        self._channel = channel
        self._images = images
        self._loaded: VolumeNode | None = None
        self._loaded_replication: ReplicationNode | None = None
        self.written = WrittenData(core, runner, lambda: self._node.context.attachments, server)
        server.register(KEEP_LAYER, self._serve_layer)
        server.register(INSPECT_STORE, self._serve_inspection)
        server.register(READ_STORE, self._serve_store)
        server.register(TAKE_SNAPSHOT, self._serve_snapshot)
        server.register(READ_FOLDER, self._serve_folder)
        server.register(FIND_FILES, self._serve_files)
        server.register(GET_STORES, self._serve_stores)
        server.register_tunnel(STREAM_TUNNEL, Role.TRUSTED, self._serve_stream)
        server.register_tunnel(PAUSE_TUNNEL, Role.TRUSTED, self._serve_pause)

    @property
    def _node(self) -> VolumeNode:
        if self._loaded is None:
            from daemon.apps.volumes.node import make_node

            self._loaded = make_node(self._core, self._runner, self._files, self._channel, self._images)
        return self._loaded

    @property
    def _replication(self) -> ReplicationNode:
        if self._loaded_replication is None:
            from daemon.apps.volumes.replication.node import ReplicationNode

            self._loaded_replication = ReplicationNode(self._node.context)
            self._core.change_signal.notify()
        return self._loaded_replication

    async def run_replication(self) -> None:
        """Wait until the mesh has a replicated volume or this node a store, and then do its share until cancelled."""
        core, wait = self._core, self._core.change_signal.reader()
        if not any(core.home.volumes.glob("*/stores/*")):
            while self._loaded_replication is None and not self._has_stores():
                await wait(inf)
        await self._replication.run()

    def _has_stores(self) -> bool:
        state = self._core.ledger.state.volumes
        return bool(state.retired) or any(each.replication is not None for each in state.apps.values())

    async def replication_reports(self) -> dict[NodeId, NodeReport]:
        """Ask the nodes of all members now, and return the answers that arrived. It needs no quorum."""
        return await self._replication.watch.read() if self._has_stores() else {}

    def latest_replication_reports(self) -> dict[NodeId, NodeReport]:
        """Return the answers of a few seconds ago."""
        return {} if self._loaded_replication is None else self._loaded_replication.watch.latest()

    async def drain(self, show: Callable[[str], Awaitable[None]]) -> None:
        """Wait for a bounded time until the primaries have left this node, which `down` has drained."""
        if self._loaded_replication is not None:
            await self._loaded_replication.drain(show)

    async def prepare_stop(self, is_restart: bool) -> None:
        """Let this node's primaries outlive a restart of the daemon, or else have other nodes take them over."""
        if (replication := self._loaded_replication) is not None:
            await (replication.prepare_restart() if is_restart else replication.hand_over())

    async def stop_members(self) -> None:
        """End this node's member processes, because it has stopped its apps."""
        if self._loaded_replication is not None:
            await self._loaded_replication.stop()

    async def run(self) -> None:
        """Look after this node's volumes, and after the data that has none yet, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.written.run)
            await self._run_node()

    async def _run_node(self) -> None:
        """Wait until this node has work to do for a volume, and then do it."""
        core, wait = self._core, self._core.change_signal.reader()
        if not any(core.home.volumes.glob("*")):
            while self._loaded is None and not self._has_work():
                await wait(inf)
        await self._node.run()

    def _has_work(self) -> bool:
        state = self._core.ledger.state.volumes
        has_garbage = bool(state.dead_repositories) or any(each.operation.upload for each in state.outcomes)
        return bool(state.folders_on(self._core.identity.node_id)) or (has_garbage and self._core.ledger.is_leader)

    @asynccontextmanager
    async def attach(
        self,
        plan: ReplicaPlan,
        role: RunRole,
        work: Path | None,
        run_folder: Path,
        run_id: str,
        on_wait: Callable[[], None],
    ) -> AsyncIterator[Callable[[Launch], Launch]]:
        """See `scheduler.agent.context.Volumes`."""
        from scheduler.volumes.attachments import AttachRequest

        if role != "exec" and any(each.is_merged or each.is_found for each in plan.volumes):
            await self.written.link_databases(plan, role)
        request = AttachRequest(plan, role, work, run_folder, run_id, on_wait)
        async with self._node.context.attachments.attach(request) as with_volumes:
            yield with_volumes

    async def keep_ended(self, plan: ReplicaPlan, folder: ReplicaFolder) -> tuple[VolumeSpec, ...]:
        return await self.written.keep_ended(plan, folder)

    async def release(self, app: str) -> None:
        await self._node.context.attachments.release(app)

    async def set_aside(self, kept: KeptFolder) -> None:
        await self._node.set_aside(kept)

    async def repair_repository(self, record: AppVolumes, unreadable: Collection[str]) -> None:
        await self._node.repair_repository(record, unreadable)

    async def fence(self, app: str) -> None:
        await self._node.context.attachments.fence(app)

    def was_paused(self, app: str, since: float) -> bool:
        return self._loaded is not None and self._loaded.context.attachments.was_paused(app, since)

    async def wait_for_conversion(self, app: str) -> None:
        """Give a conversion time to end. No user has begun it, so it should not make a user's request fail."""
        wait, deadline = self._core.change_signal.reader(), deadline_in(CONVERSION_S)
        while trio.current_time() < deadline:
            record = self._core.ledger.state.volumes.apps.get(app)
            if record is None or record.operation is None or record.operation.kind is not OperationKind.CONVERT:
                return
            await wait(deadline)

    async def snapshot(self, app: str, reason: Reason, *, deadline: float) -> int:
        """Have the volumes' node take a snapshot. Return its number, or 0 if no volume was to be saved."""
        ledger, number = self._core.ledger, 0
        if (record := ledger.state.volumes.apps.get(app)) is None:
            raise MissingError(f"{app} has no volumes")
        request = TakeSnapshot(app, reason.value)
        async with self._core.peers.stream(record.node, TAKE_SNAPSHOT, request, deadline=deadline) as answers:
            async for answer in answers:
                number = answer.number
        await ledger.read_barrier(deadline=min(deadline, deadline_in(15)))
        return number

    @asynccontextmanager
    async def export(self, record: AppVolumes, part: SnapshotPart) -> AsyncIterator[AsyncIterator[bytes]]:
        """Yield a tar archive of one volume in a snapshot."""
        context = self._node.context
        async with (
            context.repositories.serve(record.repository) as repository,
            context.tools.dump(repository, part.restic_id, part.ownership) as archive,
        ):
            yield archive

    @asynccontextmanager
    async def export_folder(
        self, node: NodeId, app: str, name: str, folder: str
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        """Yield a tar archive of a folder that a node has set aside."""
        request = ReadFolder(app, name, folder)
        async with self._core.peers.stream(node, READ_FOLDER, request, deadline=deadline_in(EXPORT_S)) as pieces:
            yield _Contents(pieces)

    @asynccontextmanager
    async def export_store(self, node: NodeId, app: str, name: str, member: str) -> AsyncIterator[AsyncIterator[bytes]]:
        """Yield a tar archive of one volume in a store that a node keeps."""
        request = ReadStore(app, name, member)
        async with self._core.peers.stream(node, READ_STORE, request, deadline=deadline_in(EXPORT_S)) as pieces:
            yield _Contents(pieces)

    def healths(self, view: ClusterView, reports: Reports | None = None) -> dict[str, Health]:
        """Judge each app with replicated volumes, by these reports or else by the latest ones."""
        if all(record.replication is None for record in view.volumes.values()):
            return {}
        from daemon.apps.volumes.stores.overview import healths_of

        return healths_of(self._core, view, self.latest_replication_reports() if reports is None else reports)

    async def put_upload(self, chunks: AsyncIterable[bytes], *, for_containers: bool = False) -> str:
        """Store an archive for an import, and return its id. The leader deletes it when the import has ended."""
        return await self._node.context.repositories.put_upload(chunks, for_containers=for_containers)

    async def delete_upload(self, upload_id: str) -> None:
        await self._node.context.repositories.delete_upload(upload_id)

    async def _serve_stores(self, caller: Caller, request: GetStores) -> Stores:
        return Stores(self._replication.report())

    async def _serve_stream(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        await self._replication.serve_stream(caller.node_id, header, tunnel)

    async def _serve_layer(self, caller: Caller, request: KeepLayer) -> AsyncIterator[LayerFiles]:
        yield LayerFiles()
        if request.wanted or request.mounts:
            await self.written.layer_keeper.carry(request)
        else:
            yield await self.written.layer_keeper.look(request.app, request.paths)

    async def _serve_snapshot(self, caller: Caller, request: TakeSnapshot) -> AsyncIterator[SnapshotTaken]:
        yield SnapshotTaken(await self._node.snapshot(request.app, _reason_of(request)))

    async def _serve_pause(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        from daemon.apps.volumes.shared_pause import serve

        request = MESSAGES.decode(header, TakeSnapshot)
        await serve(tunnel, partial(self._node.snapshot, request.app, _reason_of(request)))

    async def _serve_files(self, caller: Caller, request: FindFiles) -> AsyncIterator[FoundFiles]:
        from scheduler.agent import app_tree
        from scheduler.volumes.calls import call

        attachments, stored = self._node.context.attachments, set[str]()
        record = self._core.ledger.state.volumes.apps.get(request.app)
        try:
            await attachments.collect(request.app)
            for spec in request.volumes:
                if record is not None and (volume := record.volume(spec.name)) is not None:
                    place = attachments.place(request.app, volume)
                    entries = await call(place.mount, app_tree.walk, place.content, ".")
                    stored.update(app_tree.join(spec.path, path) for path in entries)
        except OSError as error:
            raise FailedError(f"cannot read the volumes of {request.app}: {error}") from error
        yield FoundFiles(tuple(path for path in request.paths if path in stored))

    async def _serve_inspection(self, caller: Caller, request: InspectStore) -> AsyncIterator[StoreFacts]:
        from daemon.apps.volumes.stores.reading import inspect_store

        yield await inspect_store(self._node.context, request)

    def _serve_store(self, caller: Caller, request: ReadStore) -> AsyncIterator[Piece]:
        from daemon.apps.volumes.stores.reading import read_store

        return read_store(self._node.context, request)

    async def _serve_folder(self, caller: Caller, request: ReadFolder) -> AsyncIterator[Piece]:
        async with self._node.pack(request.app, request.name, request.folder) as archive:
            async for chunk in archive:
                for at in range(0, len(chunk), PIECE_BYTES):
                    yield Piece(bytes(chunk[at : at + PIECE_BYTES]))


def _reason_of(request: TakeSnapshot) -> Reason:
    for reason in (Reason.MANUAL, Reason.DEPLOY, Reason.BACKUP, Reason.CHECKPOINT):
        if reason.value == request.reason:
            return reason
    raise ProtocolError("invalid reason for a snapshot")


class _Contents:
    """Iterates over the bytes of a stream of pieces."""

    def __init__(self, pieces: AsyncIterator[Piece]) -> None:
        self._pieces = pieces

    def __aiter__(self) -> _Contents:
        return self

    async def __anext__(self) -> bytes:
        return (await anext(self._pieces)).content
