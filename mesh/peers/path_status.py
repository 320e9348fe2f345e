"""The path to one peer as users see it: the transport in use, and why each better one is not."""

from __future__ import annotations

from math import inf

from mesh.dataclass import dataclass
from mesh.link.link import Link
from mesh.names import NodeId
from mesh.peers.dialer import Dialer, PeerPaths
from mesh.peers.direct_paths import is_private, path_to
from mesh.peers.path_finder import WEBRTC
from mesh.peers.path_race import Path
from mesh.peers.relay import printable
from mesh.security.trust import TrustStore
from mesh.security.validation import NODE_ID
from mesh.transports.kinds import Transport

TEXT_BYTES_MAX = 512

NOT_TRIED = "it has not been tried yet"


@dataclass(frozen=True, slots=True)
class Obstacle:
    """The explanation for users of why one transport, such as direct TCP, is not used to reach a peer.

    Its texts use node names instead of ids, and have no final full stop.
    """

    transport: Transport
    reason: str
    hint: str  # what the owner can do; "" if nothing
    was_tried: bool  # the reason is the result of an attempt by the reporting node


@dataclass(frozen=True, slots=True)
class PeerPath:
    peer: NodeId
    transport: Transport | None  # None without a link
    relay: NodeId | None
    address: str  # the one dialled, or the host that the peer connected from; "" for WebRTC and relays
    dialled: bool  # the reporting node opened the link
    rtt_us: int | None
    obstacles: tuple[Obstacle, ...]  # one for each better transport, the best first; for all without a link


def describe_path(node_id: NodeId, link: Link | None, dialer: Dialer, trust: TrustStore) -> PeerPath:
    """Report which transport connects this node to a member, if any, and why each better transport is not in use."""
    paths = dialer.paths(node_id)
    obstacles = []
    for transport in Transport:
        if link is not None and transport is link.transport:
            break
        if transport is Transport.RELAY:
            found = _relay_obstacle(paths, dialer)
        elif transport is Transport.WEBRTC:
            found = _webrtc_obstacle(paths, link, dialer)
        else:
            found = _direct_obstacle(paths, transport)
        obstacles.append(Obstacle(transport, _shown(found.reason, trust), _shown(found.hint, trust), found.was_tried))
    if link is None:
        return PeerPath(node_id, None, None, "", False, None, tuple(obstacles))
    rtt_s = link.mux.keepalive.rtt_s
    return PeerPath(
        node_id,
        link.transport,
        NodeId(link.via) if link.transport is Transport.RELAY else None,
        _clipped(link.via) if link.transport in (Transport.TCP, Transport.WEBSOCKET) else "",
        link.dialled,
        None if rtt_s == inf else round(rtt_s * 1e6),
        tuple(obstacles),
    )


def _direct_obstacle(paths: PeerPaths, transport: Transport) -> Obstacle:
    peer, errors = paths.node_id, paths.finder.errors
    candidates = [path for path in map(path_to, paths.addresses) if path.transport is transport]
    if not candidates and transport is Transport.WEBSOCKET:
        hint = f"if {peer} can receive HTTPS requests, start it with --public-url"
        return Obstacle(transport, f"{peer} has no public URL", hint, False)
    if not candidates:
        return Obstacle(transport, f"{peer} has no known TCP address", "", False)
    failures = [errors[path] for path in candidates if path in errors]
    hint = next((error.hint for error in failures if error.hint), "")
    if not hint and transport is Transport.TCP and (failures or paths.skipped):
        if all(is_private(path.target) for path in candidates):
            hint = f"if {peer} is on another network, forward a port to it and start it with --advertise HOST:PORT"
        else:
            hint = f"check that {peer} is running and that the firewalls allow this TCP port"
    return Obstacle(transport, "; ".join(_reason(paths, path) for path in candidates), hint, bool(failures))


def _reason(paths: PeerPaths, path: Path) -> str:
    if path.target in paths.skipped:
        return paths.skipped[path.target]
    if (error := paths.finder.errors.get(path)) is not None:
        return f"{error.what}: {error.why}" if error.why else error.what
    if paths.finder.is_running(path):
        return f"{path.target} has not responded yet" if path.target else "an attempt is in progress"
    return f"{path.target} has not been tried recently" if path.target else NOT_TRIED


def _webrtc_obstacle(paths: PeerPaths, link: Link | None, dialer: Dialer) -> Obstacle:
    if link is None:
        return Obstacle(Transport.WEBRTC, "WebRTC is negotiated over a relayed link, and there is none", "", False)
    if why := dialer.why_no_webrtc(link):
        return Obstacle(Transport.WEBRTC, why, "", False)
    if not dialer.offers_webrtc(link):
        return Obstacle(Transport.WEBRTC, f"{paths.node_id} makes the attempts and has not succeeded", "", False)
    error = paths.finder.errors.get(WEBRTC)
    return Obstacle(Transport.WEBRTC, _reason(paths, WEBRTC), error.hint if error else "", error is not None)


def _relay_obstacle(paths: PeerPaths, dialer: Dialer) -> Obstacle:
    hint = "start a node that both can reach with --public-url, or add one with `freecloud nodes add`"
    if (gateway := dialer.unreachable_gateway(paths.node_id)) is not None:
        hint = f"the gateway {gateway} cannot be reached; see `freecloud nodes why {gateway}`"
    if (error := paths.finder.relay_error) is not None:
        return Obstacle(Transport.RELAY, str(error), hint, True)
    if not dialer.has_relay(paths.node_id):
        return Obstacle(Transport.RELAY, "no other node is connected that could relay", hint, False)
    return Obstacle(Transport.RELAY, NOT_TRIED, "", False)


def _shown(text: str, trust: TrustStore) -> str:
    """Prepare a connection diagnostic for users: replace node ids by names, and make it short and printable."""

    def name_of(node_id: str) -> str:
        member = trust.get(NodeId(node_id))
        return member.name if member is not None and member.name else node_id

    return _clipped(printable(NODE_ID.sub(lambda found: name_of(found[0]), text)))


def _clipped(text: str) -> str:
    return text.encode()[:TEXT_BYTES_MAX].decode(errors="ignore")
