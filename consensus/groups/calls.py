"""RPCs for the object index's Raft groups: the cluster-state group's methods, tagged with a group number."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from mesh.dataclass import dataclass
from mesh.errors import MissingError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec

CALLS = Codec()


@CALLS.message("group.request")
@dataclass(frozen=True, slots=True)
class GroupRequest:
    group: int
    method: str
    request: bytes


@CALLS.message("group.answer")
@dataclass(frozen=True, slots=True)
class GroupAnswer:
    epoch: int  # the group's epoch on the responder; indexes of different epochs are not comparable
    answer: bytes


_SHAPE = GroupRequest, GroupAnswer, CALLS, Role.TRUSTED
CALL = Method("group.call", *_SHAPE, Priority.CONTROL, CallType.UNARY, early=True)
PROMPT = Method("group.prompt", *_SHAPE, Priority.CONTROL, CallType.UNARY, early=True)
BULK = Method("group.bulk", *_SHAPE, Priority.BULK, CallType.UNARY, early=True, has_large_response=True)


class GroupCalls:
    """The RPC client and server of one Raft group; implements `RpcCaller` and `RpcRegistry`.

    Args:
        number: The group number.
        peers: Sends requests to other nodes.
        epoch: Returns the group's local epoch.
    """

    def __init__(self, number: int, peers: Peers, epoch: Callable[[], int]) -> None:
        self._number = number
        self._epoch = epoch
        self.newest_epoch = 0
        """The newest epoch of this group seen in any response."""
        self._peers = peers
        self.batch = peers.batch
        self.handlers: dict[tuple[str, str], tuple[Method[Any, Any], Callable[..., Any]]] = {}
        """The registered handlers, keyed by the names of the envelope method and the inner method."""
        self._envelopes: dict[str, Method[GroupRequest, GroupAnswer]] = {}

    def register[RequestT, ResponseT](
        self, method: Method[RequestT, ResponseT], handler: Callable[[Caller, RequestT], Awaitable[ResponseT]]
    ) -> None:
        self._register(BULK if method.priority is Priority.BULK else CALL, method, handler)

    def register_inline[RequestT, ResponseT](
        self,
        method: Method[RequestT, ResponseT],
        handler: Callable[[Caller, RequestT, Callable[[ResponseT], None]], None],
    ) -> None:
        self._register(PROMPT, method, handler)

    def _register(
        self, envelope: Method[GroupRequest, GroupAnswer], method: Method[Any, Any], handler: Callable[..., Any]
    ) -> None:
        assert method.role is envelope.role, "whoever may ask for the one may ask for the other"
        self._envelopes[method.name] = envelope
        self.handlers[envelope.name, method.name] = method, handler

    def silent_s(self, node_id: NodeId) -> float:
        return self._peers.silent_s(node_id)

    async def call[RequestT, ResponseT](
        self, node_id: NodeId, method: Method[RequestT, ResponseT], request: RequestT, *, deadline: float
    ) -> ResponseT:
        """Call a method of this group on a peer. The method must also be registered locally.

        Raises as `Peers.call`, and MissingError if the peer does not host the group.
        """
        wrapped = GroupRequest(self._number, method.name, method.codec.encode(request))
        response = await self._peers.call(node_id, self._envelopes[method.name], wrapped, deadline=deadline)
        self.newest_epoch = max(self.newest_epoch, response.epoch)
        return method.decode_response(response.answer)

    def answer(self, method: Method[Any, Any], response: object) -> GroupAnswer:
        """Encode an RPC response, tagged with the Raft group's epoch (which changes at each forced recovery)."""
        return GroupAnswer(self._epoch(), method.codec.encode(response))


class GroupRouter:
    """Routes incoming RPCs to the Raft group named in their envelope.

    Args:
        server: Where the RPC methods are registered.
        calls_of: Returns a group's handlers by number; None if the group does not run here.
    """

    def __init__(self, server: RpcServer, calls_of: Callable[[int], GroupCalls | None]) -> None:
        self._calls_of = calls_of
        server.register(CALL, lambda caller, wrapped: self._serve(CALL.name, caller, wrapped))
        server.register(BULK, lambda caller, wrapped: self._serve(BULK.name, caller, wrapped))
        server.register_inline(PROMPT, self._serve_prompt)

    def _find(self, envelope: str, wrapped: GroupRequest) -> tuple[GroupCalls, Method[Any, Any], Callable[..., Any]]:
        calls = self._calls_of(wrapped.group)
        if calls is None:
            raise MissingError(f"this node does not host Raft group {wrapped.group}")
        if (envelope, wrapped.method) not in calls.handlers:
            raise MissingError(
                f"unknown Raft group method {wrapped.method[:100]!r}", why="this node may run an older version"
            )
        return calls, *calls.handlers[envelope, wrapped.method]

    async def _serve(self, envelope: str, caller: Caller, wrapped: GroupRequest) -> GroupAnswer:
        calls, method, handler = self._find(envelope, wrapped)
        return calls.answer(method, await handler(caller, method.decode_request(wrapped.request)))

    def _serve_prompt(self, caller: Caller, wrapped: GroupRequest, reply: Callable[[GroupAnswer], None]) -> None:
        calls, method, handler = self._find(PROMPT.name, wrapped)
        handler(caller, method.decode_request(wrapped.request), lambda response: reply(calls.answer(method, response)))
