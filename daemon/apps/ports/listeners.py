"""Keeps this node's listeners in step with the published ports, and joins their connections to replicas.

A port is a key of `mesh.port_keys`. `datagrams.py` relays the traffic of UDP ports.
"""

from __future__ import annotations

import errno
import logging
import socket
from collections import Counter
from collections.abc import Callable, Container, Mapping
from contextlib import closing
from functools import partial
from math import inf
from typing import TYPE_CHECKING

import trio

from daemon.apps.ports.publications import Publication, other_port_hint, publications
from daemon.apps.ports.service import RETRY_S
from daemon.cluster.core import NodeCore
from daemon.config.config import split_address
from daemon.config.exposure import allow_inside, inside_networks, serves_only_public
from daemon.config.listeners import BACKLOG, PRIVILEGED_BELOW
from daemon.config.port_holders import has_resolved_stub
from mesh.errors import ExhaustedError, FreecloudError
from mesh.http.proxies import is_within
from mesh.http.streams import endpoints_of
from mesh.http.visitors import counted_address
from mesh.loop.accepting import accept_all
from mesh.loop.descriptors import is_unreserved
from mesh.port_keys import is_udp, port_number, show_port
from mesh.stream_copy import abort, join_streams, watched
from scheduler.runtimes.socket_rules import RESOLVER
from scheduler.services.connector import ServiceConnector

if TYPE_CHECKING:
    from daemon.apps.ports.datagrams import DatagramRelay

logger = logging.getLogger(__name__)

CONNECTIONS_MAX = 1_000
"""The number of connections to one published port of one node."""

FLOWS_MAX, NODE_FLOWS_MAX = 1_000, 8_192
"""The number of clients of one UDP port, and the number that all those of a node share equally."""

KEEPALIVE = ((socket.TCP_KEEPIDLE, 60), (socket.TCP_KEEPINTVL, 15), (socket.TCP_KEEPCNT, 4))
"""Connections have no idle timeout, so only these probes free the place of a client that has vanished."""


