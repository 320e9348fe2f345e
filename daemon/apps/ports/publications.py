"""Derives from the cluster state the app that each published port leads to. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import count

from consensus.ledger.features.ports import live_releases
from consensus.ledger.ledger_state import LedgerState
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.port_keys import is_udp, port_number
from scheduler.ingress.guarded_apps import guards_in_force
from scheduler.manifest.manifest import decode_manifest
from scheduler.manifest.published import LOOPBACK_HOST, host_of, published
from scheduler.runtimes.socket_rules import RESOLVER


@dataclass(frozen=True, slots=True)
class Publication:
    """The destination of one published port."""

    app: str
    app_port: int
    is_public: bool  # gateways open the port too, and outside visitors may use it
    is_loopback: bool = False  # nodes open it only on 127.0.0.1
    host: str = ""  # the address that the manifest names, or "" for that of the node's ingress
    nodes: frozenset[NodeId] | None = None  # the only nodes that open it; None for all
    is_dns: bool = False  # it is port 53 of a container, which answers outside clients only with `expose_dns`
    udp_ports: frozenset[int] = frozenset()  # the container's ports to which any published UDP port leads

    def is_for(self, node: NodeId) -> bool:
        return self.nodes is None or node in self.nodes


def other_port_hint(port: int, inner: int, published: Iterable[int]) -> str:
    """Say what to write in place of a published port that is one of a node's own."""
    number, taken = port_number(port), {port_number(each) for each in published}
    first = number + 8000 if number < 1000 else 8080
    other, suffix = next(each for each in count(first) if each != number and each not in taken), "/udp" * is_udp(port)
    return (
        f'publish another one: in a compose file write "{other}:{inner}{suffix}" in place of '
        f'"{number}:{inner}{suffix}", and in app.yaml `publish: {{{other}{suffix}: {inner}}}`'
    )


def publications(state: LedgerState, app: str = "") -> dict[int, Publication]:
    """Map the key of each published port, or only those of one app, to its destination.

    During a rollout, a port that only the previous release lists stays open, but is public only if both releases are.
    A port of an earlier release is closed if it would get around the app's guard. UDP ports, port 53 and ports at
    a fixed address are open only on the nodes of the app's replicas.
    """
    found, guarded = {}, guards_in_force(state) if state.ports.releases else {}
    for port, name in state.ports.owners().items():
        if app not in ("", name):
            continue
        releases = (state.releases.get((name, number)) for number in live_releases(state.apps[name]))
        manifests = [decode_manifest(release.manifest) for release in releases if release is not None]
        listing = next((manifest for manifest in manifests if port in published(manifest)), None)
        if listing is None:  # a rollback has left it closed
            continue
        inner, host, container = published(listing)[port], host_of(listing, port), listing.container
        if name in guarded and not is_udp(port) and inner in (each.network.port for each in manifests):
            continue
        is_loopback = host == LOOPBACK_HOST
        is_public = listing.public and manifests[0].public and not is_loopback
        is_dns = container is not None and port_number(port) == RESOLVER
        nodes = None
        if is_udp(port) or is_dns or (host and not is_loopback):
            nodes = frozenset(each.node for each in state.assignments.values() if each.app == name)
        udp_ports = frozenset(each for _, each in container.udp_ports) if container is not None else frozenset()
        found[port] = Publication(name, inner, is_public, is_loopback, host, nodes, is_dns, udp_ports)
    return found
