"""Which of a peer's addresses this node dials."""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence

from mesh.errors import UsageError
from mesh.peers.path_race import Path
from mesh.transports.address import is_url, parse_address
from mesh.transports.kinds import Transport

WEBSOCKET_HEAD_START_S = 1.0
"""A WebSocket attempt's lead over the next path. It takes four round trips to open, and five through a proxy."""

_PRIVATE_NAMES = (".localhost", ".local", ".lan", ".internal", ".home.arpa")


def path_to(address: str) -> Path:
    if is_url(address):
        return Path(Transport.WEBSOCKET, address, head_start_s=WEBSOCKET_HEAD_START_S)
    return Path(Transport.TCP, address)


def is_private(address: str) -> bool:
    """Return whether the address has a meaning only on one machine or in one private network.

    Host names are judged by their suffix and are not resolved.
    """
    try:
        host = parse_address(address).host.lower().removesuffix(".")
    except UsageError:
        return False
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return "." not in host or host.endswith(_PRIVATE_NAMES)
    return not (getattr(ip, "ipv4_mapped", None) or ip).is_global


def why_skipped(address: str, own: Sequence[str], *, dial_private: bool) -> str:
    """Return why this node does not dial a peer's address, or "" if it does."""
    if address in own:
        return f"{address} is also this node's own address"
    if not dial_private and is_private(address):
        return f"{address} is a private address, which a hosted node does not dial"
    return ""