class Listeners:
    """All published ports of one node.

    Args:
        private_ports: Returns the ports that this node has given to replicas or opened for them.
        report: Takes the reason for each port that cannot be opened, after every attempt.
        share_udp: Takes the UDP ports that are open to everyone, and so to this node's apps, after every change.
    """

    def __init__(
        self,
        core: NodeCore,
        connector: ServiceConnector,
        private_ports: Callable[[], Container[int]],
        report: Callable[[Mapping[int, str]], None],
        share_udp: Callable[[list[int]], None] = lambda ports: None,
    ) -> None:
        self._share_udp = share_udp
        self._core = core
        self._connector = connector
        self._private_ports = private_ports
        self._report = report
        self._host = split_address(core.addresses["ingress"])[0]
        self._wanted: dict[int, tuple[str, str]] = {}  # the app and the host of each port that this node should open
        self._inside = inside_networks(core.config, core.events.add)
        self._listed: dict[int, Publication] = {}  # a port that is closing keeps its last entry
        self._open: dict[int, tuple[tuple[str, str], trio.CancelScope, trio.Event]] = {}  # with the app and the host
        self._failures: dict[int, str] = {}
        self._relays: dict[int, DatagramRelay] = {}
        self._dns_clients = allow_inside(core.config, is_for_dns=True)
        self._has_refused_dns = False

    async def run(self) -> None:
        """Serve until cancelled."""
        core, wait, retry_at = self._core, self._core.change_signal.reader(), inf
        is_public_only = serves_only_public(core.config)
        async with trio.open_nursery() as nursery:
            while True:
                listed = publications(core.ledger.state)
                wanted = {
                    port: (each.app, each.host or self._host)
                    for port, each in listed.items()
                    if (each.is_public or each.is_loopback or not is_public_only) and each.is_for(core.identity.node_id)
                }
                changed = [relay for port, relay in self._relays.items() if listed.get(port) != self._listed[port]]
                self._listed |= listed
                for relay in changed:
                    relay.check_clients()
                if wanted != self._wanted or trio.current_time() >= retry_at:
                    self._wanted = wanted
                    await self._reconcile(nursery)
                    retry_at = trio.current_time() + RETRY_S if self._failures else inf
                self._share_udp([port_number(port) for port in sorted(self._relays) if self._is_for_everyone(port)])
                await wait(retry_at)

    def _is_for_everyone(self, port: int) -> bool:
        return self._listed[port].is_public and self._wanted[port][1] in ("0.0.0.0", "::")  # noqa: S104

    async def _reconcile(self, nursery: trio.Nursery) -> None:
        for port, (opened, scope, closed) in list(self._open.items()):
            if self._wanted.get(port) != opened:
                scope.cancel()  # this also ends the port's connections
                await closed.wait()  # another app may get the port next
        failures = {}
        for port in sorted(self._wanted.keys() - self._open.keys()):
            if reason := self._reserved(port) or await self._listen(nursery, port):
                failures[port] = reason
                if self._failures.get(port) != reason:
                    app = self._wanted[port][0]
                    self._core.events.add("publish.failed", f"{app}: cannot open port {show_port(port)}: {reason}")
        if failures or self._failures:
            self._report(failures)
        self._failures = failures

    def _reserved(self, port: int) -> str:
        """Return why the port is not available for publishing, at any host: the sandbox admits ports by number."""
        listed = self._listed[port]
        for name, address in self._core.addresses.items():
            if split_address(str(address))[1] == port_number(port):
                return f"it is the node's {name} port; {other_port_hint(port, listed.app_port, self._wanted)}"
        if port == RESOLVER and not listed.is_dns:
            return "only a container can publish the DNS port; publish another one"
        if not (listed.is_loopback or _includes(self._host, listed.host or self._host)):
            return f"the node opens ports only at {self._host}, the host of its --ingress, and not at {listed.host}"
        if port in self._private_ports():
            return "a replica uses it; restart that app, or publish another port"
        return ""

    async def _listen(self, nursery: trio.Nursery, port: int) -> str:
        """Start serving a port. Return the reason if that fails."""
        app, host = self._wanted[port]
        try:
            if is_udp(port):
                serve = partial(self._serve_datagrams, port, self._open_relay(app, host, port))
            else:
                serve = partial(self._serve, port, app, await _open_listener(host, port))
        except OSError as error:
            return _explain(error, port_number(port), host)
        await nursery.start(serve)
        return ""

    def _open_relay(self, app: str, host: str, port: int) -> DatagramRelay:
        from daemon.apps.ports.datagrams import DatagramRelay, Destination

        destination = Destination(
            admits=partial(self._admits, app, port),
            containers=partial(self._connector.local_containers, app),
            publication=lambda: self._listed[port],
            capacity=lambda: min(FLOWS_MAX, NODE_FLOWS_MAX // len(self._relays)),
            shortage=self._shortage,
            refuse=self._refuse,
        )
        return DatagramRelay(host, port_number(port), destination, self._core.config.limits.connections_per_address)

    async def _serve_datagrams(self, port: int, relay: DatagramRelay, *, task_status: trio.TaskStatus[None]) -> None:
        try:
            with trio.CancelScope() as scope:
                self._open[port], self._relays[port] = (self._wanted[port], scope, trio.Event()), relay
                task_status.started()
                await relay.run()
        finally:
            del self._relays[port]
            self._open.pop(port)[2].set()

    async def _serve(
        self, port: int, app: str, listener: trio.SocketListener, *, task_status: trio.TaskStatus[None]
    ) -> None:
        clients: Counter[str] = Counter()

        def admit(_: trio.SocketListener, stream: trio.SocketStream) -> None:
            address = self._admit(stream, clients) if self._may_connect(stream, app, port) else None
            if address is None:
                stream.socket.close()
            else:
                clients[address] += 1
                nursery.start_soon(relay, stream, address)

        async def relay(stream: trio.SocketStream, address: str) -> None:
            try:
                await self._relay(stream, app, self._listed[port].app_port)
            finally:
                stream.socket.close()
                clients[address] -= 1
                if not clients[address]:
                    del clients[address]

        try:
            async with trio.open_nursery() as nursery:
                self._open[port] = self._wanted[port], nursery.cancel_scope, trio.Event()
                task_status.started()
                await accept_all([listener], admit)
        finally:
            listener.socket.close()
            self._open.pop(port)[2].set()

    def _may_connect(self, stream: trio.SocketStream, app: str, port: int) -> bool:
        try:
            return self._admits(app, port, stream.socket.getpeername()[0])
        except OSError:  # the client has disconnected already
            return False

    def _admits(self, app: str, port: int, client: str) -> bool:
        """Check whether the port is for this client: that of an app that is not public may be for inside ones only."""
        listed = self._listed[port]
        if listed.app != app:  # the port is passing to another app
            return False
        if listed.is_loopback:
            return True
        if listed.is_dns and is_within(client, self._dns_clients):
            return True
        if listed.is_dns and not self._core.config.network.is_dns_open:
            if not self._has_refused_dns:
                cure = "name it in --inside, or start the node with `--expose-dns all`"
                self._core.events.add(
                    "publish.refused", f"{app}: port 53 ignores outside clients like {client}; {cure}"
                )
            self._has_refused_dns = True
            return False
        return self._inside is None or listed.is_public or is_within(client, self._inside)

    def _admit(self, stream: trio.SocketStream, clients: Counter[str]) -> str | None:
        """Return the address under which a new connection counts, or None to close it."""
        limits = self._core.config.limits
        try:
            address = counted_address(endpoints_of(stream.socket, "tcp"))
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in KEEPALIVE:
                stream.setsockopt(socket.IPPROTO_TCP, option, value)
        except OSError:  # the client has disconnected already
            return None
        if clients.total() >= CONNECTIONS_MAX:
            code = "limit.published-connections"
        elif address and clients[address] >= limits.connections_per_address:
            code = "limit.connections-an-address"
        elif not (code := self._shortage(stream.socket.fileno() + 1)):
            return address
        self._refuse(code)
        return None

    def _shortage(self, descriptor: int) -> str:
        """Return the code of the node's limit that forbids a new client with this descriptor, or ""."""
        if not is_unreserved(descriptor, self._core.config.limits.reserved_descriptors):
            return "limit.descriptors"
        return "" if self._core.headroom.refusal() is None else "limit.memory"

    def _refuse(self, code: str) -> None:
        self._core.refusals.add_error(ExhaustedError("too many clients of a published port", code=code))

    async def _relay(self, client: trio.SocketStream, app: str, app_port: int) -> None:
        try:
            address = client.socket.getpeername()[0]
        except OSError:  # the client has disconnected already
            return
        try:
            async with self._connector.connect(app, app_port, address) as replica:
                with closing(watched(socket.socket(fileno=client.socket.detach()))) as stream:
                    await join_streams(stream, replica)
        except FreecloudError as error:  # TCP has no way to tell the client, and `status` shows the app's health
            abort(client)
            self._core.refusals.add_error(error)
            logger.debug("closed a connection to a published port of %s: %s", app, error)


async def _open_listener(host: str, port: int) -> trio.SocketListener:
    sock = trio.socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if host == "::":
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        await sock.bind((host, port))
        sock.listen(BACKLOG)
    except BaseException:
        sock.close()
        raise
    return trio.SocketListener(sock)


def _includes(ingress_host: str, host: str) -> bool:
    """Check that a manifest's address opens no more than the node's owner has opened."""
    return ingress_host in ("::", host) or (ingress_host == "0.0.0.0" and ":" not in host)  # noqa: S104


def _explain(error: OSError, port: int, host: str) -> str:
    if error.errno == errno.EADDRINUSE and port == RESOLVER:
        cure = "publish it at the machine's LAN address, as in 192.168.1.10:53"
        if host not in ("::", "0.0.0.0"):  # noqa: S104
            return "another DNS server on its machine uses the port; stop that server"
        if not has_resolved_stub():
            return f"another DNS server on its machine uses the port; stop that server, or {cure}"
        return (
            f"systemd-resolved uses the port; {cure}, or set DNSStubListener=no in /etc/systemd/resolved.conf and run "
            "`sudo ln -sf /run/systemd/resolve/resolv.conf /etc/resolv.conf && sudo systemctl restart systemd-resolved`"
        )
    if error.errno == errno.EADDRINUSE:
        return "another process on its machine uses the port"
    if error.errno == errno.EADDRNOTAVAIL:
        return f"its machine has no address {host}; remove the address, or set `node` to the one that has it"
    if error.errno == errno.EACCES and port < PRIVILEGED_BELOW:
        cure = f"run `sudo sysctl net.ipv4.ip_unprivileged_port_start={port}` there, and keep that in /etc/sysctl.d"
        cure = cure if port == RESOLVER else f"publish a higher one, or {cure}"
        return f"ports below {PRIVILEGED_BELOW} need root or CAP_NET_BIND_SERVICE; {cure}"
    return (error.strerror or str(error)).lower()
