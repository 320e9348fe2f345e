"""Apply a node's `expose` and `inside` settings to its ingress and its published ports."""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.config.config import Config, is_loopback
from daemon.config.inside_addresses import InsideAddresses, Note
from daemon.config.machine_network import is_in_container
from mesh.http.proxies import Network, is_within

if TYPE_CHECKING:
    from daemon.documents.status import Addresses


def inside_networks(config: Config, note: Note | None = None) -> tuple[Network, ...] | None:
    """Return the addresses of the visitors who get private apps, or None if the node treats all visitors alike."""
    return allow_inside(config, note) if exposure_of(config) == "public" else None


def allow_inside(config: Config, note: Note | None = None, *, is_for_dns: bool = False) -> tuple[Network, ...]:
    """Return the addresses that `inside` stands for in an app's `http.allow`, whatever `expose` is.

    A gateway's proxy or tunnel often has a private address, so a gateway has no inside unless the owner names one.
    """
    return () if serves_only_public(config) else (InsideAddresses(config, note, is_for_dns=is_for_dns),)


def serves_only_public(config: Config) -> bool:
    """Check whether the node is a gateway without inside visitors, which serves private apps to nobody."""
    return bool(config.network.public_url) and config.inside is None


def exposure_of(config: Config) -> str:
    """Return the `expose` setting in effect, or "" for a gateway without inside visitors."""
    if serves_only_public(config):
        return ""
    return "public" if config.network.public_url else config.network.expose


def is_ingress_open(config: Config, addresses: Addresses) -> bool:
    """Check whether other machines may reach the ingress: at its port, at the HTTPS port, or through a proxy."""
    listening = (addresses["ingress"], addresses.get("https", addresses["ingress"]))
    return bool(config.trusted_proxies) or not all(map(is_loopback, listening))


def setting_notices(config: Config, addresses: Addresses) -> list[str]:
    """Warn about values of `expose` and `inside` that do not do what they seem to."""
    networks, notices = inside_networks(config), []
    if config.network.public_url and config.network.expose == "all":
        notices.append("warning: --expose all has no effect on a gateway; name visitors of private apps with --inside")
    if networks is None and config.inside is not None:
        notices.append("warning: with --expose all, --inside affects only apps with `http.allow`")
    if networks and config.inside is None and is_in_container() and not is_loopback(addresses["ingress"]):
        notices.append(
            "visitors through a container's port mapping may count as outside, and get only public apps; "
            "if only you reach that port, add `--inside private,router`"
        )
    if networks and config.inside and not (config.inside.excluded or is_within("127.0.0.1", networks)):
        notices.append("--inside does not list 127.0.0.1, so this machine is outside too; add it, or add `private`")
    return notices
