"""The entry point for copying file chunks to external storage buckets (remotes).

Every trusted node loads it. It imports the implementation only when the mesh has a remote.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from consensus.groups.service import Groups
from daemon.cluster.core import NodeCore
from daemon.files.remotes.messages import (
    EMPTY_RECORD_BYTES,
    FETCH,
    RECORD,
    REPORT,
    RemoteAnswer,
    RemoteRequest,
)
from mesh.rpc.server import Caller, RpcServer
from scheduler.bundles.transfer import BundleExchange
from storage.objects.service import Files
from storage.replication.replicator import ChunkReplicator

if TYPE_CHECKING:
    from daemon.files.remotes.manager import Manager


class RemoteService:
    def __init__(
        self,
        core: NodeCore,
        files: Files,
        groups: Groups,
        server: RpcServer,
        copies: ChunkReplicator,
        bundles: BundleExchange,
    ) -> None:
        self._bundles = bundles
        self._core = core
        self._files = files
        self._groups = groups
        self._copies = copies
        self._manager: Manager | None = None
        self._started = trio.Event()  # the chunk store runs by then
        server.register(REPORT, self._report)
        server.register(FETCH, self._fetch)

    async def run(self) -> None:
        core = self._core
        self._started.set()
        while not self.is_used():
            await core.change_signal.wait_after(core.change_signal.count)
        self.manager()

    def is_used(self) -> bool:
        record = self._core.ledger.state.secrets.get(RECORD)
        return record is not None and len(record.ciphertext) > EMPTY_RECORD_BYTES

    def manager(self) -> Manager:
        if self._manager is None:
            from daemon.files.remotes.manager import Manager

            self._manager = Manager(self._core, self._files, self._groups, self._copies, self._bundles)
            self._manager.refresh()
        return self._manager

    def warnings(self) -> list[str]:
        return self._manager.warnings() if self._manager else []

    async def _report(self, caller: Caller, request: RemoteRequest) -> RemoteAnswer:
        await self._started.wait()
        return await self.manager().serve_report(request, caller.deadline)

    async def _fetch(self, caller: Caller, request: RemoteRequest) -> RemoteAnswer:
        await self._started.wait()
        return await self.manager().serve_fetch(request, caller.deadline)
