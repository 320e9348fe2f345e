"""A small internet made of network namespaces: a core router, and sites with the kinds of network that users have.

    open        a public address
    no-udp      a public address; all UDP is dropped
    cone        behind a NAT that keeps source ports
    symmetric   behind a NAT that picks a random port for each destination
    proxy-only  no route out, only an HTTP proxy that allows CONNECT to port 443
    hosted      a provider's container: outbound TCP, and inbound only through its edge

Every LAN is 192.168.1.0/24, as in most homes. The sites' addresses are from a public range, so that the product treats
them as public, but no namespace has a route to the real network. There is no DNS; edges have certificates for their
IP addresses. `tests/e2e/namespaces.py` explains how the namespaces are cleaned up.
"""

from __future__ import annotations

import fcntl
import http.client
import os
import shutil
import socket
import ssl
import struct
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from urllib.parse import urlsplit

from tests.e2e import namespaces
from tests.e2e.cluster import COMMAND, Cluster, Daemon
from tests.e2e.edges import STUN_PORT, Authority, Edge, Proxy, Server, stun_server
from tests.e2e.namespaces import Namespace

KINDS = ("open", "no-udp", "cone", "symmetric", "proxy-only", "hosted")
PUBLIC = "11.77"
LAN = "192.168.1"
STUN_ADDRESS = f"{PUBLIC}.0.1"
INGRESS_PORT = 6781

TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001
PROXY_VARIABLES = ("HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY")

# Unsolicited input must be dropped before conntrack confirms it, or it takes the port that hole punching needs.
ROUTER = """
table ip router {{
  chain out {{ type nat hook postrouting priority 100; oifname "wan" masquerade {flags}; }}
  chain through {{
    type filter hook forward priority 0; policy drop;
    ct state established,related accept
    {allowed}
  }}
  chain here {{ type filter hook input priority 0; iifname "wan" meta l4proto udp ct state new drop; }}
}}
"""
ALLOWED = {"proxy-only": "", "hosted": 'iifname "lan" meta l4proto tcp accept'}

NO_UDP = """
table ip no_udp {{
  chain filtering {{
    type filter hook prerouting priority 0;
    meta l4proto udp ip saddr {address} drop
    meta l4proto udp ip daddr {address} drop
  }}
}}
"""

CUT = """
table inet cut {{
  chain arriving {{ type filter hook input priority -10; iifname != "lo" {arriving} drop; }}
  chain leaving {{ type filter hook postrouting priority -10; oifname != "lo" {leaving} drop; }}
}}
"""


def missing() -> str:
    """Return what this machine lacks to build such a network, or an empty string."""
    absent = [tool for tool in ("nginx", "tinyproxy", "turnserver", "ss") if shutil.which(tool) is None]
    return f"not installed: {', '.join(absent)} (tests/system-packages.sh)" if absent else namespaces.missing()


@dataclass
class Site:
    """One uplink to the core. `border` is the namespace that has the public address: a router, or the machine."""

    kind: str
    public_address: str
    border: Namespace
    proxy: Proxy | None = None
    machines: list[Machine] = field(default_factory=list)


@dataclass(eq=False)
class Machine:
    site: Site = field(repr=False)
    namespace: Namespace
    address: str
    environment: dict[str, str]

    @property
    def prefix(self) -> tuple[str, ...]:
        """Return the words that run a command on this machine."""
        return ("nsenter", f"--net={self.namespace.path}")

    def block(self, *, udp: bool = False, address: str = "") -> None:
        """Drop all UDP, all traffic with one address, or UDP with one address, until `unblock`.

        TCP hears nothing of it. A UDP send on this machine fails with EPERM, as with any local firewall.
        """
        protocol = "meta l4proto udp " if udp else ""
        arriving, leaving = (f"{protocol}ip {end} {address}" if address else protocol for end in ("saddr", "daddr"))
        self.namespace.run("nft", "-f", "-", stdin=CUT.format(arriving=arriving, leaving=leaving))

    def unblock(self) -> None:
        self.namespace.run("nft", "delete", "table", "inet", "cut")

    def connect(self, host: str, port: int, timeout: float = 10.0) -> socket.socket:
        connection = self.namespace.call(socket.socket)
        connection.settimeout(timeout)
        try:
            connection.connect((host, port))
        except OSError:
            connection.close()
            raise
        return connection

    def fetch(
        self,
        url: str,
        *,
        method: str = "GET",
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float = 40.0,
    ) -> tuple[int, dict[str, str], bytes]:
        """Send one request from this machine, without a proxy. Return the status, headers and body."""
        parts = urlsplit(url)
        host, port = str(parts.hostname), parts.port or (443 if parts.scheme == "https" else 80)
        connection = http.client.HTTPConnection(parts.netloc)
        connection.sock = self.connect(host, port, timeout)
        try:
            if parts.scheme == "https":
                context = ssl.create_default_context(cafile=self.environment["SSL_CERT_FILE"])
                connection.sock = context.wrap_socket(connection.sock, server_hostname=host)
            connection.request(method, url.split(parts.netloc, 1)[1] or "/", body, dict(headers or {}))
            response = connection.getresponse()
            return response.status, {key.lower(): value for key, value in response.getheaders()}, response.read()
        finally:
            connection.close()


