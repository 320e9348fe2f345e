"""The reference mesh on a LAN: each node has its own network namespace, and serves ports 80 and 443 through Caddy.

The caller's thread runs on the router, beside Knot, pebble and the package cache. The mesh keeps `*.example.com` at
Knot, and gets its certificate by DNS-01. The nodes reach the router's loopback services at the same addresses.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from tests.e2e import keepalived, namespaces
from tests.e2e.catalog import Login
from tests.e2e.cluster import Daemon
from tests.e2e.front import FRONT, wait_for_front
from tests.e2e.knot import KNOTD, SECRET, Knot, knot
from tests.e2e.namespaces import MESH_PORT, Host, Network, Resident, network
from tests.e2e.pebble import pebble
from tests.e2e.reference import mesh as on_loopback
from tests.e2e.reference.mesh import ANSWER_S, NODES, ReferenceMesh, installed_mesh
from tests.e2e.reference.programs import PROGRAMS

WILDCARD = "*.example.com"
FLAGS = ("--ingress", "[::]:80", "--https", "[::]:443", *FRONT, "--inside", "private,router")

TO_THE_ROUTER = """
table ip services {{
  chain out {{ type nat hook output priority -100; ip daddr 127.0.0.1 tcp dport {{ {ports} }} dnat to {router}; }}
  chain leaving {{ type nat hook postrouting priority 100; ip saddr 127.0.0.1 ip daddr {router} masquerade; }}
}}
"""
TO_LOOPBACK = """
table ip services {{
  chain in {{ type nat hook prerouting priority -100; ip daddr {router} tcp dport {{ {ports} }} dnat to 127.0.0.1; }}
}}
"""


def missing(only: Sequence[str] = PROGRAMS) -> str | None:
    """Return the reason why this mesh cannot run here, or None."""
    no_knot = None if KNOTD else "needs Debian's knot package"
    return on_loopback.missing(only) or namespaces.missing() or keepalived.missing() or no_knot


class LanMesh(ReferenceMesh):
    def __init__(self, *arguments, wires: Network, server: Knot) -> None:
        super().__init__(*arguments)
        self.router, self.server, self._wires = wires.hosts[0], server, wires
        self._translate(self.router, TO_LOOPBACK)

    def start(self, count: int) -> None:
        super().start(count)
        done = self.node.run("dns", "add", WILDCARD, *self.server.flags, "--address", "lan", stdin=SECRET)
        assert done.status == 0, done.err
        for node in self.cluster.nodes:
            wait_for_front(node, limit_s=ANSWER_S)

    @contextmanager
    def login(self, name: str, via: Daemon | None = None) -> Iterator[Login]:
        """Move the calling thread to the node's machine, where its addresses and proxies are."""
        node = via or self.node
        with node.host.namespace.entered(), super().login(name, node) as login:
            yield login

    def cut_power(self, *nodes: Daemon) -> None:
        """Pull the cables first, so that nobody is told."""
        for node in nodes or self.cluster.nodes:
            node.host.namespace.run("ip", "link", "set", "eth0", "down")
        super().cut_power(*nodes)

    def power_on(self, *nodes: Daemon) -> None:
        for node in nodes or self.cluster.nodes:
            self.plug_in(node.host)
        super().power_on(*nodes)

    def _new_node(self, number: int) -> tuple[Daemon, list[str]]:
        name, host = f"n{number}", self._wires.add()
        self.plug_in(host)
        self._translate(host, TO_THE_ROUTER)
        environment = dict(self.cluster.environment)
        node = Resident(name, self.cluster.folder / name, prefix=host.prefix, environment=environment, host=host)
        return node, ["--listen", f"{host.address}:{MESH_PORT}", "--acme-directory", self.ca.directory, *FLAGS]

    def plug_in(self, host: Host) -> None:
        host.namespace.run("ip", "link", "set", "eth0", "up")
        host.namespace.run("ip", "route", "replace", "default", "via", self.router.address)

    def _translate(self, host: Host, rules: str) -> None:
        ports = ", ".join(set(re.findall(r"127\.0\.0\.1:(\d+)", " ".join(self._environment.values()))))
        host.namespace.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet")
        host.namespace.run("nft", "-f", "-", stdin=rules.format(ports=ports, router=self.router.address))


@contextmanager
def lan_mesh(folder: Path, only: Sequence[str] = PROGRAMS, nodes: int = NODES) -> Iterator[LanMesh]:
    """Start the mesh as `reference_mesh` does."""
    assert not (why := missing(only)), why
    with ExitStack() as stack:
        wires = stack.enter_context(network())
        router = wires.add()
        stack.enter_context(router.namespace.entered())
        server = stack.enter_context(knot(router.address, 53))
        ca = stack.enter_context(pebble(folder / "ca", dns_server=server.address))
        new = partial(LanMesh, wires=wires, server=server)
        yield stack.enter_context(installed_mesh(new, folder, ca, only, nodes, {}))
