"""The reverse-proxy settings of a gateway (a node with a public URL), and `freecloud up`'s notices about them."""

from __future__ import annotations

import socket
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from daemon.config.addresses import is_ip_address
from daemon.config.api_settings import split_name
from daemon.config.config import Config, is_loopback, is_unspecified, split_address
from daemon.config.exposure import allow_inside, exposure_of
from daemon.config.inside_addresses import Note
from daemon.config.serving_limits import for_ingress
from mesh.http.limits import GatewayMode
from mesh.transports.address import link_address
from scheduler.ingress.context import IngressConfig

if TYPE_CHECKING:
    from daemon.documents.status import Addresses

CONTAINER_HOSTS = ("host.docker.internal", "host.containers.internal")
"""The names by which the containers of Docker and Podman reach their machine."""


def is_behind_edge(config: Config, addresses: Addresses) -> bool:
    """Check whether the public URL is HTTPS although the node serves none, so that a proxy must be in front of it."""
    return config.network.public_url.startswith("https:") and "https" not in addresses


def ingress_config(config: Config, addresses: Addresses, note: Note | None = None) -> IngressConfig:
    """Return the configuration of the node's ingress.

    A hosted node's edge has no fixed address. Unless `trusted_proxies` is set, any private address counts as that edge.
    """
    ingress = for_ingress(config.limits, config.trusted_proxies)
    inside = allow_inside(config, note)  # `http.allow` refuses visitors with `--expose all` too, so it adds events
    ingress = replace(ingress, inside=inside if exposure_of(config) == "public" else None, allow_inside=inside)
    ingress = replace(ingress, own_names=own_names(config, addresses))
    if config.domains.front and "https" in addresses:
        ingress = replace(ingress, http=replace(ingress.http, has_front=True))
    if not config.network.public_url:
        return ingress
    has_edge = config.hosted and not config.trusted_proxies
    mode = GatewayMode(is_behind_edge(config, addresses), has_edge, config.visitor_header.encode() if has_edge else b"")
    return replace(ingress, http=replace(ingress.http, gateway=mode))


def own_names(config: Config, addresses: Addresses) -> frozenset[str]:
    """Return the names of this machine, and the hosts in the node's settings."""
    machine = socket.gethostname()
    names = {"localhost", machine, machine.partition(".")[0], config.name, *CONTAINER_HOSTS}
    names |= {split_name(name)[0] for name in (*config.api.names, *config.api.ingress_names)}
    names |= {split_address(each)[0] for each in (config.advertise, addresses["ingress"]) if each}
    names |= {urlsplit(url).hostname or "" for url in (config.network.public_url, config.api.s3_url)}
    return frozenset(name.lower().removesuffix(".") for name in names if name)


def gateway_notices(config: Config, addresses: Addresses) -> list[str]:
    """Explain the public URL, and warn about settings that keep it from working."""
    url = config.network.public_url
    if not url:
        return []
    notices = [
        f"this node is a gateway at {url}: other nodes join and connect there, and its ingress serves only apps with "
        f"`public: true`, at {url}/apps/NAME/ and at their domains"
        + ("; visitors from --inside get all apps" if config.inside else "")
    ]
    if not config.hosted:
        notices += _route_notices(config, addresses)
    if url.startswith("http:") and not is_loopback(link_address(url)):
        notices.append(f"warning: requests to apps at {url} are not encrypted; links between nodes still are")
    return notices


def _route_notices(config: Config, addresses: Addresses) -> list[str]:
    """Check how connections to the public URL reach the node's listener."""
    url = config.network.public_url
    host, port = split_address(link_address(url))
    flag = "https" if url.startswith("https:") and "https" in addresses else "ingress"
    listener = addresses["https"] if flag == "https" else addresses["ingress"]
    others = {"mesh": addresses["mesh"], "API": addresses["http"], "SQL": addresses["sql"], "S3": addresses.get("s3")}
    mistaken = [name for name, address in others.items() if address and split_address(address)[1] == port]
    notices = []
    if is_local := is_loopback(link_address(url)):
        notices.append(f"warning: {url} is a loopback address, which other machines cannot reach")
    if mistaken:
        notices.append(f"warning: port {port} is this node's {mistaken[0]} port, but {url} must lead to {listener}")
    elif is_behind_edge(config, addresses):
        target = f"127.0.0.1:{split_address(listener)[1]}" if is_unspecified(listener) else listener
        notices.append(
            f"a proxy must accept {url} and forward it, with WebSocket upgrades, to http://{target}"
            + (", which only this machine can reach (see --ingress)" if is_loopback(listener) else "")
        )
        if not config.trusted_proxies:
            notices.append(
                "warning: all visitors have the proxy's address, for apps and for limits; "
                "if the proxy appends to X-Forwarded-For, name it with --trusted-proxies"
            )
    elif is_loopback(listener) and not is_local:
        notices.append(
            f"warning: only this machine can reach {listener}; "
            f"use --{flag} 0.0.0.0:{port}, unless a proxy on this machine forwards {url} to it"
        )
    elif split_address(listener)[1] != port:
        notices.append(f"warning: this node listens on {listener}, so port {port} of {host} must be forwarded to it")
    if flag == "https" and is_ip_address(host):
        notices.append(f"warning: --https gets no certificate for the IP address {host}; use a domain in --public-url")
    elif flag == "https":
        notices.append(f"{url} works once {host} has a certificate; `freecloud events` shows the order's outcome")
    return notices
