"""Describes node-to-node connections for the API, from one node's report or by merging the reports of both ends."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from consensus.ledger.records import Member
from daemon.documents.nodes import Link, NodeLink, UnusedTransport
from mesh.names import NodeId
from mesh.peers.link_report import PathReport
from mesh.peers.path_status import PeerPath
from mesh.transports.kinds import Transport


def link_document(path: PeerPath, members: Mapping[NodeId, Member]) -> NodeLink | None:
    """Describe the reporting node's link to a peer. Return None if it has none."""
    if path.transport is None:
        return None
    relay = members.get(path.relay) if path.relay else None
    return {
        "transport": path.transport.value,
        "via": relay.name if relay else None,
        "address": (path.dialled and path.address) or None,
        "rtt_ms": None if path.rtt_us is None else path.rtt_us / 1000,
    }


def unused_transports(ends: Mapping[str, PeerPath]) -> list[UnusedTransport]:
    """Merge the reasons that the ends of one link give, best transport first. `ends` is keyed by node name.

    Either end may open a TCP or WebSocket link, so both reasons matter. WebRTC and the relay have one reason each.
    """
    unused: list[UnusedTransport] = []
    for transport in Transport:
        found = [(name, each) for name, path in ends.items() for each in path.obstacles if each.transport is transport]
        if transport in (Transport.WEBRTC, Transport.RELAY):
            found = sorted(found, key=lambda pair: not pair[1].was_tried)[:1]
        unused += [
            {"node": name, "transport": transport.value, "why": each.reason, "hint": each.hint or None}
            for name, each in found
        ]
    return unused


def merge_reports(reports: Mapping[NodeId, PathReport], members: Mapping[NodeId, Member]) -> list[Link]:
    """Combine the two ends' reports of each link into one entry. Links of nodes that are not members are omitted."""
    pairs: dict[tuple[str, str], dict[str, PeerPath]] = {}
    for node_id, report in sorted(reports.items()):
        for path in report.paths:
            if path.transport is not None and node_id in members and path.peer in members and path.peer != node_id:
                node, peer = sorted((members[node_id].name, members[path.peer].name))
                pairs.setdefault((node, peer), {})[members[node_id].name] = path
    return [_merged(node, peer, ends, members) for (node, peer), ends in sorted(pairs.items())]


def _merged(node: str, peer: str, ends: Mapping[str, PeerPath], members: Mapping[NodeId, Member]) -> Link:
    # The ends disagree only while one link replaces another. The worse one is shown until both have switched.
    order = [transport.value for transport in Transport]
    links = [link for path in ends.values() if (link := link_document(path, members))]
    worst = max(links, key=lambda link: (order.index(link["transport"]), link["via"] is not None))
    return {
        "node": node,
        "peer": peer,
        "relayed": worst["transport"] == "relay",
        "transport": worst["transport"],
        "via": worst["via"],
        "rtt_ms": min((link["rtt_ms"] for link in links if link["rtt_ms"] is not None), default=None),
        "unused": unused_transports(ends),
    }


def keeps_quorum_without(relay: str, voters: Collection[str], links: Sequence[Link]) -> bool:
    """Return whether some voter could still reach a majority of `voters` if the node named `relay` were gone.

    A WebRTC link counts as relayed, because it cannot be opened again without a relay.
    """
    direct: dict[str, set[str]] = {}
    indirect = set()
    for link in links:
        if link["transport"] in ("relay", "webrtc"):
            indirect.add(frozenset((link["node"], link["peer"])))
        elif relay not in (link["node"], link["peer"]):
            direct.setdefault(link["node"], set()).add(link["peer"])
            direct.setdefault(link["peer"], set()).add(link["node"])

    def stay_connected(one: str, other: str) -> bool:
        return frozenset((one, other)) not in indirect or bool(direct.get(one, set()) & direct.get(other, set()))

    return any(sum(stay_connected(one, other) for other in voters) > len(voters) // 2 for one in voters)
