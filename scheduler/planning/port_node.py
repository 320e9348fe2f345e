"""Chooses the node of an app that clients find by that node's address, such as a DNS server. No I/O.

Without a fixed node, a reboot would move the app permanently, and its clients would keep asking the old address.
"""

from __future__ import annotations

from mesh.names import NodeId
from mesh.port_keys import is_udp, port_number
from scheduler.manifest.manifest import AppKind, Manifest
from scheduler.manifest.published import LOOPBACK_HOST, host_of, published
from scheduler.planning import filters
from scheduler.planning.model import ClusterView
from scheduler.runtimes.socket_rules import RESOLVER


def needs_fixed_node(manifest: Manifest) -> bool:
    """Return whether the app's one replica is useful only at its node's address, and nothing else decides its node.

    A web app keeps its failover, because its URL works on every node, and UDP is only an addition such as HTTP/3.
    """
    if manifest.container is None or manifest.replicas != 1 or manifest.autoscale:
        return False
    if manifest.node or manifest.folders or manifest.volume_app or manifest.constraints or manifest.untrusted:
        return False
    return any(
        port_number(key) == RESOLVER
        or host_of(manifest, key) not in ("", LOOPBACK_HOST)
        or (is_udp(key) and manifest.kind is not AppKind.WEB)
        for key in published(manifest)
    )


def fixed_node(view: ClusterView, manifest: Manifest, before: str, me: NodeId) -> str:
    """Return the name of the app's node, or "" if no always-on node can take it.

    The app stays where clients may know it already, even if that node is down. A new app goes to the node that
    receives the deploy, as it would under Docker.

    Args:
        before: The `node` of the current release.
    """
    wish = filters.PlacementRequest(manifest.name, 0, "", manifest)
    trusted = sorted((each for each in view.members.values() if each.trusted), key=lambda each: each.name)
    rooms = [filters.empty_room(view, each) for each in trusted]
    serving = [room.member for room in rooms if not filters.refusal(room, wish, (filters.removed, filters.draining))]
    running = {each.node for each in view.assignments.values() if each.app == manifest.name}
    able = [room.member for room in rooms if not room.member.is_part_time and not filters.refusal(room, wish)]
    choices = [
        *(each for each in serving if each.name == before),
        *(each for each in serving if each.node_id in running),
        *(each for each in able if each.node_id == me),
        *able,
    ]
    return choices[0].name if choices else ""
