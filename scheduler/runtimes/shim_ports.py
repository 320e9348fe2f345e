# ruff: noqa: PTH116
# `pathlib` would double what a shim weighs.
"""Reads the daemon's lists of this node's open UDP ports, and of the ports of other nodes that apps must not dial.

Imported by the shim: small C modules only.
"""

from __future__ import annotations

import os

from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_refusals import NOT_FOR_APPS, is_ours
from scheduler.runtimes.socket_rules import (
    NODES_FILE,
    RESOLVER,
    SERVICE_RANGES,
    SOCK_DGRAM,
    SOCK_STREAM,
    UDP_PORTS_FILE,
    host_of,
    is_loopback,
    is_near,
    packed_host,
    parse_nodes,
    port_of,
)

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from scheduler.runtimes.socket_rules import PortsByHost


class PortLists:
    """The lists as they are now. They stay while the daemon restarts.

    Args:
        folder: That of the daemon's socket; "" for a run to which no list applies.
        has_local_udp: False for a build, which gets none of this machine's UDP ports.
    """

    def __init__(self, folder: str, has_local_udp: bool = True) -> None:
        self._folder, self._has_local_udp = folder, bool(folder) and has_local_udp
        self._version: tuple[int, int, int] | None = None
        self._nodes: dict[int, PortsByHost] = {SOCK_STREAM: {}, SOCK_DGRAM: {}}

    def open_udp(self) -> tuple[int, ...]:
        """Return the UDP ports of this machine that are open to apps."""
        words = read_file(f"{self._folder}/{UDP_PORTS_FILE}").split() if self._has_local_udp else []
        return tuple(int(word) for word in words if word.isdigit())

    def of_other_nodes(self, kind: int) -> PortsByHost:
        """Return the ports at which other nodes would take an app's socket of this type for an inside visitor."""
        path = f"{self._folder}/{NODES_FILE}"
        try:
            status = os.stat(path) if self._folder else None
        except OSError:
            status = None  # no other node is open
        version = (status.st_ino, status.st_mtime_ns, status.st_size) if status else None
        if version != self._version:
            self._version, self._nodes = version, {SOCK_STREAM: {}, SOCK_DGRAM: {}}
            for _, host, each, ports in parse_nodes(read_file(path)):
                self._nodes[each][host] = self._nodes[each].get(host, frozenset()) | ports
        return self._nodes[kind]

    def is_other_node(self, kind: int, address: bytes) -> bool:
        """Return whether a sockaddr is among those."""
        return port_of(address) in self.of_other_nodes(kind).get(packed_host(address), ()) and not is_ours(address)

    def datagram_refusal(self, address: bytes) -> str:
        """Return the log's note about a datagram to this sockaddr, or "" if it may be sent."""
        port, host = port_of(address), host_of(address)
        name = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        number = int.from_bytes(packed_host(address), "big")
        if "." in host and any(number & mask == network for mask, network in SERVICE_RANGES):
            why = "services reach each other by name only over TCP"
        elif port == RESOLVER:
            why = ""
        elif self.is_other_node(SOCK_DGRAM, address):
            why = "apps count as outside visitors of that node, and the app that publishes the port is not public"
        elif not (is_loopback(address) or is_ours(address)):
            why = NOT_FOR_APPS if is_near(address) else ""
        else:
            name, why = f"port {port} of the node", "" if port in self.open_udp() else "it is closed to apps"
            if why and self._folder:
                why += f"; the node's owner can add {port} to `freecloud up --local-ports`"
        return why and f"dropped a datagram to {name}: {why}"
