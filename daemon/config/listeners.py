"""Binds the node's listening sockets, and saves their ports for the next start.

A port that the user specified must be free. Other listeners fall back to the next free port.
"""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.config.api_settings import remember_api_settings
from daemon.config.config import DEFAULT_ADDRESS, Config, is_loopback, split_address
from daemon.config.domain_settings import remember_domain_settings
from daemon.config.home import Home, load_ports, save_ports
from daemon.config.network_settings import remember_network_settings
from daemon.config.port_holders import holders_of
from mesh.dataclass import dataclass
from mesh.errors import FailedError, UsageError

if TYPE_CHECKING:
    from daemon.documents.status import Addresses

TRIES = 200
"""So many ports above the default are tried; five nodes on one machine need five each."""

BACKLOG = 4096
"""Connections that wait until a busy node takes them; Linux keeps no more unless told to (`somaxconn`). Over that it
answers with cookies, some of which it refuses afterwards: a client that thinks it is connected is reset (seen with 512,
one cookie in a hundred)."""

PRIVILEGED_BELOW = 1024

FOR_VISITORS = ("ingress", "https")
"""On these listeners, `[::]` means all addresses of both families, whatever the machine's default is."""

S3_ELSEWHERE = "127.0.0.1:16790"
"""The S3 port's default on a node that was given a port near the usual one. Its owner probably numbers this machine's
nodes from there, and the next number must stay free for the next node."""

ADVERTISED = "advertise"
"""Kept beside the ports."""

LINK_SEGMENT_BYTES = 1220
"""What one packet of a link carries, both ways: such a packet has 1,280 bytes, IPv6's least (RFC 8200 §5), which every
path passes. Larger ones vanish without a word where a tunnel's refusals are filtered: the links would stand, gossip
and heartbeats pass, and whatever is large never arrive. Costs nothing on loopback, where it is not asked."""


class AddressMissing(UsageError):
    """The listening address is not assigned to this machine, or its name does not resolve. Either may be temporary."""

    host = ""


@dataclass(frozen=True, slots=True)
class Listeners:
    """A trusted node's bound sockets. Each is closed by the server that takes it over."""

    mesh: socket.socket
    gossip: socket.socket
    http: socket.socket
    ingress: socket.socket
    sql: socket.socket
    s3: socket.socket
    unix: socket.socket
    sql_unix: socket.socket
    addresses: Addresses
    notices: tuple[str, ...]
    https: socket.socket | None = None

    def close(self) -> None:
        """Let go of every port; closing what its server closed already does no harm."""
        for one in (self.mesh, self.gossip, self.http, self.ingress, self.sql, self.s3, self.unix, self.sql_unix):
            one.close()
        if self.https is not None:
            self.https.close()


@dataclass(frozen=True, slots=True)
class UntrustedListeners:
    """An untrusted node's bound sockets: the mesh port, the local API socket and, on a gateway, the ingress port."""

    mesh: socket.socket
    unix: socket.socket
    address: str
    notices: tuple[str, ...]
    ingress: socket.socket | None = None
    ingress_address: str = ""

    def close(self) -> None:
        self.mesh.close()
        self.unix.close()
        if self.ingress is not None:
            self.ingress.close()


def as_advertised(config: Config, home: Home) -> Config:
    """A start that does not say where it listens does so where the last one did, and tells the others the same: every
    address of this machine, or one behind a router, is none that they could call."""
    if config.listen is not None or config.advertise is not None:
        return config
    return replace(config, advertise=load_ports(home).get(ADVERTISED))


