"""Apply a node's `expose` and `inside` settings to its ingress and its published ports. No I/O."""

from __future__ import annotations

from daemon.config.config import PRIVATE_NETWORKS, Config, is_loopback
from daemon.documents.status import Addresses
from mesh.http.proxies import Network, is_within


def inside_networks(config: Config) -> tuple[Network, ...] | None:
    """Return the addresses of the visitors who get private apps, or None if the node treats all visitors alike.

    A gateway's proxy or tunnel often has a private address, so a gateway has no inside unless the owner names one.
    """
    if config.network.public_url:
        return config.inside
    if config.network.expose == "all":
        return None
    return PRIVATE_NETWORKS if config.inside is None else config.inside


def allow_inside(config: Config) -> tuple[Network, ...]:
    """Return the addresses that `inside` stands for in an app's `http.allow`, whatever `expose` is."""
    if config.inside is not None:
        return config.inside
    return () if config.network.public_url else PRIVATE_NETWORKS


def dns_clients(config: Config) -> tuple[Network, ...] | None:
    """Return the addresses that a published port 53 answers, or None if it is like any other port."""
    return None if config.network.is_dns_open else allow_inside(config)


def serves_only_public(config: Config) -> bool:
    """Check whether the node is a gateway without inside visitors, which serves private apps to nobody."""
    return bool(config.network.public_url) and config.inside is None


def exposure_of(config: Config) -> str:
    """Return the `expose` setting in effect, or "" for a gateway without inside visitors."""
    if serves_only_public(config):
        return ""
    return "all" if inside_networks(config) is None else "public"


def is_ingress_open(config: Config, addresses: Addresses) -> bool:
    """Check whether other machines may reach the ingress: at its port, at the HTTPS port, or through a proxy."""
    listening = (addresses["ingress"], addresses.get("https", addresses["ingress"]))
    return bool(config.trusted_proxies) or not all(map(is_loopback, listening))


def setting_notices(config: Config) -> list[str]:
    """Warn about values of `expose` and `inside` that do not do what they seem to."""
    networks, notices = inside_networks(config), []
    if config.network.public_url and config.network.expose == "all":
        notices.append("warning: --expose all has no effect on a gateway; name visitors of private apps with --inside")
    if networks is None and config.inside is not None:
        notices.append("warning: with --expose all, --inside affects only apps with `http.allow`")
    if networks and not is_within("127.0.0.1", networks):
        notices.append("--inside does not list 127.0.0.1, so this machine is outside too; add it, or add `private`")
    return notices