@dataclass(slots=True)
class Node(Daemon):
    """A daemon on a machine of the test internet."""

    machine: Machine = field(kw_only=True)

    def get(self, app: str, path: str = "/", *, timeout: float = 10.0) -> tuple[int, dict[str, str], bytes]:
        port = self.addresses["ingress"].rpartition(":")[2]
        headers = {"Host": f"{app}.localhost:{port}"}
        return self.machine.fetch(f"http://127.0.0.1:{port}{path}", headers=headers, timeout=timeout)

    def open_socket(self) -> socket.socket:
        return self.machine.namespace.call(socket.socket)


class Internet:
    """The core router, and everything that a test attaches to it. `cluster` has the nodes, for its helper methods."""

    def __init__(self, folder: Path, command: tuple[str, ...] = COMMAND) -> None:
        self.folder = folder
        self.cluster = Cluster(folder, command)
        self.authority = Authority(folder)
        self._namespaces: list[Namespace] = []
        self._servers: list[Server] = []
        self._delay_lines: list[subprocess.Popen[bytes]] = []
        self._sites = self._folders = 0
        self.core = self._namespace(forwards=True)
        self.core.run("ip", "address", "add", f"{STUN_ADDRESS}/32", "dev", "lo")
        self.core.run("ip", "route", "add", "blackhole", "default")

    def machine(self, kind: str = "open", *, delay_ms: float = 0, login: tuple[str, str] | None = None) -> Machine:
        """Add a site with one machine.

        Args:
            delay_ms: Added to every round trip over the site's uplink. Two sites with 75 are 150 ms apart.
            login: The user name and password of a proxy-only site's proxy.
        """
        assert kind in KINDS, kind
        self._sites += 1
        has_router = kind not in ("open", "no-udp")
        site = Site(kind, f"{PUBLIC}.{self._sites}.2", self._namespace(forwards=has_router))
        self._uplink(site, "wan" if has_router else "eth0", delay_ms)
        if not has_router:
            if kind == "no-udp":
                self.core.run("nft", "-f", "-", stdin=NO_UDP.format(address=site.public_address))
            site.machines.append(Machine(site, site.border, site.public_address, self._environment(site)))
            return site.machines[0]
        _ip(site.border, "link add lan type bridge", f"address add {LAN}.1/24 dev lan", "link set lan up")
        flags = "fully-random" if kind == "symmetric" else ""
        rules = ROUTER.format(flags=flags, allowed=ALLOWED.get(kind, 'iifname "lan" accept'))
        site.border.run("nft", "-f", "-", stdin=rules)
        if kind == "proxy-only":
            site.proxy = Proxy(site.border, self._folder("proxy"), f"{LAN}.1", login)
            self._servers.append(site.proxy)
        return self._on_lan(site)

    def neighbour(self, machine: Machine) -> Machine:
        """Add a machine to the LAN of one that is behind a router."""
        assert machine.namespace is not machine.site.border, "this machine has no LAN"
        return self._on_lan(machine.site)

    def edge(self, machine: Machine, port: int = INGRESS_PORT, *, listen: int = 443, location: str = "") -> Edge:
        """Put nginx with TLS at the site's public address, in front of a port of the machine.

        On a machine with a public address nginx connects to loopback; otherwise it runs on the router.
        """
        site = machine.site
        upstream = f"{'127.0.0.1' if machine.namespace is site.border else machine.address}:{port}"
        pem = self.authority.issue(site.public_address)
        edge = Edge(site.border, self._folder("edge"), pem, (site.public_address, listen), upstream, location)
        self._servers.append(edge)
        return edge

    @cached_property
    def stun(self) -> str:
        """Start coturn, and return its address."""
        self._servers.append(stun_server(self.core, self._folder("stun"), STUN_ADDRESS))
        return f"{STUN_ADDRESS}:{STUN_PORT}"

    def node(self, machine: Machine, name: str) -> Node:
        """Return a node that has not started yet; call its `up` or `join`."""
        node = Node(name, self.folder / name, prefix=machine.prefix, command=self.cluster.command, machine=machine)
        node.environment = dict(machine.environment)
        self.cluster.nodes.append(node)
        return node

    def close(self) -> None:
        self.cluster.stop()
        for server in self._servers:
            server.stop()
        for process in self._delay_lines:
            process.kill()
            process.wait()
        for namespace in self._namespaces:
            namespace.close()

    def _namespace(self, *, forwards: bool = False) -> Namespace:
        namespace = Namespace()
        self._namespaces.append(namespace)
        namespace.run("ip", "link", "set", "lo", "up")
        namespace.call(lambda: Path("/proc/sys/net/ipv4/ip_forward").write_text(str(int(forwards))))
        return namespace

    def _uplink(self, site: Site, device: str, delay_ms: float) -> None:
        at_core, gateway = f"site{self._sites}", f"{PUBLIC}.{self._sites}.1"
        ends = [self.core.call(lambda: _tun(at_core)), site.border.call(lambda: _tun(device))] if delay_ms else []
        if not ends:
            _ip(self.core, f"link add {at_core} type veth peer name {device} netns {site.border.pid}")
        _ip(self.core, f"address add {gateway}/24 dev {at_core}", f"link set {at_core} txqueuelen 5000 up")
        _ip(
            site.border,
            f"address add {site.public_address}/24 dev {device}",
            f"link set {device} txqueuelen 5000 up",
            f"route add default via {gateway}",
        )
        if ends:
            program = [sys.executable, "-I", str(Path(__file__).with_name("delay_line.py")), str(delay_ms / 2000)]
            command = ["nsenter", f"--net={self.core.path}", *program, *map(str, ends)]
            self._delay_lines.append(subprocess.Popen(command, pass_fds=ends))
            for descriptor in ends:
                os.close(descriptor)

    def _on_lan(self, site: Site) -> Machine:
        number = 10 + len(site.machines)
        namespace, address = self._namespace(), f"{LAN}.{number}"
        cable = f"cable{number}"
        _ip(
            site.border,
            f"link add {cable} type veth peer name eth0 netns {namespace.pid}",
            f"link set {cable} master lan up",
        )
        _ip(namespace, f"address add {address}/24 dev eth0", "link set eth0 up", f"route add default via {LAN}.1")
        site.machines.append(Machine(site, namespace, address, self._environment(site)))
        return site.machines[-1]

    def _environment(self, site: Site) -> dict[str, str]:
        unset = {name: "" for upper in PROXY_VARIABLES for name in (upper, upper.lower()) if name in os.environ}
        proxy = {"HTTPS_PROXY": site.proxy.url} if site.proxy else {}
        return unset | proxy | {"SSL_CERT_FILE": str(self.authority.path)}

    def _folder(self, role: str) -> Path:
        self._folders += 1
        folder = self.folder / f"{role}.{self._folders}"
        folder.mkdir()
        return folder


def _ip(namespace: Namespace, *commands: str) -> None:
    namespace.run("ip", "-batch", "-", stdin="\n".join(commands) + "\n")


def _tun(name: str) -> int:
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI))
    return descriptor


@contextmanager
def internet(folder: Path, command: tuple[str, ...] = COMMAND) -> Iterator[Internet]:
    """Build an empty internet, and remove it with all its processes afterwards."""
    made = Internet(folder, command)
    try:
        yield made
    except Exception as error:
        for node in made.cluster.nodes:
            with suppress(OSError):
                error.add_note(f"the log of {node.name} ends:\n{Cluster._log(node)}")
        raise
    finally:
        made.close()
