"""Dynamic updates of a DNS server such as Knot, BIND or PowerDNS, signed with a TSIG key and sent over TCP.

Source: RFC 2136 and RFC 8945.
"""

from __future__ import annotations

from collections.abc import Sequence

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.query
import dns.rcode
import dns.rdatatype
import dns.tsig
import dns.update

from daemon.apps.dns.names import TTL_S, Login
from daemon.apps.dns.provider import ADDRESS_TYPES, REQUEST_S, Server, failed, one_line, unauthorized
from daemon.apps.dns.queries import SERVERS_MAX, records_in, resolve, resolve_server
from mesh.errors import FreecloudError, UnreachableError


class Rfc2136:
    def __init__(self, login: Login, name: str, zone: str) -> None:
        self._server = login.server
        self._key = dns.tsig.Key(login.key_name, login.token, login.algorithm)
        self._addresses = resolve_server(login.server)
        self._found: set[tuple[str, int]] = set()
        self.zone = zone or self._find_zone(name)

    def read(self, name: str) -> list[str]:
        self._found = set()
        # A query would also return what a wildcard stands in for. A prerequisite tests the name itself.
        exists = self._new_update()
        exists.present(dns.name.from_text(name))
        if self._send(exists, dns.rcode.NXDOMAIN).rcode() == dns.rcode.NXDOMAIN:
            return []
        for kind in ADDRESS_TYPES:
            response = self._query(name, kind)
            ttl_s = response.answer[0].ttl if response.answer else 0
            self._found |= {(f"{kind} {value}", ttl_s) for value in records_in(response, name, kind)}
        return sorted(record for record, _ in self._found)

    def write(self, name: str, records: Sequence[str], ttl_s: int) -> str:
        if self._found == {(record, ttl_s) for record in records}:
            return ""
        update, owner = self._new_update(), dns.name.from_text(name)
        for kind in {"A", "AAAA", *(record.split()[0] for record, _ in self._found)}:
            update.delete(owner, kind)
        for record in records:
            update.add(owner, ttl_s, *record.split())
        self._send(update)
        if self.read(name) != sorted(records):  # a server may drop a change and still report success
            raise failed(f"{self._server} accepted the update of {name}, but did not apply it")
        return ""

    def add_text(self, name: str, value: str) -> None:
        if alias := records_in(self._query(name, "CNAME"), name, "CNAME"):
            exists = self._new_update()
            exists.present(dns.name.from_text(name))
            if self._send(exists, dns.rcode.NXDOMAIN).rcode() == dns.rcode.NOERROR:
                raise failed(f"{name} is an alias of {alias[0]}", hint="delete that CNAME record")
        update = self._new_update()
        update.add(dns.name.from_text(name), TTL_S, "TXT", f'"{value}"')
        self._send(update)

    def remove_text(self, name: str, value: str) -> None:
        update = self._new_update()
        update.delete(dns.name.from_text(name), "TXT", f'"{value}"')
        self._send(update)

    def name_servers(self) -> list[list[Server]]:
        servers = [self._addresses]
        for host in records_in(self._query(self.zone, "NS"), self.zone, "NS")[:SERVERS_MAX]:
            if f".{host}".endswith(f".{self.zone}"):
                found = [
                    (each, 53) for kind in ("A", "AAAA") for each in records_in(self._query(host, kind), host, kind)
                ]
            else:
                found = resolve(host)
            if {address for address, _ in found}.isdisjoint(address for address, _ in self._addresses):
                servers.append(found)
        return servers

    def _find_zone(self, name: str) -> str:
        labels = name.removeprefix("*.").split(".")
        for zone in (".".join(labels[start:]) for start in range(len(labels))):
            response = self._query(zone, "SOA", dns.rcode.REFUSED, dns.rcode.NOTAUTH, dns.rcode.SERVFAIL)
            if response.flags & dns.flags.AA and records_in(response, zone, "SOA"):
                return zone
            if not response.flags & dns.flags.AA:  # it has no such zone, or has delegated the name
                break
        hint = "give the zone's primary server, and a key that it accepts for that zone"
        raise failed(f"{self._server} is not the authority for {name}", hint=hint)

    def _new_update(self) -> dns.update.UpdateMessage:
        return dns.update.UpdateMessage(self.zone, keyring=self._key)

    def _query(self, name: str, kind: str, *accepted: dns.rcode.Rcode) -> dns.message.Message:
        """Send a signed query, because a split-horizon server chooses its view by the key."""
        query = dns.message.make_query(name, kind, flags=0)
        query.use_tsig(self._key)
        return self._send(query, dns.rcode.NXDOMAIN, *accepted)

    def _send(self, message: dns.message.Message, *accepted: dns.rcode.Rcode) -> dns.message.Message:
        response = self._exchange(message)
        if (code := response.rcode()) in (dns.rcode.NOERROR, *accepted):
            return response
        if code in (dns.rcode.REFUSED, dns.rcode.NOTAUTH):
            raise self._refusal(dns.rcode.to_text(code))
        raise failed(f"{self._server} returned {dns.rcode.to_text(code)}", hint="see that server's log")

    def _exchange(self, message: dns.message.Message) -> dns.message.Message:
        why = "its name cannot be resolved"
        for host, port in self._addresses:
            try:
                return dns.query.tcp(message, host, REQUEST_S, port)
            except dns.tsig.PeerBadTime, dns.tsig.BadTime:
                raise failed(f"the clock of {self._server} differs from this node's by more than 5 minutes") from None
            except (dns.tsig.PeerError, dns.tsig.BadSignature, dns.tsig.BadKey, dns.tsig.BadAlgorithm) as error:
                raise self._refusal(one_line(str(error)).rstrip(".").lower()) from None
            except dns.exception.FormError:  # Knot does not sign its refusal of a zone that it lacks
                hint = "check that it is the zone's primary server, and knows the key"
                raise failed(f"the response of {self._server} is unsigned or malformed", hint=hint) from None
            except (OSError, EOFError, dns.exception.DNSException) as error:
                why = "timed out" if isinstance(error, dns.exception.Timeout) else one_line(str(error))
        raise UnreachableError(f"no answer from {self._server}", why=why, code="dns.unreachable")

    def _refusal(self, why: str) -> FreecloudError:
        what = f"{self._server} refused the key {self._key.name.to_text(omit_final_dot=True)}"
        return unauthorized(what, why, "use a key that may update the name's A, AAAA and TXT records")
