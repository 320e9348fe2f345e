"""RPC interfaces that let the same driver code serve any Raft group.

The cluster-state group uses `Peers` and `RpcServer` directly; other groups use `consensus.groups.calls.GroupCalls`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol

from mesh.link.methods import Caller, Method
from mesh.loop.batch import Batch
from mesh.names import NodeId


class RpcCaller(Protocol):
    """The RPC client methods that a group's drivers need; see `mesh.peers.peers.Peers`."""

    batch: Batch

    def silent_s(self, node_id: NodeId) -> float: ...

    async def call[RequestT, ResponseT](
        self, node_id: NodeId, method: Method[RequestT, ResponseT], request: RequestT, *, deadline: float
    ) -> ResponseT: ...


class RpcRegistry(Protocol):
    """The RPC server methods that a group's drivers need; see `mesh.rpc.server.RpcServer`."""

    def register[RequestT, ResponseT](
        self, method: Method[RequestT, ResponseT], handler: Callable[[Caller, RequestT], Awaitable[ResponseT]]
    ) -> None: ...

    def register_inline[RequestT, ResponseT](
        self,
        method: Method[RequestT, ResponseT],
        handler: Callable[[Caller, RequestT, Callable[[ResponseT], None]], None],
    ) -> None: ...
