"""Tunnels from an untrusted gateway to a trusted node's ingress, which serves only public apps on them.

A tunnel carries ordinary HTTP requests in sequence. The trusted node treats them as requests from the internet, except
that it accepts the visitor's address that the gateway supplies.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable

from mesh.errors import ExhaustedError, UnavailableError
from mesh.http.messages import Endpoints, Via
from mesh.http.server import Shed
from mesh.http.streams import ByteStream
from mesh.names import NodeId, Role
from mesh.rpc.server import Caller, RpcServer
from mesh.rpc.tunnel import Tunnel

PUBLIC_KIND = "ingress-public"

TUNNELS_PER_GATEWAY_MAX = 256

UNKNOWN_CLIENT = ("0.0.0.0", 0)  # noqa: S104 - nothing listens there
"""The client of a request that names no visitor. Apps must not take it for a request from their own machine."""


def register_public_tunnels(
    server: RpcServer,
    serve: Callable[[ByteStream, Endpoints], Awaitable[None]],
    scheme_of: Callable[[NodeId], str],
    shed: Shed,
) -> None:
    """Answer the tunnels of untrusted gateways.

    Args:
        serve: Serves HTTP on a stream until it ends.
        scheme_of: Returns the scheme of a gateway's public URL.
        shed: Returns the refusal that requests would get now. The tunnel is then refused, so that the gateway tries
            another node instead of passing that refusal on to its visitor.
    """
    tunnels: Counter[NodeId] = Counter()

    async def answer(caller: Caller, header: bytes, tunnel: Tunnel) -> None:
        gateway = caller.node_id
        if refusal := shed():
            raise UnavailableError(refusal.what, why=refusal.why)
        if tunnels[gateway] >= TUNNELS_PER_GATEWAY_MAX:
            why = f"the limit is {TUNNELS_PER_GATEWAY_MAX}"
            raise ExhaustedError("the gateway has too many requests open on this node", why=why)
        tunnels[gateway] += 1
        try:
            await serve(tunnel, Endpoints(scheme_of(gateway), UNKNOWN_CLIENT, via=Via.GATEWAY, gateway=gateway))
        finally:
            tunnels[gateway] -= 1
            if not tunnels[gateway]:
                del tunnels[gateway]

    server.register_tunnel(PUBLIC_KIND, Role.MEMBER, answer)
