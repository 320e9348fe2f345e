"""The URLs at which browsers reach this node's API, S3 port and ingress, for links and for failover."""

from __future__ import annotations

import fcntl
import ipaddress
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from daemon.config.addresses import is_ip_address
from daemon.config.api_settings import split_name
from daemon.config.config import Config, is_loopback, is_unspecified, split_address
from daemon.config.exposure import inside_networks, serves_only_public
from mesh.http.proxies import is_within
from mesh.http.remote_urls import is_local_host

if TYPE_CHECKING:
    from daemon.documents.status import Addresses

HTTPS_PORT = 443
SIOCGIFADDR = 0x8915
GLOBAL_SCOPE = "00"


def named_origins(config: Config, addresses: Addresses) -> tuple[str, ...]:
    """Return the origin of each entry of `names`.

    A name without a port has the API's port. For an API on loopback it names a reverse proxy on port 443.
    """
    default = HTTPS_PORT if is_loopback(addresses["http"]) else split_address(addresses["http"])[1]
    return tuple(_https_origin(host, port or default) for host, port in map(split_name, config.api.names))


def api_origin(config: Config, addresses: Addresses, reached_at: str = "") -> str:
    """Return the origin for links to this node.

    Args:
        reached_at: The Host header of the request for the link. It is the best guess for an API on a wildcard address,
            because a machine behind NAT does not know its public address.
    """
    if named := named_origins(config, addresses):
        return named[0]
    if is_loopback(addresses["http"]):
        return f"http://{addresses['http']}"
    port = split_address(addresses["http"])[1]
    if hosts := configured_hosts(config, addresses):
        return _https_origin(hosts[0], port)
    with suppress(ValueError):  # a malformed header is no help
        reached = urlsplit(f"//{reached_at}")
        if reached.hostname and _is_reachable(f"{reached.hostname}:{port}"):
            return _https_origin(reached.hostname, reached.port or HTTPS_PORT)
    mesh = [split_address(addresses["mesh"])[0]] if _is_reachable(addresses["mesh"]) else []
    has_ipv6 = addresses["http"].startswith("[")
    hosts = [host for host in mesh if has_ipv6 or ":" not in host] or machine_addresses(ipv6=has_ipv6)
    return _https_origin(hosts[0] if hosts else "localhost", port)


def s3_origin(config: Config, addresses: Addresses, reached_at: str = "") -> str:
    """Return the URL of this node's S3 port. `reached_at` is the Host header of a request to the API."""
    address = addresses["s3"]
    if config.api.s3_url:
        return config.api.s3_url
    if is_loopback(address):
        return f"http://{address}"
    if hosts := s3_hosts(config, addresses):
        return _https_origin(hosts[0], split_address(address)[1])
    guessed = api_origin(config, {**addresses, "http": address}, reached_at)
    return _https_origin(urlsplit(guessed).hostname or "localhost", split_address(address)[1])


def ingress_address(config: Config, addresses: Addresses, reached_at: str = "", *, is_private: bool = False) -> str:
    """Return the ingress's HOST:PORT for URLs, with a host that a browser can open in place of a wildcard.

    Args:
        reached_at: The Host header of a request to the API's TCP port. That client reaches this machine by that host.
        is_private: The URL is for an app that is not public, so a client on this machine must not seem to be outside.
    """
    address = addresses["ingress"]
    if not is_unspecified(address):
        return address
    has_ipv6, port = address.startswith("["), split_address(address)[1]
    host = ""
    with suppress(ValueError):  # a malformed header is no help
        host = urlsplit(f"//{reached_at}").hostname or ""
    if not host or not _is_usable(host, has_ipv6=has_ipv6):
        inside = inside_networks(config) if is_private else None
        own = (each for each in _own_hosts(config, addresses, ipv6=has_ipv6) if _is_usable(each, has_ipv6=has_ipv6))
        fitting = (each for each in own if inside is None or not is_ip_address(each) or is_within(each, inside))
        host = next(fitting, "127.0.0.1")
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def published_host(config: Config, addresses: Addresses, reached_at: str = "", *, is_private: bool) -> str:
    """Return the host at which other machines reach this node's published ports, or "" if they cannot."""
    if is_private and serves_only_public(config):
        return ""
    for hint in (reached_at, ""):  # a client on this machine, or in a tunnel, names a host that only it can use
        host = ingress_address(config, addresses, hint, is_private=is_private).rpartition(":")[0]
        if not is_local_host(host.strip("[]")):
            return host
    return ""


def _own_hosts(config: Config, addresses: Addresses, *, ipv6: bool) -> Iterator[str]:
    """Yield this machine's names and addresses, best first. With the API on loopback, `names` are those of a proxy."""
    if not is_loopback(addresses["http"]):
        yield from (split_name(name)[0] for name in config.api.names)
    yield from (
        split_address(each)[0] for each in (config.advertise, addresses["mesh"]) if each and _is_reachable(each)
    )
    yield from machine_addresses(ipv6=ipv6)


def _is_usable(host: str, *, has_ipv6: bool) -> bool:
    return not is_unspecified(f"{host}:0") and (has_ipv6 or ":" not in host) and "%" not in host


def s3_hosts(config: Config, addresses: Addresses) -> list[str]:
    """Return the hosts that the owner chose for the S3 port, best first; none if it listens on loopback."""
    address = addresses.get("s3")
    if address is None or is_loopback(address):
        return []
    hosts = [urlsplit(config.api.s3_url).hostname, *(split_name(name)[0] for name in config.api.names)]
    hosts += [split_address(each)[0] for each in (address, config.advertise) if each and _is_reachable(each)]
    return list(dict.fromkeys(host.lower().removesuffix(".") for host in hosts if host))


def configured_hosts(config: Config, addresses: Addresses) -> list[str]:
    """Return the hosts that the owner chose for the API, best first: `names`, `advertise` and `http`."""
    hosts = [split_name(name)[0] for name in config.api.names]
    hosts += [split_address(each)[0] for each in (config.advertise, addresses["http"]) if each and _is_reachable(each)]
    return list(dict.fromkeys(host.lower().removesuffix(".") for host in hosts))


def machine_addresses(*, ipv6: bool) -> list[str]:
    """List this machine's addresses beyond loopback, starting with the interface of the default route."""
    routes = [line.split() for line in _lines("/proc/net/route")[1:]]
    defaults = sorted((int(route[6]), route[0]) for route in routes if int(route[7], 16) == 0)  # by metric
    found = []
    for interface in dict.fromkeys([name for _, name in defaults] + [route[0] for route in routes]):
        with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:  # it has no IPv4 address
            request = struct.pack("40s", interface.encode())
            found.append(socket.inet_ntoa(fcntl.ioctl(probe, SIOCGIFADDR, request)[20:24]))
    for address, _, _, scope, *_ in map(str.split, _lines("/proc/net/if_inet6") if ipv6 else ()):
        if scope == GLOBAL_SCOPE:
            found.append(str(ipaddress.IPv6Address(int(address, 16))))
    return [address for address in found if not address.startswith("127.")]


def _lines(path: str) -> list[str]:
    try:
        return Path(path).read_text(errors="replace").splitlines()
    except OSError:
        return []  # the kernel lacks this protocol, or /proc/net is hidden


def _is_reachable(address: str) -> bool:
    return not is_loopback(address) and not is_unspecified(address)


def _https_origin(host: str, port: int) -> str:
    return f"https://{f'[{host}]' if ':' in host else host.lower()}" + ("" if port == HTTPS_PORT else f":{port}")