def open_listeners(config: Config, home: Home, https: socket.socket | None = None) -> Listeners:
    """Bind everything, or nothing.

    Args:
        https: The HTTPS port, if the front has kept it open since the last run.

    Raises:
        FailedError: A named port is taken, or the one behind an advertised address (`port.taken`).
        UsageError: An address that is not this machine's.
    """
    stored = load_ports(home)
    named = {"mesh": config.listen, "http": config.http, "ingress": config.ingress, "sql": config.sql}
    stored.setdefault("s3", _default_for_s3(named.values()))
    # A named port comes first, so that no default port takes its place.
    named = {**named, "s3": None} if config.s3 is None else {"s3": config.s3, **named}
    notices: list[str] = []
    bound: list[socket.socket] = []
    found: dict[str, str] = {}
    tcp: dict[str, socket.socket] = {}
    if config.domains.https is not None and https is not None:
        host = split_address(config.domains.https)[0]
        bound.append(https)
        tcp["https"], found["https"] = https, _address_of(https.getsockname()[0] if host == "::" else host, https)
    elif config.domains.https is not None:
        named = {"https": config.domains.https, **named}
    try:
        for name, wanted in named.items():
            sockets, address = _bind(name, wanted, stored.get(name), _advertised(config, name, stored), notices)
            bound.extend(sockets)
            tcp[name], found[name] = sockets[0], address
        bound.append(unix_listener(home.socket))
        bound.append(unix_listener(home.sql_socket))
    except BaseException:
        for opened in bound:
            opened.close()
        raise
    gossip, (unix, sql_unix) = bound[bound.index(tcp["mesh"]) + 1], bound[-2:]
    addresses: Addresses = {
        "mesh": found["mesh"],
        "http": found["http"],
        "ingress": found["ingress"],
        "sql": found["sql"],
        "s3": found["s3"],
    }
    if "https" in tcp:
        addresses["https"] = found["https"]
        notices += _https_notices(config, addresses["ingress"])
    elif config.domains.front:
        notices.append("--front has no effect without --https")
    sockets_in_order = tcp["mesh"], gossip, tcp["http"], tcp["ingress"], tcp["sql"], tcp["s3"], unix, sql_unix
    return Listeners(*sockets_in_order, addresses, tuple(notices), tcp.get("https"))


def _default_for_s3(named: Iterable[str | None]) -> str:
    usual = split_address(DEFAULT_ADDRESS["s3"])[1]
    is_near = any(usual <= split_address(address)[1] < usual + TRIES for address in named if address)
    return S3_ELSEWHERE if is_near else DEFAULT_ADDRESS["s3"]


def _advertised(config: Config, name: str, stored: Mapping[str, str]) -> str | None:
    """Return the address that leads other nodes to this listener, which must then stay on its port."""
    if name == "ingress" and name in stored:
        return config.network.public_url or None
    return config.advertise if name == "mesh" else None


def _https_notices(config: Config, ingress: str) -> list[str]:
    authority = config.domains.directory or "Let's Encrypt, unless another node sets --acme-directory"
    notices = [f"HTTPS certificates come from {authority}; using --https accepts that authority's terms of service"]
    if is_loopback(ingress) or split_address(ingress)[1] != 80:
        notices.append(
            f"domains are validated on public port 80, but the ingress listens on {ingress}; "
            "use --ingress 0.0.0.0:80, or forward port 80 to it"
        )
    return notices


def open_guest_listeners(config: Config, home: Home) -> UntrustedListeners:
    """Bind these alone; what was chosen is kept. Raises as `open_listeners`."""
    stored = load_ports(home)
    notices: list[str] = []
    (mesh, gossip), address = _bind("mesh", config.listen, stored.get("mesh"), config.advertise, notices)
    if config.domains.https is not None:
        notices.append("--https has no effect on an untrusted node, which gets no certificates")
    if config.domains.front:
        notices.append("--front has no effect on an untrusted node")
    if config.api.names or config.api.certificate:
        notices.append("names and tls_cert have no effect on an untrusted node, which has no API port")
    if config.s3 is not None or config.api.s3_url:
        notices.append("--s3 and --s3-url have no effect on an untrusted node, which has no S3 port")
    gossip.close()  # it shares the number, so that nobody else's datagrams are taken for its own
    kept = {"mesh": address} | ({} if config.advertise is None else {ADVERTISED: config.advertise})
    ingress: list[socket.socket] = []
    try:
        if config.network.public_url:
            public_url = _advertised(config, "ingress", stored)
            ingress, kept["ingress"] = _bind("ingress", config.ingress, stored.get("ingress"), public_url, notices)
        elif config.ingress is not None:
            notices.append("--ingress has no effect on an untrusted node without --public-url")
        unix = unix_listener(home.socket)
        remember_network_settings(home.root, config.network)
        save_ports(home, kept)
    except BaseException:
        for opened in (mesh, *ingress):
            opened.close()
        raise
    return UntrustedListeners(
        mesh, unix, address, tuple(notices), ingress[0] if ingress else None, kept.get("ingress", "")
    )


def keep_addresses(config: Config, home: Home, addresses: Addresses) -> None:
    """The next start listens here again. A start that was refused keeps nothing: its ports may have given way to what
    was there for a moment, and nobody was told."""
    kept = {name: str(address) for name, address in addresses.items() if name != "https"}
    remember_domain_settings(home.root, config.domains)
    remember_api_settings(home.root, config.api)
    remember_network_settings(home.root, config.network)
    save_ports(home, kept if config.advertise is None else {**kept, ADVERTISED: config.advertise})


