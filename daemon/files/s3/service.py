"""The entry point for a trusted node's S3-compatible API. It imports the implementation at the first request."""

from __future__ import annotations

import importlib
import socket
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import trio

from daemon.cluster.core import NodeCore
from daemon.config.config import Config, is_loopback
from daemon.config.listeners import trio_listener
from daemon.config.serving_limits import for_api
from daemon.documents.status import Addresses
from daemon.edge.untrusted.orders import S3_TUNNEL
from daemon.files.cdn.service import Cdn
from daemon.monitoring.export.service import Exports
from mesh.errors import UnavailableError
from mesh.http.asgi import Receive, Scope, Send, serve_asgi
from mesh.http.server import HttpServer
from mesh.names import Role
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel
from scheduler.manifest.manifest import BUCKET_KEY
from storage.chunks.lazy_store import LazyChunkStore
from storage.objects.service import Files
from storage.objects.versions import Versions

if TYPE_CHECKING:
    from daemon.files.s3.port import S3Port
    from daemon.files.s3.tunnel_server import S3TunnelServer

OpenSecrets = Callable[[tuple[str, ...]], Awaitable[Mapping[str, str]]]


class S3Service:
    def __init__(
        self, core: NodeCore, cdn: Cdn, chunks: LazyChunkStore, exports: Exports, files: Files, versions: Versions
    ) -> None:
        self._core = core
        self._cdn = cdn
        self._chunks = chunks
        self._exports = exports
        self._files = files
        self._versions = versions
        self._port: S3Port | None = None
        self._tunnels: S3TunnelServer | None = None

    def register(self, server: RpcServer) -> None:
        """Accept the S3 connections of apps on hosted nodes."""
        server.register_tunnel(S3_TUNNEL, Role.MEMBER, self._serve_tunnel)

    async def run(
        self, bound: socket.socket, task_status: trio.TaskStatus[HttpServer] = trio.TASK_STATUS_IGNORED
    ) -> None:
        core = self._core
        limits, room = replace(for_api(core.config.limits), allows_local_plain=True), core.headroom
        tls = None if is_loopback(core.addresses["s3"]) else core.api_tls.choose_for_s3
        serve = partial(serve_asgi, limits=limits, tls=tls, shed=room.refusal, is_memory_low=room.is_tight)
        serve = partial(serve, is_exempt=self._cdn.is_exempt)
        async with trio.open_nursery() as nursery:
            server = await nursery.start(serve, self._respond, [trio_listener(bound)])
            core.refusals.ask_http(server.statistics)
            task_status.started(server)

    async def _respond(self, scope: Scope, receive: Receive, send: Send) -> None:
        await (self._port or await self._load_port())(scope, receive, send)

    async def _serve_tunnel(self, caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        if caller.node_id not in self._core.ledger.state.hosted:
            raise UnavailableError("this node does not know the caller as a hosted node")
        port = await self._load_port()
        from daemon.files.s3.tunnel_server import S3TunnelServer

        self._tunnels = self._tunnels or S3TunnelServer(self._core, port)
        await self._tunnels.serve(caller.node_id, tunnel)

    async def _load_port(self) -> S3Port:
        if self._port is None:
            await trio.to_thread.run_sync(importlib.import_module, "daemon.files.s3.port")
            from daemon.files.s3.port import S3Port

            self._port = self._port or S3Port(
                self._core, self._cdn, self._chunks, self._exports, self._files, self._versions
            )
        return self._port


def with_buckets(open_secrets: OpenSecrets, config: Config, addresses: Addresses) -> OpenSecrets:
    """Wrap `open_secrets`, so that it replaces an app's access key with the variables that S3 clients read."""

    async def open_with_buckets(names: tuple[str, ...]) -> Mapping[str, str]:
        values = dict(await open_secrets(names))
        for name in names:
            if name.startswith(BUCKET_KEY):
                from daemon.files.s3.variables import bucket_variables

                values |= bucket_variables(values.pop(name), config, addresses)
        return values

    return open_with_buckets
