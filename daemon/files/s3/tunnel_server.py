"""Serves S3 to apps on hosted nodes, through tunnels. `daemon.edge.untrusted.bucket_tunnel` is the other end.

A hosted node may use only the keys of the apps that are assigned to it. Any other key is unknown there, and unsigned
requests are refused. A key is checked again during a transfer, so a transfer ends when its app leaves the node.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_state import LedgerState
from daemon.cluster.core import NodeCore
from daemon.config.serving_limits import for_api
from daemon.edge.untrusted.order_contents import permitted_replicas
from daemon.files.s3.port import S3Port
from mesh.http.asgi import asgi_handler
from mesh.http.messages import Endpoints
from mesh.http.server import HttpServer
from mesh.names import NodeId
from mesh.rpc.tunnel import Tunnel
from scheduler.manifest.manifest import bucket_secret

CONNECTIONS_MAX = 64
"""Of one hosted node on one trusted node. Idle ones make room for new ones."""


def keys_on(state: LedgerState, node_id: NodeId) -> set[str]:
    """Return the records of the access keys that a hosted node's orders carry."""
    manifests = (manifest for _, manifest in permitted_replicas(state, node_id))
    return {bucket_secret(each.name, each.bucket) for each in manifests if each.hosted and each.bucket}


class _AssignedKeys:
    """Caches `keys_on`, because a transfer asks for every piece."""

    def __init__(self, ledger: Ledger, node_id: NodeId) -> None:
        self._ledger = ledger
        self._node_id = node_id
        self._records: set[str] = set()
        self._read_at = -1

    def admits(self, record: str) -> bool:
        state = self._ledger.state
        if self._read_at != state.change_count:
            self._records, self._read_at = keys_on(state, self._node_id), state.change_count
        return record in self._records


class S3TunnelServer:
    """Runs one HTTP server for each hosted node that has used the tunnel."""

    def __init__(self, core: NodeCore, port: S3Port) -> None:
        self._core = core
        self._port = port
        self._servers: dict[NodeId, HttpServer] = {}

    async def serve(self, node_id: NodeId, tunnel: Tunnel) -> None:
        """Serve a connection of a hosted node. Raises like `HttpServer.serve_tunnel`."""
        core = self._core
        if node_id not in self._servers:
            self._servers = {each: server for each, server in self._servers.items() if each in core.ledger.state.hosted}
            application = self._port.restricted(_AssignedKeys(core.ledger, node_id).admits)
            limits = replace(for_api(core.config.limits), connections_max=CONNECTIONS_MAX)
            self._servers[node_id] = HttpServer(
                asgi_handler(application), limits, shed=core.headroom.refusal, is_memory_low=core.headroom.is_tight
            )
        await self._servers[node_id].serve_tunnel(tunnel, Endpoints())
