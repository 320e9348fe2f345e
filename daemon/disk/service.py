"""Answers the requests about this node's disk. It loads the rest at first use."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from daemon.apps.images.service import ImageService
from daemon.disk.messages import MEASURE, PRUNE
from mesh.rpc.server import RpcServer
from storage.chunks.lazy_store import LazyChunkStore

if TYPE_CHECKING:
    from daemon.disk.local import LocalDisk


class DiskService:
    def __init__(self, images: ImageService, chunks: LazyChunkStore) -> None:
        self._images, self._chunks = images, chunks

    def register(self, server: RpcServer) -> None:
        server.register(MEASURE, lambda caller, request: self._local.measure())
        server.register(PRUNE, lambda caller, request: self._local.prune(everything=request.everything))

    @cached_property
    def _local(self) -> LocalDisk:
        from daemon.disk.local import LocalDisk

        return LocalDisk(self._images, self._chunks)