def _bind(
    name: str, wanted: str | None, stored: str | None, advertised: str | None, notices: list[str]
) -> tuple[list[socket.socket], str]:
    host, port = split_address(wanted or stored or DEFAULT_ADDRESS[name])
    if host == "::" and name in FOR_VISITORS and not _has_ipv6():
        host = "0.0.0.0"  # noqa: S104 - the user asked for all addresses
        notices.append(f"this machine has no IPv6, so {name} listens only on IPv4")
    # Whom others call by an address of its owner's choice must stay where that one leads to.
    gives_way = wanted is None and advertised is None
    for candidate in range(port, min(port + TRIES, 65536) if gives_way else port + 1):
        sockets = _try_bind(name, host, candidate)
        if sockets is not None:
            if candidate != port:
                notices.append(f"port {port} is in use, so {name} listens on {candidate}")
            return sockets, _address_of(host, sockets[0])
    if gives_way:
        raise FailedError(
            f"no free port found at or above {port}", hint=f"choose one with --{_flag(name)}", code="port.taken"
        )
    hint = f"choose another port, or omit --{_flag(name)}"
    if name == "https":
        hint = "choose another port with --https, or turn it off with --https off"
    if name == "mesh" and not is_loopback(f"{host}:{port}"):
        hint = "choose another port with --listen"  # without it, no other machine would reach this one
    if wanted is None:
        flags = "--listen and --advertise" if name == "mesh" else "--ingress"
        hint = f"other nodes connect to it as {advertised}; free the port, or start with another {flags}"
    raise FailedError(f"port {port} on {host} is already in use", why=_had_by(host, port), hint=hint, code="port.taken")


def _has_ipv6() -> bool:
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError as error:
        if error.errno != errno.EAFNOSUPPORT:
            raise
        return False
    return True


def _had_by(host: str, port: int) -> str:
    holders = holders_of(host, port)
    return f"held by {holders}" if holders else ""


def _try_bind(name: str, host: str, port: int) -> list[socket.socket] | None:
    """TCP, and for the mesh UDP on the same port; None if either is taken."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    tcp = socket.socket(family, socket.SOCK_STREAM)
    opened = [tcp]
    try:
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if host == "::" and name in FOR_VISITORS:
            tcp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        if name == "mesh" and not is_loopback(f"{host}:{port}"):
            # Who accepts decides for both sides: it announces this size, and takes the smaller of the two.
            tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, LINK_SEGMENT_BYTES)
        tcp.bind((host, port))
        tcp.listen(BACKLOG)
        if name == "mesh":
            udp = socket.socket(family, socket.SOCK_DGRAM)
            opened.append(udp)
            udp.bind((host, tcp.getsockname()[1]))
    except OSError as error:
        for one in opened:
            one.close()
        if error.errno == errno.EADDRINUSE:
            return None
        if error.errno == errno.EACCES and port < PRIVILEGED_BELOW:
            raise UsageError(
                f"cannot listen on {host}:{port}",
                why=f"permission denied; ports below {PRIVILEGED_BELOW} need root or CAP_NET_BIND_SERVICE",
                hint=f"run `sudo sysctl net.ipv4.ip_unprivileged_port_start={port}`, or give --{_flag(name)} "
                f"a higher port and forward port {port} to it",
            ) from error
        what, why = f"cannot listen on {host}:{port}", (error.strerror or str(error)).lower()
        hint = f"give --{_flag(name)} an address of this machine"
        if error.errno == errno.EADDRNOTAVAIL or isinstance(error, socket.gaierror):
            missing = AddressMissing(what, why=why, hint=hint)
            missing.host = host
            raise missing from error
        raise UsageError(what, why=why, hint=hint) from error
    for one in opened:
        one.setblocking(False)
    return opened


def unix_listener(path: Path) -> socket.socket:
    """A socket of the owner's: 0600 from its first moment. The home's lock is held, so a left-over file is nobody's."""
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    before = os.umask(0o177)
    try:
        listener.bind(str(path))
    finally:
        os.umask(before)
    listener.listen(BACKLOG)
    listener.setblocking(False)
    return listener


def _address_of(host: str, bound: socket.socket) -> str:
    return f"[{host}]:{bound.getsockname()[1]}" if ":" in host else f"{host}:{bound.getsockname()[1]}"


def _flag(name: str) -> str:
    return "listen" if name == "mesh" else name


def trio_listener(bound: socket.socket) -> trio.SocketListener:
    """A bound socket as trio serves it."""
    return trio.SocketListener(trio.socket.from_stdlib_socket(bound))
