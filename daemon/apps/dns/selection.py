"""Chooses the addresses of a name from what the nodes have reported. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from daemon.apps.dns.names import DUCKDNS, FIXED, LAN, NONE, PUBLIC, DnsName
from mesh.dataclass import dataclass

if TYPE_CHECKING:
    from daemon.apps.dns.service import NodeAddresses

ADDRESSES_MAX = 8
"""For each family. The answer then fits into a datagram of 512 bytes."""

NO_NODE = "start the nodes with `--ingress 0.0.0.0:80 --https 0.0.0.0:443`"
NO_PUBLIC_ADDRESS = "behind a router, give `dns add` a `--lookup URL`; for a name inside your network, `--address lan`"


@dataclass(frozen=True, slots=True)
class Candidate:
    """A node that may be published. `report` is None while the leader is waiting for its first answer."""

    name: str
    report: NodeAddresses | None


@dataclass(frozen=True, slots=True)
class Selection:
    addresses: tuple[str, ...] = ()  # empty: leave the records as they are
    problem: str = ""
    hint: str = ""


def lookups_of(names: Iterable[DnsName]) -> tuple[str, ...]:
    return tuple(sorted({name.lookup for name in names if name.source == PUBLIC}))


def select(name: DnsName, candidates: Sequence[Candidate]) -> Selection:
    """Choose the addresses of a name. The published ones stay while a node has yet to answer."""
    if name.source in (FIXED, NONE):
        return Selection(name.fixed)
    chosen = [each for each in candidates if not name.nodes or each.name in name.nodes]
    reports = {each.name: each.report for each in chosen if each.report and _is_complete(each.report, name)}
    is_waiting = len(reports) < len(chosen)
    reports = {node: report for node, report in reports.items() if report.lan or report.public}
    if any(report.has_https for report in reports.values()):
        reports = {node: report for node, report in reports.items() if report.has_https}
    errors: list[str] = []
    if name.source == LAN:
        found = {address for report in reports.values() for address in report.lan}
    else:
        found, errors = _public_addresses(name, reports)
    addresses = _limited(name, found | set(name.published if is_waiting else ()))
    if addresses and all(":" in each for each in addresses):  # many visitors have only IPv4
        addresses = _limited(name, {*addresses, *(each for each in name.published if ":" not in each)})
    if errors:
        return Selection(addresses, errors[0], "check the lookup's URL, or the node's `stun` setting")
    if addresses or is_waiting:
        return Selection(addresses)
    if not reports:
        which = f"none of the nodes {', '.join(name.nodes)}" if name.nodes else "no node"
        return Selection((), f"{which} serves other machines", NO_NODE)
    if name.source == LAN:
        return Selection((), "no node that serves has a private address", "use `--address public`, or give the address")
    return Selection((), "no node that serves knows its public address", NO_PUBLIC_ADDRESS)


def _is_complete(report: NodeAddresses, name: DnsName) -> bool:
    return name.source != PUBLIC or any(lookup == name.lookup for lookup, _, _ in report.outside)


def _public_addresses(name: DnsName, reports: dict[str, NodeAddresses]) -> tuple[set[str], list[str]]:
    """Return the addresses, and the errors of the lookups if none succeeded.

    A `stun` setting may be there only to link a home node with public servers, while its router forwards no port. So
    it counts only if no node has a public IPv4 address of its own.
    """
    found = {address for report in reports.values() for address in report.public}
    if not name.lookup and any(":" not in each for each in found):
        return found, []
    asked = {node: each for node, report in reports.items() for each in report.outside if each[0] == name.lookup}
    found |= {address for _, address, _ in asked.values() if address}
    errors = [f"{node} cannot look up its public address: {why}" for node, (_, _, why) in sorted(asked.items()) if why]
    return found, [] if any(address and not why for _, address, why in asked.values()) else errors


def _limited(name: DnsName, addresses: set[str]) -> tuple[str, ...]:
    """Keep as many of each family as the provider takes. Published ones come first, so that they change rarely."""
    room = 1 if name.login.provider == DUCKDNS else ADDRESSES_MAX
    ranked = sorted(addresses, key=lambda each: (each not in name.published, each))
    ipv4, ipv6 = [each for each in ranked if ":" not in each], [each for each in ranked if ":" in each]
    return (*sorted(ipv4[:room]), *sorted(ipv6[: room if name.has_ipv6 else 0]))
