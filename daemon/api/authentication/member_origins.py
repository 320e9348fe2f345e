"""Derives the web origins (scheme, host, port) of the members' APIs from gossip, for the Origin check. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from urllib.parse import urlsplit

from daemon.config.config import is_loopback, split_address
from gossip.record import NodeRecord
from mesh.dataclass import dataclass
from mesh.names import NodeId

REMOVED_S = 3600.0
"""A removed node's dashboard can continue at other nodes for this long."""

WILDCARDS = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 (nothing binds to them here)
"""Addresses that mean every interface, and the loopback address among those."""

DEFAULT_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True, slots=True)
class _Addresses:
    api: str
    api_url: str
    ingress: str
    mesh: tuple[str, ...]


class MemberOrigins:
    """The web origins of the members' APIs, from which browsers may call this node.

    Members that are down or were removed recently still count.
    """

    def __init__(self) -> None:
        self._members: dict[NodeId, _Addresses] = {}
        self._removed_at: dict[NodeId, float] = {}
        self._admitted: frozenset[str] = frozenset()
        self.is_one_machine = True

    def admits(self, origin: str) -> bool:
        # On several machines, a loopback address does not identify a node: it is whatever runs beside the browser.
        return origin in self._admitted and (self.is_one_machine or not is_local(origin))

    def update(self, records: Sequence[NodeRecord], now: float) -> None:
        """Take in the records of all current members."""
        current = {
            each.node_id: _Addresses(each.api_address, each.api_url, each.ingress_address, each.mesh_addresses)
            for each in records
        }
        self._removed_at = {node: self._removed_at.get(node, now) for node in self._members if node not in current}
        members = {node: self._members[node] for node, at in self._removed_at.items() if now - at < REMOVED_S} | current
        if members == self._members:
            return
        self._members = members
        self.is_one_machine = len({_machine(address) for each in members.values() for address in each.mesh}) <= 1
        api = {each.api_url for each in members.values() if each.api_url}
        for each in members.values():
            api.update(_all_origins(each.api, each.mesh, [_scheme(each.api)]) if each.api else ())
        for each in current.values():  # an address that was an API's may serve apps by now
            api.difference_update(_all_origins(each.ingress, each.mesh, DEFAULT_PORTS) if each.ingress else ())
        self._admitted = frozenset(api)


def api_origins(address: str, mesh_addresses: Iterable[str]) -> list[str]:
    """Return the origins at which the dashboard looks for an API that listens at this address."""
    port = split_address(address)[1]
    return [_origin(_scheme(address), host, port) for host in _hosts(address, mesh_addresses)]


def is_local(origin: str) -> bool:
    """Return whether an origin names the browser's own machine."""
    return is_loopback(f"{urlsplit(origin).hostname}:0")


def _all_origins(address: str, mesh_addresses: Iterable[str], schemes: Iterable[str]) -> list[str]:
    """Return a listener's origins, including those that a user on its machine may type."""
    host, port = split_address(address)
    hosts = _hosts(address, mesh_addresses)
    if host in WILDCARDS or host in WILDCARDS.values():
        hosts += ["localhost", WILDCARDS.get(host, host)]
    return [_origin(scheme, each, port) for scheme in schemes for each in hosts]


def _hosts(address: str, mesh_addresses: Iterable[str]) -> list[str]:
    """List a listener's own host and, unless that is loopback, the hosts at which other nodes reach its machine."""
    listening = split_address(address)[0]
    if is_loopback(address):
        return [listening]
    others = [split_address(each)[0] for each in mesh_addresses if listening in WILDCARDS or not is_loopback(each)]
    return [host for host in (listening, *others) if host not in WILDCARDS]


def _origin(scheme: str, host: str, port: int) -> str:
    """Write an origin as a browser does."""
    name = f"[{host}]" if ":" in host else host
    return f"{scheme}://{name}".lower() + ("" if port == DEFAULT_PORTS[scheme] else f":{port}")


def _scheme(address: str) -> str:
    return "http" if is_loopback(address) else "https"


def _machine(address: str) -> str:
    return "localhost" if is_loopback(address) else split_address(address)[0]
