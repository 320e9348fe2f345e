"""The addresses at which a node accepts links: `HOST:PORT` for TCP, or a `ws://` or `wss://` URL for a gateway.

A gateway's URL may end in a node id. It then names that member, reached through the gateway, and serves only to join.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from mesh.errors import UsageError
from mesh.security.validation import NODE_ID, check_address, is_host

LINK_PATH = "/.freecloud/link"
HEALTH_PATH = "/.freecloud/health"

_DEFAULT_PORTS = {"ws": 80, "wss": 443}
_URL = re.compile(r"(wss?)://(\[[^\]/]*\]|[^:/]*)(?::([0-9]{1,5}))?(?:/(.*))?", re.DOTALL)


class Address(NamedTuple):
    scheme: str  # "tcp", "ws" or "wss"
    host: str  # an IPv6 address is without its brackets
    port: int
    member: str = ""  # the node id at the end of a URL

    @property
    def authority(self) -> str:
        """Return the host and port as a `Host` header has them, without the scheme's default port."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return host if self.port == _DEFAULT_PORTS.get(self.scheme) else f"{host}:{self.port}"

    @property
    def path(self) -> str:
        """Return the path of the WebSocket request."""
        return f"{LINK_PATH}/{self.member}" if self.member else LINK_PATH


def is_url(address: str) -> bool:
    return address.startswith(("ws://", "wss://"))


def parse_address(address: str) -> Address:
    """Split an address into its parts.

    Raises:
        UsageError: It is neither `HOST:PORT` nor `ws[s]://HOST[:PORT][/NODE-ID]`.
    """
    if not is_url(address):
        host, _, port = check_address(address).rpartition(":")
        return Address("tcp", host.strip("[]"), int(port))
    found = _URL.fullmatch(address)
    if found is None or not is_host(found[2]):
        raise _invalid(address, "the host is not a valid name or IP address")
    number = int(found[3]) if found[3] else _DEFAULT_PORTS[found[1]]
    if not 0 < number < 65536:
        raise _invalid(address, "the port must be between 1 and 65535")
    if found[4] is not None and not NODE_ID.fullmatch(found[4]):
        raise _invalid(address, "a gateway's URL has no path")
    return Address(found[1], found[2].strip("[]"), number, found[4] or "")


def parse_public_url(text: str) -> str:
    """Normalize a gateway's `http(s)://HOST[:PORT]` URL as a user gave it.

    Raises:
        UsageError: It is not such a URL.
    """
    scheme, separator, rest = text.strip().partition("://")
    scheme, rest = scheme.lower(), rest.lower().removesuffix("/")
    hint = "use https://HOST or https://HOST:PORT"
    if "@" in rest:
        raise UsageError("invalid public URL", why="it cannot contain a user name or password", hint=hint)
    what = f"invalid public URL {text[:80]!r}"
    if not separator or scheme not in ("http", "https"):
        raise UsageError(what, why="it must start with https:// or http://", hint=hint)
    if any(mark in rest for mark in "/?#"):
        raise UsageError(what, why="it cannot have a path, query or fragment", hint=hint)
    try:
        return f"{scheme}://{parse_address(link_address(f'{scheme}://{rest}')).authority}"
    except UsageError as error:
        raise UsageError(what, why=error.why, hint=hint) from None


def link_address(public_url: str) -> str:
    """Convert a node's public `http(s)://` URL to the `ws(s)://` address at which other nodes connect to it."""
    return "ws" + public_url.removeprefix("http")


def public_url_of(address: str) -> str:
    """Convert the `ws(s)://` address at which a node accepts other nodes to its public `http(s)://` URL."""
    parsed = parse_address(address)
    return f"http{parsed.scheme.removeprefix('ws')}://{parsed.authority}"


def _invalid(address: str, why: str) -> UsageError:
    return UsageError(f"invalid address {address[:80]!r}", why=why, hint="use HOST:PORT or wss://HOST[:PORT]")
