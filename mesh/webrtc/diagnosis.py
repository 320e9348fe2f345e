"""Predicts from two nodes' addresses and STUN results whether WebRTC can connect them, and explains failures."""

from __future__ import annotations

from ipaddress import IPv4Interface, IPv6Interface, ip_interface, ip_network
from typing import NamedTuple

from mesh.errors import ProtocolError, UnreachableError
from mesh.webrtc.service import STUN_HINT, Network, Stun

Interface = IPv4Interface | IPv6Interface

_PRIVATE = tuple(map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")))
_ANSWERED = (Stun.SAME_PORT, Stun.OTHER_PORT)

_PORT_HINT = "forward a TCP port to one of the nodes and set `--advertise`, or keep using the relay"


class Side(NamedTuple):
    name: str
    network: Network


def can_connect(one: Network, other: Network) -> bool:
    """Return whether WebRTC might connect two nodes, given their interface addresses and STUN results.

    This avoids starting the WebRTC child processes for a hopeless attempt. A NAT that changes the source port still
    gets an attempt, because one STUN server cannot show whether it is a symmetric NAT.

    Raises:
        ProtocolError: An interface address is invalid.
    """
    ours, theirs = _interfaces(one), _interfaces(other)
    if not ours or not theirs:
        return False
    if _share_a_subnet(ours, theirs) or (one.stun in _ANSWERED and other.stun in _ANSWERED):
        return True
    if Stun.SILENT in (one.stun, other.stun):
        return False
    return _reaches_public_address(ours, theirs) or _reaches_public_address(theirs, ours)


def explain(one: Side, other: Side) -> UnreachableError:
    """Return an error with the most likely reason why two nodes cannot connect by WebRTC."""

    def having(result: Stun) -> str:
        return " and ".join(side.name for side in (one, other) if side.network.stun is result)

    if names := " and ".join(side.name for side in (one, other) if not side.network.interfaces):
        return UnreachableError(f"there is no network interface other than loopback on {names}")
    if names := having(Stun.SILENT):
        return UnreachableError(
            f"the STUN server did not answer {names}, so UDP is probably blocked",
            hint="allow outbound UDP, or check the `--stun` address",
        )
    if names := having(Stun.UNRESOLVED):
        return UnreachableError(
            f"no IPv4 address was found for the STUN server of {names}", hint="check the `--stun` address"
        )
    if names := having(Stun.NOT_SET):
        hint = STUN_HINT if one.network.stun is other.network.stun else f"restart {names} with `--stun HOST:PORT`"
        return UnreachableError(f"no STUN server is set on {names}", hint=hint)
    if names := having(Stun.OTHER_PORT):
        return UnreachableError(
            f"the NAT in front of {names} uses random ports, so hole punching failed", hint=_PORT_HINT
        )
    return UnreachableError(
        f"no UDP packets passed between {one.name} and {other.name}, although both reach their STUN server",
        why="a firewall or NAT drops them",
        hint=_PORT_HINT,
    )


def _interfaces(network: Network) -> set[Interface]:
    try:
        return {ip_interface(text) for text in network.interfaces}
    except ValueError:
        raise ProtocolError("the peer sent an invalid interface address") from None


def _share_a_subnet(ours: set[Interface], theirs: set[Interface]) -> bool:
    # An address that two machines both have, such as Docker's 172.17.0.1, does not lead from one to the other.
    return any(one.ip in other.network or other.ip in one.network for one in ours - theirs for other in theirs - ours)


def _reaches_public_address(sources: set[Interface], targets: set[Interface]) -> bool:
    """Return whether one node's interfaces (`sources`) can send to a public IP address among another's (`targets`).

    An IPv4 source may be behind NAT, but an IPv6 source must be public itself.
    """
    versions = {source.version for source in sources if source.version == 4 or _is_public(source)}
    return any(target.version in versions and _is_public(target) for target in targets)


def _is_public(interface: Interface) -> bool:
    return not any(interface.ip in network for network in _PRIVATE)
