"""Records at DuckDNS. A name has one address of each family and one TXT value, which all names below it share.

Its API cannot list records, so they are read from its name servers.

Source: https://www.duckdns.org/spec.jsp
"""

from __future__ import annotations

from collections.abc import Sequence

import dns.exception
import dns.resolver

from daemon.apps.dns.names import Login
from daemon.apps.dns.provider import REQUEST_S, Server, failed, one_line, request, unauthorized
from daemon.apps.dns.queries import SERVERS_MAX, ask, resolve, resolve_server
from mesh.errors import UnreachableError

API = "https://www.duckdns.org"
ZONE = "duckdns.org"


class DuckDns:
    def __init__(self, login: Login, name: str, zone: str) -> None:
        self._login = login
        self.zone = zone or name.removeprefix("*.")

    def read(self, name: str) -> list[str]:
        return [f"{kind} {value}" for kind in ("A", "AAAA") for value in self._ask(name, kind)]

    def read_text(self) -> list[str]:
        """Return the one TXT record, if it is set. A challenge overwrites it."""
        values = (one_line(value.strip('"')) for value in self._ask(self.zone, "TXT"))
        return [f"TXT {value}" for value in values if value]

    def write(self, name: str, records: Sequence[str], ttl_s: int) -> str:
        wanted = {kind: value for kind, value in map(str.split, records)}  # noqa: C416
        parameters = {key: wanted[kind] for key, kind in (("ip", "A"), ("ipv6", "AAAA")) if kind in wanted}
        held = zip(("A", "AAAA"), self._update(**parameters), strict=False)
        # `clear` would remove both addresses, and leave the name empty if the next request failed.
        left = [one_line(value, self._login.token) for kind, value in held if value and kind not in wanted]
        return f"DuckDNS keeps the address {left[0]}, which its API cannot remove alone" if left else ""

    def add_text(self, name: str, value: str) -> None:
        self._update(txt=value)

    def remove_text(self, name: str, value: str) -> None:
        self._update(txt=value, clear="true")

    def name_servers(self) -> list[list[Server]]:
        if self._login.server:
            return [resolve_server(self._login.server)]
        return [resolve(host) for host in _resolved(ZONE, "NS")[:SERVERS_MAX]]

    def _ask(self, name: str, kind: str) -> list[str]:
        if not self._login.server:
            return _resolved(name, kind)
        if (values := ask(resolve_server(self._login.server), name, kind)) is None:
            raise UnreachableError(f"no answer from {self._login.server}", code="dns.unreachable")
        return values

    def _update(self, **parameters: str) -> list[str]:
        """Send an update, and return the lines after `OK`."""
        query = {"domains": self.zone.removesuffix(f".{ZONE}"), "token": self._login.token, "verbose": "true"}
        reply, text = request("GET", f"{self._login.api or API}/update", query=query | parameters)
        first, *rest = (line.strip() for line in text.split("\n"))
        if first == "KO":
            why = f"it is wrong, or {self.zone} belongs to another account"
            raise unauthorized("DuckDNS refused the token", why, "copy the token from duckdns.org")
        if reply.status != 200 or first != "OK":
            raise failed("DuckDNS answered neither OK nor KO", f"status {reply.status}")
        return rest[:-1]


def _resolved(name: str, kind: str) -> list[str]:
    """Ask the system's resolver."""
    try:
        return [each.to_text() for each in dns.resolver.resolve(f"{name}.", kind, lifetime=REQUEST_S)]
    except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
        return []
    except dns.exception.DNSException as error:
        raise UnreachableError(f"cannot resolve {name}", why=type(error).__name__, code="dns.unreachable") from None
