"""Find the HTTP proxy for a gateway's URL in the environment variables that curl reads."""

from __future__ import annotations

import base64
import ipaddress
import re
from collections.abc import Mapping
from urllib.parse import unquote_to_bytes

from mesh.dataclass import dataclass
from mesh.errors import UnreachableError, UsageError
from mesh.transports.address import Address, parse_address

_VARIABLES = {"wss": ("https_proxy", "HTTPS_PROXY"), "ws": ("http_proxy", "HTTP_PROXY")}
_FALLBACKS = ("all_proxy", "ALL_PROXY")
_EXEMPTIONS = ("no_proxy", "NO_PROXY")
_OTHER_SCHEME = re.compile(r"(?!https?://)[a-z][a-z0-9+.-]{0,15}://", re.IGNORECASE)
_FORM = "http://[USER:PASSWORD@]HOST:PORT"


@dataclass(frozen=True, slots=True)
class Proxy:
    variable: str  # the environment variable that named it
    host: str
    port: int
    uses_tls: bool
    credentials: bytes  # USER:PASSWORD, or empty

    def __repr__(self) -> str:
        """Describe the proxy without its credentials."""
        return f"the proxy {self.address} ({self.variable})"

    @property
    def address(self) -> str:
        return Address("tcp", self.host, self.port).authority

    @property
    def authorization(self) -> bytes:
        """Return the value of the `Proxy-Authorization` header."""
        return b"Basic " + base64.b64encode(self.credentials)

    def redact(self, text: str) -> str:
        """Remove the password from text that the proxy sent."""
        password = self.credentials.partition(b":")[2].decode(errors="replace")
        for secret in (base64.b64encode(self.credentials).decode().rstrip("="), password):
            text = text.replace(secret, "***") if secret else text
        return text


def proxy_for(target: Address, environment: Mapping[str, str]) -> Proxy | None:
    """Return the proxy through which to reach a `ws://` or `wss://` address, or None to connect directly.

    Raises:
        UnreachableError: The variable that applies is invalid. The error never repeats its value.
    """
    if is_local_host(target.host) or _is_exempt(target, _first_set(_EXEMPTIONS, environment)[1]):
        return None
    variable, value = _first_set(_VARIABLES[target.scheme], environment)
    if not value:
        variable, value = _first_set(_FALLBACKS, environment)
        if _OTHER_SCHEME.match(value):
            return None
    return _parse(variable, value) if value else None


def is_local_host(host: str) -> bool:
    """Return whether a host name or IP address means this machine's loopback interface."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return f".{host.lower().removesuffix('.')}".endswith(".localhost")
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback


def _first_set(names: tuple[str, ...], environment: Mapping[str, str]) -> tuple[str, str]:
    for name in names:
        value = environment.get(name, "").strip()
        if len(value) > 1 and value[0] == value[-1] and value[0] in "'\"":  # as `docker run --env-file` leaves them
            value = value[1:-1].strip()
        if value:
            return name, value
    return "", ""


def _is_exempt(target: Address, exemptions: str) -> bool:
    """Match `NO_PROXY`: `*`, a name with its subdomains, an IP address or a CIDR range. A port is optional."""
    host = target.host.lower().removesuffix(".")
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        address = None
    for entry in exemptions.lower().replace(",", " ").split():
        if entry == "*":
            return True
        has_port = entry.count(":") == 1 or "]:" in entry
        name = entry.removesuffix(f":{target.port}") if has_port else entry
        if address is None:
            if f".{host}".endswith("." + name.removeprefix("*").strip(".")):
                return True
        elif _is_in_network(address, name.removeprefix("[").removesuffix("]")):
            return True
    return False


def _is_in_network(address: ipaddress.IPv4Address | ipaddress.IPv6Address, network: str) -> bool:
    try:
        return address in ipaddress.ip_network(network, strict=False)
    except ValueError:  # the entry is a name
        return False


def _parse(variable: str, value: str) -> Proxy:
    if _OTHER_SCHEME.match(value):
        raise UnreachableError(
            f"cannot use the proxy in {variable}", why="only HTTP proxies are supported", hint=f"use {_FORM}"
        )
    uses_tls = value.lower().startswith("https://")
    user_info, _, authority = re.sub(r"(?i)^https?://", "", value).rpartition("@")
    try:
        address = parse_address(f"{'wss' if uses_tls else 'ws'}://{authority.partition('/')[0]}")
    except UsageError as error:
        raise UnreachableError(f"cannot use the proxy in {variable}", why=error.why, hint=f"use {_FORM}") from None
    credentials = unquote_to_bytes(user_info.encode(errors="surrogateescape"))
    if credentials and b":" not in user_info.encode(errors="surrogateescape"):
        credentials += b":"
    return Proxy(variable, address.host, address.port, uses_tls, credentials)
