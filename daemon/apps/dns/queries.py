"""DNS queries to authoritative servers, which no cache answers. They block, and run in the child process."""

from __future__ import annotations

import socket
import time
from collections.abc import Sequence

import dns.exception
import dns.message
import dns.name
import dns.query
import dns.rcode
import dns.rdataclass
import dns.rdatatype

from daemon.apps.dns.provider import Server, failed
from daemon.config.config import split_address

QUERY_S = 2.0
POLL_S = 1.0
SERVERS_MAX = 13

UNCHECKED_S = 30.0
"""The time that a server gets to receive a record if this machine cannot query it, as on a network that blocks DNS."""


def resolve(host: str, port: int = 53) -> list[Server]:
    """Return up to one address of each family, by the system's resolver; none if the host cannot be resolved."""
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return []
    by_family = {family: (str(address[0]), port) for family, _, _, _, address in found}
    return [server for _, server in sorted(by_family.items())]


def resolve_server(address: str) -> list[Server]:
    return resolve(*split_address(address))


def records_in(response: dns.message.Message, name: str, kind: str) -> list[str]:
    """Return the values of one name and type in an answer, without quotes or a final dot."""
    owner = dns.name.from_text(name)
    found = response.get_rrset(response.answer, owner, dns.rdataclass.IN, dns.rdatatype.from_text(kind))
    return [each.to_text().strip('"').removesuffix(".") for each in found or ()]


def ask(addresses: Sequence[Server], name: str, kind: str) -> list[str] | None:
    """Return the values that one server has, or None if none of its addresses gives an answer."""
    for host, port in addresses:
        try:
            response, _ = dns.query.udp_with_fallback(dns.message.make_query(name, kind), host, QUERY_S, port)
        except dns.exception.DNSException, OSError, EOFError:
            continue
        if response.rcode() in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
            return records_in(response, name, kind)
    return None


def wait_for_text(servers: Sequence[Sequence[Server]], name: str, value: str, deadline: float) -> None:
    """Wait until all servers have a TXT value. The certificate authority may ask any of them."""
    waiting, unchecked_until = list(servers[:SERVERS_MAX]) or [[]], time.monotonic() + UNCHECKED_S
    while True:
        answers = [(server, ask(server, name, "TXT")) for server in waiting]
        behind = [server for server, values in answers if values is not None and value not in values]
        silent = [server for server, values in answers if values is None and time.monotonic() < unchecked_until]
        if not (waiting := behind + silent):
            return
        if time.monotonic() + POLL_S + 2 * QUERY_S * len(waiting) > deadline:
            if not behind:
                return
            what = f"the name server {behind[0][0][0]} has not received the TXT record of {name} in time"
            raise failed(what, hint="check that the zone's secondary servers follow its primary")
        time.sleep(POLL_S)
