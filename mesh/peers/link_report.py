"""The RPC methods through which a node describes its links to another node."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from itertools import islice
from math import inf

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, UnreachableError
from mesh.names import NodeId, Role
from mesh.peers.path_status import TEXT_BYTES_MAX, PeerPath
from mesh.peers.peers import Peers
from mesh.rpc.server import Caller, CallType, Method, Priority, RpcServer
from mesh.versioned import Codec, Limits

LINKS_MAX = 1_000
"""The most links that one node reports."""

ROUND_TRIPS_S = 0.5
"""The time limit of a request for a node's round trips. It is short, because the placement of replicas waits."""

CODEC = Codec(Limits(total_bytes_max=128 * 1024, text_bytes_max=64, items_max=LINKS_MAX))


@CODEC.message("links.list")
@dataclass(frozen=True, slots=True)
class ListLinks:
    """A request for the node's open links."""


@CODEC.message("links.link")
@dataclass(frozen=True, slots=True)
class OpenLink:
    peer: NodeId
    relayed: bool
    rtt_us: int | None


@CODEC.message("links.report")
@dataclass(frozen=True, slots=True)
class LinkReport:
    links: tuple[OpenLink, ...]


LIST_LINKS = Method(
    "links.list", ListLinks, LinkReport, CODEC, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)


EXPLAINED_MAX = 100
"""The most peers for which a report explains why better transports are unused. A single-peer report always does."""

CONNECT_S = 6.0
"""How long a path report for a single peer waits for a link to that peer."""

PATHS = Codec(Limits(total_bytes_max=1024 * 1024, text_bytes_max=TEXT_BYTES_MAX, items_max=LINKS_MAX))


@PATHS.message("links.list-paths")
@dataclass(frozen=True, slots=True)
class ListPaths:
    """An RPC request that asks a node how it is connected to each member, such as by TCP or through a relay.

    If `peer` is set, the node first tries to connect to that member, and reports only on it.
    """

    peer: NodeId | None = None


@PATHS.message("links.paths")
@dataclass(frozen=True, slots=True)
class PathReport:
    paths: tuple[PeerPath, ...]


LIST_PATHS = Method(
    "links.paths", ListPaths, PathReport, PATHS, Role.TRUSTED, Priority.CONTROL, CallType.UNARY, early=True
)


def own_paths(peers: Peers) -> PathReport:
    """Report for every other member which transport connects this node to it, if any, and why no better one does."""
    linked = peers.linked()
    paths, explained = [], 0
    for peer in sorted(peers.members(), key=lambda one: (one not in linked, one))[:LINKS_MAX]:
        path = peers.path_status(peer)
        explained += bool(path.obstacles)
        paths.append(path if explained <= EXPLAINED_MAX else replace(path, obstacles=()))
    return PathReport(tuple(paths))


def own_links(peers: Peers) -> LinkReport:
    """List this node's open links."""
    links = []
    for peer in islice(sorted(peers.linked()), LINKS_MAX):
        rtt_s = peers.rtt_s(peer)
        links.append(OpenLink(peer, peers.is_relayed(peer), None if rtt_s == inf else round(rtt_s * 1e6)))
    return LinkReport(tuple(links))


async def round_trips_from(peers: Peers, node_id: NodeId) -> dict[NodeId, float]:
    """Return the round trips in seconds that a node has measured on its links, or none if it does not answer."""
    try:
        report = await peers.call(node_id, LIST_LINKS, ListLinks(), deadline=trio.current_time() + ROUND_TRIPS_S)
    except FreecloudError:
        return {}
    return {link.peer: link.rtt_us / 1e6 for link in report.links if link.rtt_us is not None}


def register_link_report(server: RpcServer, peers: Peers) -> None:
    """Answer other nodes' requests for this node's links."""

    async def serve(caller: Caller, request: ListLinks) -> LinkReport:
        return own_links(peers)

    async def serve_paths(caller: Caller, request: ListPaths) -> PathReport:
        if request.peer is None:
            return own_paths(peers)
        if request.peer not in peers.members():
            return PathReport(())
        now = trio.current_time()
        with suppress(UnreachableError):  # the report gives the cause
            await peers.wait_for_link(request.peer, deadline=now + min(CONNECT_S, (caller.deadline - now) * 0.75))
        return PathReport((peers.path_status(request.peer),))

    server.register(LIST_LINKS, serve)
    server.register(LIST_PATHS, serve_paths)
