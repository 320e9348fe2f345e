"""The entry point for public buckets and CDNs on a trusted node. It imports the implementation on first use."""

from __future__ import annotations

from typing import TYPE_CHECKING

from consensus.ledger.ledger_entries import RemoveSecret
from daemon.cluster.core import NodeCore
from daemon.files.cdn.messages import COUNTS, PREFIX, Counts
from mesh.rpc.server import Caller, RpcServer
from storage.objects.service import Files

if TYPE_CHECKING:
    from daemon.files.cdn.directory import Directory
    from daemon.files.cdn.purger import Purger


class Cdn:
    def __init__(self, core: NodeCore, files: Files, server: RpcServer) -> None:
        self._core = core
        self._files = files
        self._directory: Directory | None = None
        self._purger: Purger | None = None
        server.register(COUNTS, self._counts)
        files.on_hidden = self._forget

    async def _forget(self, bucket_id: str, deadline: float) -> None:
        """Delete the settings of a removed bucket at once. They would otherwise stay as long as its old copies."""
        await self._core.ledger.read_barrier(deadline=deadline)
        if PREFIX + bucket_id in self._core.ledger.state.secrets:
            await self._core.ledger.propose(RemoveSecret(PREFIX + bucket_id), deadline=deadline)

    async def run(self) -> None:
        core = self._core
        while not any(name.startswith(PREFIX) for name in core.ledger.state.secrets):
            await core.change_signal.wait_after(core.change_signal.count)
        self.purger()
        await self.directory().run()

    def directory(self) -> Directory:
        if self._directory is None:
            from daemon.files.cdn.directory import Directory

            self._directory = Directory(self._core, self, self._files)
        return self._directory

    def purger(self) -> Purger:
        if self._purger is None:
            from daemon.files.cdn.purger import Purger

            self._purger = Purger(self._core, self._files, self.directory())
            self._files.indexes.on_change = self._purger.note_change
        return self._purger

    def access(self, bucket_id: str) -> tuple[bool, bool]:
        """Return whether a bucket is public, and whether it is a website."""
        has_record = PREFIX + bucket_id in self._core.ledger.state.secrets
        settings = self.directory().by_id(bucket_id) if has_record else None
        return (settings.is_public, settings.is_website) if settings else (False, False)

    def is_exempt(self, address: str) -> bool:
        """Check whether a client's address is listed as that of a CDN."""
        return self._directory is not None and self._directory.is_exempt(address)

    def warnings(self) -> list[str]:
        return self._purger.warnings() if self._purger else []

    async def _counts(self, caller: Caller, request: Counts) -> Counts:
        return Counts(request.bucket_id, self.purger().counts_as_json(request.bucket_id))
