"""Follows this machine to its new address when the one that the node listens on is gone, as after a new DHCP lease.

The node remembers the interface and network of each address that it uses. It moves only within that interface or
network, and never from loopback or from a private address to a public one. The ingress stays within its network.
It never moves to a floating address, which keepalived may take away at any time.
"""

from __future__ import annotations

import errno
import ipaddress
import json
import socket
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from typing import Any

import trio

from daemon.cluster.discovery.interfaces import Interface, IpAddress, ip_of, join_host_port, list_interfaces
from daemon.config.config import Config, split_address
from daemon.config.home import Home, load_ports, save_ports, write_atomically
from daemon.config.listeners import AddressMissing
from mesh.errors import FailedError, FreecloudError

INTERFACES_FILE = "interfaces.json"
SETTINGS = {"listen": "mesh"} | {name: name for name in ("advertise", "http", "ingress", "sql", "s3")}
"""The settings that hold an address, with their keys in the file of remembered ports."""

USUAL_PREFIX = {4: 24, 6: 64}
"""The prefix length, by IP version, that is assumed for a saved address whose network was not recorded."""

DEBOUNCE_S = 1.0
"""The delay after an address change, because a DHCP client removes the old address and adds the new one separately."""

RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR = 0x10, 0x100


class AddressChanged(FailedError):
    """Raised when the machine's IP address has changed, so that the node restarts and listens on the new address."""


def replacement(old: Interface, present: Sequence[Interface]) -> Interface | None:
    """Return the address that takes the place of `old`, or None if `old` still exists or nothing may replace it."""
    if any(each.address.ip == old.address.ip for each in present):
        return None
    allowed = [
        each
        for each in present
        if each.address.version == old.address.version and (old.address.ip.is_global or not each.address.ip.is_global)
        if old.is_single or not each.is_single
    ]
    on_interface = [each for each in allowed if each.name == old.name]
    on_network = [each for each in allowed if each.address.ip in old.address.network]
    return next(iter([each for each in on_interface if each in on_network] or on_interface or on_network), None)


def relocate(config: Config, home: Home) -> tuple[Config, tuple[str, ...]]:
    """Replace the addresses that are gone, in the settings and in the remembered ports.

    Returns:
        The settings to start with, and a notice for each address that was replaced.
    """
    stored = load_ports(home)
    wanted = _wanted(config, stored)
    if not wanted or (present := _present()) is None:
        return config, ()
    known = _read(home)
    moves = _moves(wanted.values(), known, present) | _moves_without_record(stored, known, present)
    moves = {old: new for old, new in moves.items() if old in wanted.values()}
    in_use = {*wanted.values(), *(new.address.ip for new in moves.values())}
    remembered = {ip: each for ip, each in known.items() if ip in in_use}
    remembered |= {each.address.ip: each for each in present if each.address.ip in in_use}
    if remembered != known:
        content = {str(each.address): each.name for each in remembered.values()}
        with suppress(OSError):  # a node starts on a full disk too, and records this at a later start
            write_atomically(home.root / INTERFACES_FILE, json.dumps(content, indent=1).encode())
    if not moves:
        return config, ()
    ports = {name: _moved(address, moves) for name, address in stored.items()}
    given: dict[str, Any] = {name: _moved(value, moves) for name in SETTINGS if (value := getattr(config, name))}
    notices = [
        f"{old} is not an address of this machine any more, so this node uses {new.address.ip} on {new.name}"
        for old, new in moves.items()
    ]
    if (
        (old := wanted.get("ingress")) in moves
        and old in known
        and moves[old].address.ip not in known[old].address.network
    ):
        # The ingress serves every app without a login, and the new network may be a stranger's Wi-Fi.
        address = config.ingress or stored["ingress"]
        ports["ingress"] = f"127.0.0.1:{split_address(address)[1]}"
        given |= {"ingress": ports["ingress"]} if config.ingress else {}
        notices.append(
            "the ingress listens only on loopback, because this is another network; "
            f"to serve apps there, restart with --ingress {_moved(address, moves)}"
        )
    if stored:
        save_ports(home, ports)
    return replace(config, **given), tuple(notices)


