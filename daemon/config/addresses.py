"""Lists the TCP and WebSocket addresses at which this node accepts connections from other nodes."""

from __future__ import annotations

import ipaddress

from daemon.config.config import Config
from mesh.transports.address import URLS_LEVEL, is_url, link_address


def own_addresses(config: Config, mesh_address: str) -> tuple[str, ...]:
    """Return the node's TCP address, followed by its `ws[s]://` address if it is a gateway."""
    tcp = config.advertise or mesh_address
    return (tcp, link_address(config.network.public_url)) if config.network.public_url else (tcp,)


def addresses_at_level(addresses: tuple[str, ...], feature_level: int) -> tuple[str, ...]:
    """Return the addresses that all members of a mesh at this feature level understand."""
    return addresses if feature_level >= URLS_LEVEL else tuple(each for each in addresses if not is_url(each))


def is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
