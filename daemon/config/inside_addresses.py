"""Decides which addresses are those of inside visitors, by the `inside` setting and this machine's networks."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from math import inf
from pathlib import Path

from daemon.config.config import PRIVATE_NETWORKS, SHARED_NETWORK, Config, InsideSetting
from daemon.config.machine_network import (
    MachineNetwork,
    is_in_container,
    is_in_rootless_container,
    read_machine_network,
    source_toward,
)
from mesh.http.proxies import THIS_MACHINE, Address

logger = logging.getLogger(__name__)

REFRESH_S = 1.0
"""The routes are read again after this long, when a visitor comes, because a router may change its prefix."""

Note = Callable[[str, str], None]
"""Records an event, as (kind, text)."""


class InsideAddresses:
    """The set of the inside visitors' addresses. It follows changes of the machine's networks.

    An address that stands for other visitors is outside unless the setting names it alone: that of a router, of a
    trusted proxy, or of an untrusted node's machine. Against a range of trusted proxies, a range that is no wider does.

    Args:
        is_for_dns: Admit the router of a real machine, which forwards the LAN's queries from its own address.
    """

    def __init__(self, config: Config, note: Note | None = None, *, is_for_dns: bool = False) -> None:
        self._setting = InsideSetting(has_private=True) if config.inside is None else config.inside
        self._config, self._note = config, note
        self._admits_routers = self._setting.has_router or (is_for_dns and not is_in_container())
        self._is_rootless = is_in_rootless_container()
        self._noted: set[str] = set()
        self._read_at = -inf
        self._machine: MachineNetwork | None = None
        self._untrusted: frozenset[Address] = frozenset()

    def __contains__(self, address: Address) -> bool:
        setting = self._setting
        if any(address in network for network in setting.excluded):
            return False
        if ip_network(address) in setting.named:
            return True
        try:
            if address.is_loopback:
                is_inside = setting.covers(address)
            else:
                is_inside = self._is_inside(address, self._current_network())
        except OSError as error:  # the node is out of descriptors, or has no route to the address
            logger.debug("%s counts as outside, because its route is unknown: %s", address, error)
            return False
        if not is_inside or str(address) in THIS_MACHINE:
            return is_inside
        if _longest_prefix(address, self._config.trusted_proxies) < 0 or self.overrides_proxy(address):
            return True
        self._note_proxy(address)
        return False

    def overrides_proxy(self, address: Address) -> bool:
        """Check whether the setting names an address at least as narrowly as a range of trusted proxies does."""
        proxy_bits = _longest_prefix(address, self._config.trusted_proxies)
        return 0 <= proxy_bits <= _longest_prefix(address, self._setting.named) and proxy_bits < address.max_prefixlen

    def _is_inside(self, address: Address, machine: MachineNetwork) -> bool:
        if address in self._untrusted and address not in machine.own:
            return False
        # Rootless podman forwards a published port from the container's own address.
        is_router = address in machine.routers or (self._is_rootless and address in machine.own)
        if is_router and self._setting.has_router:
            return True
        if not self._is_listed(address, machine):
            return False
        if is_router and not self._admits_routers:
            self._note_router(address)
            return False
        return True

    def _is_listed(self, address: Address, machine: MachineNetwork) -> bool:
        if any(address in network for network in self._setting.named):
            return True
        if not self._setting.has_private:
            return False
        if address in SHARED_NETWORK:  # VPNs use this range, and so do carriers for all their customers
            return machine.interfaces.get(source_toward(address)) in machine.tunnels
        lan = () if self._config.hosted else machine.lan
        return any(address in network for network in (*PRIVATE_NETWORKS, *lan))

    def _current_network(self) -> MachineNetwork:
        if self._machine is None or time.monotonic() >= self._read_at + REFRESH_S:
            self._machine = read_machine_network()
            self._untrusted = frozenset(address for _, address in read_untrusted_hosts(self._config.home))
            self._read_at = time.monotonic()
        return self._machine

    def _note_router(self, address: Address) -> None:
        why = "it is this machine's router, which may forward anybody"
        cure = "if only you come that way, start the node with `--inside private,router`"
        self._note_once("ingress.router", address, why, cure)

    def _note_proxy(self, address: Address) -> None:
        why = "--trusted-proxies has that address, and a proxy may forward anybody"
        cure = "if it is a proxy, make it send X-Forwarded-For; if not, name only the proxies in --trusted-proxies"
        self._note_once("ingress.proxy", address, why, f"{cure}, or add your devices' range to --inside")

    def _note_once(self, kind: str, address: Address, why: str, cure: str) -> None:
        if self._note is not None and kind not in self._noted:
            self._noted.add(kind)
            self._note(kind, f"visitors from {address} count as outside, because {why}; {cure}")


def _longest_prefix(address: Address, networks: Iterable[IPv4Network | IPv6Network]) -> int:
    """Return the prefix length of the narrowest network that has the address, or -1 if none has it."""
    return max((network.prefixlen for network in networks if address in network), default=-1)


def untrusted_hosts_path(home: Path) -> Path:
    """Return the file with a line `NODE ADDRESS` for each address of an untrusted node's machine."""
    return home / "run" / "untrusted-hosts"


def read_untrusted_hosts(home: Path) -> set[tuple[str, Address]]:
    """Read that file, or raise OSError. One that a power cut has damaged counts as empty until it is replaced."""
    try:
        lines = map(str.split, untrusted_hosts_path(home).read_text().splitlines())
        return {(node, ip_address(address)) for node, address in lines}
    except FileNotFoundError, ValueError:
        return set()
