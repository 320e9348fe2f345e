"""Detects and explains invites and joins that cannot work because a node listens only on loopback.

By default a node listens on loopback, and advertises its listening address to its peers.
"""

from __future__ import annotations

import socket

from daemon.config.config import DEFAULT_ADDRESS, Config, is_loopback, split_address
from mesh.errors import UnreachableError, UsageError
from mesh.security.invite import InviteToken

FROM_HERE_ONLY = (
    "this node listens only on loopback, so the token works only on this machine; to add other machines, run "
    "`freecloud down`, then `freecloud up --listen ADDRESS:PORT` with an address that they can reach"
)

URL_NOT_YET = "the token does not contain this node's public URL, because the mesh has not recorded it yet; try again"

PORTS_TRIED = 100
"""One machine may run several nodes, of this mesh or of others."""

LISTEN_TO_OTHERS = "restart the inviting node with `--listen ADDRESS:PORT` and create a new token"


def check_within_reach(config: Config, mesh_address: str, token: InviteToken) -> None:
    """Refuse a join that could not work, before the token is used. May ask the resolver: call it in a worker thread.

    Raises:
        UnreachableError: The token leads back to this very node.
        UsageError: The mesh is on other machines, and they could not call this one.
    """
    if token.urls:  # a gateway links or relays to a node that nobody can call
        return
    addresses = [address for pin in token.pins for address in pin.addresses]
    if addresses == [mesh_address]:
        raise UnreachableError(
            f"the token works only on the machine that created it: its address {mesh_address} is this node's own",
            hint=LISTEN_TO_OTHERS,
        )
    was_told = config.listen is not None or config.advertise is not None or bool(config.network.public_url)
    if was_told or not is_loopback(mesh_address) or any(is_loopback(address) for address in addresses):
        return
    raise UsageError(
        f"the mesh is at {addresses[0]}, but this node would listen only on loopback",
        hint=f"give an address that the other nodes can reach: --listen {own_address_towards(addresses[0])}",
    )


def invite_notices(config: Config, mesh_address: str, token: InviteToken | None = None) -> list[str]:
    """What whoever makes a token should know of it; a node behind a forwarded port listens on loopback, too."""
    if token is not None and not all(map(is_loopback, token.urls)):
        return []
    if token is not None and config.network.public_url and not token.urls:
        return [URL_NOT_YET]
    return [FROM_HERE_ONLY] if is_loopback(config.advertise or mesh_address) else []


def explained(error: UnreachableError, token: InviteToken) -> UnreachableError:
    """Why a join reached nobody: with a token of another machine's loopback that is no wonder, and waiting no use."""
    if token.urls or not all(is_loopback(address) for pin in token.pins for address in pin.addresses):
        return error
    why = "the token has a loopback address, so it works only on the machine that created it"
    return UnreachableError(error.what, why=why, hint=f"to join from another machine, {LISTEN_TO_OTHERS}")


def own_address_towards(address: str) -> str:
    """Where a node of this machine could listen for those there, on a port that is free; nothing is sent to find it."""
    wanted = split_address(DEFAULT_ADDRESS["mesh"])[1]
    host, port = split_address(address)
    try:
        family, kind, protocol, _, place = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind, protocol) as probe:
            probe.connect(place)
            found = str(probe.getsockname()[0])
    except OSError:
        return f"ADDRESS:{wanted}"
    free = next((port for port in range(wanted, wanted + PORTS_TRIED) if _is_free(family, found, port)), wanted)
    return f"[{found}]:{free}" if ":" in found else f"{found}:{free}"


def _is_free(family: int, host: str, port: int) -> bool:
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True
