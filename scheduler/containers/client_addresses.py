"""Chooses the address under which a container sees a client of its published ports. No I/O."""

from __future__ import annotations

import hashlib
from functools import lru_cache
from ipaddress import IPv4Address, ip_network

from mesh.http.proxies import is_within, plain_address
from scheduler.containers.model import CONTAINER_ADDRESS

HIDDEN = (
    *map(ip_network, ("0.0.0.0/8", "10.0.2.0/24", "127.0.0.0/8", "198.19.255.0/24", "224.0.0.0/3")),
    *map(ip_network, ("::1", "fc00::/7", "fe80::/10")),
)
"""Addresses that mean something else in a container, where loopback is often trusted, and private IPv6 addresses."""

IPV6_CLIENTS = ip_network("44.128.0.0/16")
"""Amateur radio's range for tests. A container has no IPv6, and must not take such a client for a local one.

A reserved range would not do: Python's `is_private`, for one, is true for 240.0.0.0/4 and for 198.18.0.0/15.
"""


@lru_cache(maxsize=1024)
def seen_address(client: str) -> str:
    """Return an IPv4 address for a client's. All IPv6 clients of one /64 get the same one, on every node."""
    address = plain_address(client)
    if is_within(client, HIDDEN):
        return CONTAINER_ADDRESS
    if isinstance(address, IPv4Address):
        return str(address)
    number = int.from_bytes(hashlib.sha256(address.packed[:8]).digest()[:4], "big")
    return str(IPV6_CLIENTS[number % IPV6_CLIENTS.num_addresses])
