"""Lists the TCP and WebSocket addresses at which this node accepts connections from other nodes."""

from __future__ import annotations

import ipaddress

from daemon.config.config import Config
from mesh.transports.address import link_address


def own_addresses(config: Config, mesh_address: str) -> tuple[str, ...]:
    """Return the node's TCP address, followed by its `ws[s]://` address if it is a gateway."""
    tcp = config.advertise or mesh_address
    return (tcp, link_address(config.network.public_url)) if config.network.public_url else (tcp,)


def is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
