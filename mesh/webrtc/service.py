"""The WebRTC transport's entry point and RPC methods. The rest of the package is imported on first use."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping
from enum import Enum
from typing import TYPE_CHECKING

import trio

from mesh.dataclass import dataclass
from mesh.errors import RefusedError, UnreachableError
from mesh.names import NodeId, Role
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.transports.stream import Stream
from mesh.versioned import Codec, Limits

if TYPE_CHECKING:
    from mesh.webrtc.negotiation import Negotiator

SDP_BYTES_MAX = 8 * 1024
INTERFACES_MAX = 32

STUN_HINT = "restart both nodes with `--stun HOST:PORT`"

CODEC = Codec(Limits(total_bytes_max=2 * SDP_BYTES_MAX, text_bytes_max=SDP_BYTES_MAX, items_max=INTERFACES_MAX))


class Stun(Enum):
    """The outcome of a node's STUN request: why it got no reply, or whether NAT changed its source port."""

    NOT_SET = "not-set"
    UNRESOLVED = "unresolved"  # its name has no IPv4 address
    SILENT = "silent"
    SAME_PORT = "same-port"  # the server saw the port that the request was sent from
    OTHER_PORT = "other-port"


@CODEC.message("webrtc.network")
@dataclass(frozen=True, slots=True)
class Network:
    """A node's interfaces and the result of its STUN request."""

    interfaces: tuple[str, ...]  # ADDRESS/PREFIX
    stun: Stun


@CODEC.message("webrtc.description")
@dataclass(frozen=True, slots=True)
class Description:
    """A WebRTC session description (an SDP offer or answer), with all of its ICE candidates."""

    sdp: str


CHECK = Method("webrtc.check", Network, Network, CODEC, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
CONNECT = Method("webrtc.connect", Description, Description, CODEC, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


class WebRtc:
    """The service that opens WebRTC data channels to other nodes and accepts theirs. It is active during `run`.

    A node uses WebRTC only if it has a STUN server or its mesh has a gateway (a node with a public URL). Otherwise its
    owner has not asked for connections across networks, so it opens no UDP port for them.

    Args:
        stun: The STUN server as `HOST:PORT`, or "" to contact none.
        is_enabled: False if the owner has turned WebRTC off.
        has_gateway: Returns whether the mesh has a gateway.
        name_of: Returns a member's name, for error messages.
        environment: The child process's environment.
    """

    def __init__(
        self,
        node_id: NodeId,
        peers: Peers,
        server: RpcServer,
        *,
        stun: str,
        is_enabled: bool = True,
        has_gateway: Callable[[], bool],
        name_of: Callable[[NodeId], str],
        environment: Mapping[str, str],
    ) -> None:
        self._node_id = node_id
        self._peers = peers
        self._stun = stun
        self._is_enabled = is_enabled
        self._has_gateway = has_gateway
        self._name_of = name_of
        self._environment = environment
        self._nursery: trio.Nursery | None = None
        self._negotiator: Negotiator | None = None
        server.register(CHECK, self._check)
        server.register(CONNECT, self._connect)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the WebRTC service until cancelled: manage the child process and serve inbound data channels."""
        async with trio.open_nursery() as self._nursery:
            try:
                task_status.started()
                await trio.sleep_forever()
            finally:
                self._nursery = self._negotiator = None

    async def open(self, peer: NodeId) -> Stream:
        """Open a data channel to a linked, trusted peer. The caller closes it.

        Raises:
            FreecloudError: No channel can be opened; the error gives the cause.
        """
        return await (await self._load()).open(peer)

    async def _check(self, caller: Caller, request: Network) -> Network:
        return await (await self._load()).check(request)

    async def _connect(self, caller: Caller, request: Description) -> Description:
        return Description(await (await self._load()).answer(caller.node_id, request.sdp))

    async def _load(self) -> Negotiator:
        if not self._is_enabled:
            name = self._name_of(self._node_id)
            raise RefusedError(f"WebRTC is turned off on {name}", hint=f"restart {name} with `--webrtc auto`")
        if not self._stun and not self._has_gateway():
            raise RefusedError(f"no STUN server is set on {self._name_of(self._node_id)}", hint=STUN_HINT)
        if self._negotiator is None:
            await trio.to_thread.run_sync(importlib.import_module, "mesh.webrtc.negotiation")
        if self._nursery is None:
            raise UnreachableError(f"{self._name_of(self._node_id)} is starting or stopping")
        if self._negotiator is None:
            from mesh.webrtc.negotiation import Negotiator

            self._negotiator = Negotiator(
                self._node_id, self._peers, self._nursery, self._stun, self._name_of, self._environment
            )
        return self._negotiator
