"""Configures the WebRTC transport from this node's settings and the cluster state."""

from __future__ import annotations

import os

from consensus.ledger.ledger import Ledger
from daemon.base.child_env import child_env
from daemon.config.network_settings import NetworkSettings
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.rpc.server import RpcServer
from mesh.transports.address import is_url
from mesh.webrtc.service import WebRtc


def make_webrtc(node_id: NodeId, settings: NetworkSettings, peers: Peers, server: RpcServer, ledger: Ledger) -> WebRtc:
    """Create the transport and offer it to the dialer. The caller runs it."""

    def has_gateway() -> bool:
        return any(is_url(address) for member in ledger.state.members.values() for address in member.addresses)

    def name_of(node: NodeId) -> str:
        member = ledger.state.members.get(node)
        return member.name if member else node

    # The child gets what Python needs to find its modules, and no passphrase or proxy password.
    needed = {name: value for name, value in child_env(os.environ).items() if name.startswith(("PYTHON", "LD_LIBRARY"))}
    webrtc = WebRtc(
        node_id,
        peers,
        server,
        stun=settings.stun,
        is_enabled=settings.webrtc,
        has_gateway=has_gateway,
        name_of=name_of,
        environment=needed,
    )
    peers.set_webrtc(webrtc.open)
    return webrtc
