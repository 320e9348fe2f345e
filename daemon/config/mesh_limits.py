"""Converts `[limits]` into settings for handshakes, links and Raft. These values may differ between nodes."""

from __future__ import annotations

from daemon.config.limits import NodeLimits
from mesh.link.mux_events import MuxConfig
from mesh.security.handshake_limits import HandshakeLimits


def for_handshakes(limits: NodeLimits) -> HandshakeLimits:
    return HandshakeLimits(limits.handshakes, limits.handshakes_per_address, limits.handshake_s)


def for_links(limits: NodeLimits) -> MuxConfig:
    return MuxConfig(oneways_max=limits.link_queue, oneway_bytes_max=limits.link_queue_mib << 20)
