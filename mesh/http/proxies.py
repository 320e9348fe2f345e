"""Trusted reverse proxies: which addresses they have, and what their X-Forwarded-* headers say."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from typing import Protocol

from mesh.http.messages import Endpoints, RequestHead, tokens_of

Address = ipaddress.IPv4Address | ipaddress.IPv6Address

THIS_MACHINE = ("127.0.0.1", "::1")
"""The addresses of the owner's own programs, which a proxy on the same machine shares with them."""


class Network(Protocol):
    """A set of IP addresses, such as a CIDR range."""

    def __contains__(self, address: Address, /) -> bool: ...

    def __hash__(self) -> int: ...


def plain_address(address: str) -> Address:
    """Parse an IP address without its zone. A dual-stack listener reports 10.0.0.1 as ::ffff:10.0.0.1.

    Raises:
        ValueError: It is not an IP address.
    """
    parsed = ipaddress.ip_address(address.partition("%")[0])
    return getattr(parsed, "ipv4_mapped", None) or parsed


def is_within(address: str, networks: Iterable[Network]) -> bool:
    """Check whether the address of a connection's peer belongs to one of the networks."""
    plain = plain_address(address)
    return any(plain in network for network in networks)


def client_scheme(request: RequestHead, endpoints: Endpoints) -> str:
    """Return the scheme that the client used, "http" or "https". A trusted proxy's X-Forwarded-Proto is honoured."""
    if endpoints.is_proxy and (schemes := tokens_of(request.headers, b"x-forwarded-proto")):
        return "https" if schemes[0] in (b"https", b"wss") else "http"
    return endpoints.scheme


def forwarded_fields(request: RequestHead) -> dict[bytes, bytes]:
    """Return a request's X-Forwarded-* headers, with repeated ones joined by commas."""
    found: dict[bytes, bytes] = {}
    for name, value in request.headers:
        # A proxy replaces X-Forwarded-For but passes on a client's X-Forwarded_For, which WSGI takes for the same.
        if name.startswith(b"x-forwarded-") and b"_" not in name and value:
            found[name] = found[name] + b", " + value if name in found else value
    return found
