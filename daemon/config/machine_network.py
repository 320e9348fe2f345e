"""Reads this machine's addresses and routes, and finds its routers and the IPv6 prefixes of its home network.

Source: proc_net(5), netdevice(7).
"""

from __future__ import annotations

import fcntl
import socket
import struct
from ipaddress import IPv4Address, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import NamedTuple

from mesh.http.proxies import Address
from scheduler.runtimes.machine_hosts import ipv4_interfaces, ipv6_hosts
from scheduler.runtimes.procfs import read_file

RFC_1918 = tuple(map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))
LINK_LOCAL, MULTICAST = IPv6Network("fe80::/10"), IPv6Network("ff00::/8")
LAN_PREFIX_BITS_MIN = 48
"""An on-link route to a larger range than one site's is a provider's."""

SIOCGIFHWADDR, ARPHRD_NONE, DISCARD_PORT = 0x8927, 0xFFFE, 9
CONTAINER_MARKERS = ("/.dockerenv", "/run/.containerenv")


class MachineNetwork(NamedTuple):
    """This machine's place in its networks, at one moment."""

    interfaces: dict[Address, str]  # of its IPv4 addresses
    own: frozenset[Address]  # its addresses, apart from loopback and link-local ones
    routers: frozenset[Address]  # its default gateways
    tunnels: frozenset[str]  # the interfaces of VPNs
    lan: tuple[IPv6Network, ...]  # the IPv6 prefixes of the home networks that it is on


def read_machine_network() -> MachineNetwork:
    """Read the kernel's tables, or raise OSError."""
    interfaces = {ip_address(host): name for name, host in ipv4_interfaces()}
    uplinks, routes = _ipv4_defaults(), _ipv6_routes()
    # A mobile modem has no link layer either, but it has a default route. VPNs use their own tables or longer prefixes.
    without_link = set(filter(_lacks_link_layer, set(interfaces.values())))
    public = {name for host, name in interfaces.items() if not (_is_rfc_1918(host) or host.is_link_local)}
    homes = {name for name, router in uplinks if _is_rfc_1918(router)} - public - without_link
    # The reply to an address with an on-link route stays on that link, so a former prefix admits no stranger.
    on_link = [prefix for name, prefix, router in routes if name in homes and router.is_unspecified]
    lan = [each for each in on_link if each.prefixlen >= LAN_PREFIX_BITS_MIN and not each.overlaps(LINK_LOCAL)]
    if homes and public <= without_link:  # a link-local address does not tell which interface it came from
        lan.append(LINK_LOCAL)
    routers: list[Address] = [router for _, router in uplinks]
    routers += [router for _, prefix, router in routes if prefix.prefixlen == 0]
    return MachineNetwork(
        interfaces,
        own=frozenset((*interfaces, *map(ip_address, ipv6_hosts()))),
        routers=frozenset(each for each in routers if not each.is_unspecified),
        tunnels=frozenset(without_link - {name for name, _ in uplinks}),
        lan=tuple(each for each in lan if not each.overlaps(MULTICAST)),
    )


def default_routers() -> list[str]:
    """List the IPv4 addresses of this machine's default gateways."""
    return [str(router) for _, router in _ipv4_defaults()]


def source_toward(peer: Address) -> Address:
    """Return the address from which this machine answers an IPv4 peer, or raise OSError. It sends nothing."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((str(peer), DISCARD_PORT))
        return ip_address(probe.getsockname()[0])


def is_in_container() -> bool:
    return any(Path(marker).exists() for marker in CONTAINER_MARKERS)


def is_in_rootless_container() -> bool:
    return is_in_container() and read_file("/proc/self/uid_map").split() not in ([], [b"0", b"0", b"4294967295"])


def _ipv4_defaults() -> list[tuple[str, IPv4Address]]:
    """List the interface and the gateway of each default route."""
    defaults = (row for row in _rows("/proc/net/route")[1:] if int(row[7], 16) == 0)
    return [(row[0], IPv4Address(struct.pack("=I", int(row[2], 16)))) for row in defaults]


def _ipv6_routes() -> list[tuple[str, IPv6Network, IPv6Address]]:
    """List the interface, the destination and the gateway of each route."""
    return [
        (row[9], IPv6Network((int(row[0], 16), int(row[1], 16))), IPv6Address(int(row[4], 16)))
        for row in _rows("/proc/net/ipv6_route")
        if len(row) > 9
    ]


def _rows(path: str) -> list[list[str]]:
    try:
        return [line.split() for line in Path(path).read_text(errors="replace").splitlines()]
    except FileNotFoundError, PermissionError:
        return []  # the kernel lacks this protocol, or /proc/net is hidden


def _is_rfc_1918(address: Address) -> bool:
    return any(address in network for network in RFC_1918)


def _lacks_link_layer(interface: str) -> bool:
    """Check for a TUN or WireGuard device."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        answer = fcntl.ioctl(probe, SIOCGIFHWADDR, struct.pack("40s", interface.encode(errors="surrogateescape")))
    return bool(struct.unpack_from("H", answer, 16)[0] == ARPHRD_NONE)