async def run_at_present_address(
    config: Config, home: Home, notify: Callable[[str], None], run: Callable[[Config], Awaitable[None]]
) -> None:
    """Run the node, and run it again each time that it stops with `AddressChanged`.

    Raises:
        AddressMissing: The machine lacks a configured address. A daemon that runs as a service waits instead.
    """
    while True:
        present, notices = relocate(config, home)
        for notice in notices:
            notify(notice)
        try:
            with suppress(AddressChanged):
                return await run(present)
        except AddressMissing as error:
            await _wait_or_raise(present, home, error)


async def _wait_or_raise(config: Config, home: Home, error: AddressMissing) -> None:
    """Wait until the machine has the missing address, or one that may replace it."""
    from daemon.cluster.discovery.late_address import can_bind, should_wait, wait_for_address

    if not should_wait(config):
        raise error
    stored, known = load_ports(home), _read(home)
    wanted = set(_wanted(config, stored).values())

    def may_exist() -> bool:
        present = _present() or []
        moves = _moves(wanted, known, present) | _moves_without_record(stored, known, present)
        return not wanted.isdisjoint(moves) or can_bind(error.host)

    await wait_for_address(home, error, may_exist)


async def watch_addresses(config: Config, home: Home, stop_with: Callable[[FreecloudError], None]) -> None:
    """Call `stop_with(AddressChanged)` when the kernel reports that an address in use was replaced."""
    wanted = set(_wanted(config, load_ports(home)).values())
    known = _read(home) if wanted else {}
    if not wanted & set(known):
        return
    with ExitStack() as stack:
        try:
            changes = stack.enter_context(trio.socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE))
            await changes.bind((0, RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR))
        except OSError:
            return  # some sandboxes report no changes; the next start follows them
        while not (moves := _moves(wanted, known, _present() or [])):
            await _next_change(changes)
            with trio.move_on_after(DEBOUNCE_S):
                while True:
                    await _next_change(changes)
    old, new = next(iter(moves.items()))
    stop_with(AddressChanged(f"this machine's address changed from {old} to {new.address.ip}"))


async def _next_change(changes: trio.socket.SocketType) -> None:
    try:
        await changes.recv(1)
    except OSError as error:
        if error.errno != errno.ENOBUFS:  # so many changes that some were dropped
            raise


def _wanted(config: Config, stored: Mapping[str, str]) -> dict[str, IpAddress]:
    """Return the IP address of each address setting, omitting host names, loopback and wildcards."""
    addresses = {name: getattr(config, name) or stored.get(key) for name, key in SETTINGS.items()}
    ips = {name: ip_of(address) for name, address in addresses.items() if address}
    return {name: ip for name, ip in ips.items() if ip is not None and not ip.is_loopback and not ip.is_unspecified}


def _moves(
    wanted: Iterable[IpAddress], known: Mapping[IpAddress, Interface], present: Sequence[Interface]
) -> dict[IpAddress, Interface]:
    found = {ip: replacement(known[ip], present) for ip in wanted if ip in known}
    return {ip: new for ip, new in found.items() if new is not None}


def _moves_without_record(
    stored: Mapping[str, str], known: Mapping[IpAddress, Interface], present: Sequence[Interface]
) -> dict[IpAddress, Interface]:
    """Find replacements for saved listener addresses whose interface was not recorded, within their likely subnet."""
    ips = [ip_of(address) for name, address in stored.items() if name != "advertise"]
    guessed = {
        ip: Interface("", ipaddress.ip_interface(f"{ip}/{USUAL_PREFIX[ip.version]}"))
        for ip in ips
        if ip is not None and ip not in known
    }
    return _moves(guessed, guessed, present)


def _moved(address: str, moves: Mapping[IpAddress, Interface]) -> str:
    ip = ip_of(address)
    return (
        join_host_port(moves[ip].address.ip, split_address(address)[1]) if ip is not None and ip in moves else address
    )


def _present() -> list[Interface] | None:
    try:
        return list_interfaces()
    except OSError:
        return None  # the node keeps its addresses, and binding them says whether they exist


def _read(home: Home) -> dict[IpAddress, Interface]:
    """Read the remembered interfaces. Like the remembered ports, a damaged file counts as empty."""
    try:
        content = json.loads((home.root / INTERFACES_FILE).read_bytes())
        interfaces = [Interface(str(name), ipaddress.ip_interface(address)) for address, name in content.items()]
    except OSError, ValueError, AttributeError:
        return {}
    return {each.address.ip: each for each in interfaces}
