"""Decides which addresses are those of inside visitors, by the `inside` setting and this machine's networks."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from ipaddress import ip_address, ip_network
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
    trusted proxy, or of an untrusted node's machine.

    Args:
        is_for_dns: Admit the router of a real machine, which forwards the LAN's queries from its own address.
    """

    def __init__(self, config: Config, note: Note | None = None, *, is_for_dns: bool = False) -> None:
        self._setting = InsideSetting(has_private=True) if config.inside is None else config.inside
        self._config, self._note = config, note
        self._admits_routers = self._setting.has_router or (is_for_dns and not is_in_container())
        self._is_rootless = is_in_rootless_container()
        self._read_at = -inf
        self._machine: MachineNetwork | None = None
        self._untrusted: frozenset[Address] = frozenset()

    def __contains__(self, address: Address) -> bool:
        setting = self._setting
        if ip_network(address) in setting.named:
            return True
        if str(address) not in THIS_MACHINE and any(address in each for each in self._config.trusted_proxies):
            return False
        if address.is_loopback:
            return setting.covers(address)
        try:
            return self._is_inside(address, self._current_network())
        except OSError as error:  # the node is out of descriptors, or has no route to the address
            logger.debug("%s counts as outside, because its route is unknown: %s", address, error)
            return False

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
        if self._note is not None:
            why = "it is this machine's router, which may forward anybody"
            cure = "if only you come that way, start the node with `--inside private,router`"
            self._note("ingress.router", f"visitors from {address} count as outside, because {why}; {cure}")
            self._note = None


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
