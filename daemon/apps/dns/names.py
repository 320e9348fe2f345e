"""The record of a name whose DNS records the mesh keeps, and its stored form. No I/O."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, field, replace
from typing import Any

from mesh.dataclass import dataclass
from mesh.errors import DamagedError

NAMES_MAX = 100
TTL_S = 60

CLOUDFLARE, DUCKDNS, RFC2136 = "cloudflare", "duckdns", "rfc2136"

PUBLIC, LAN, FIXED, NONE = "public", "lan", "fixed", "none"
"""The sources of a name's addresses."""


@dataclass(frozen=True, slots=True)
class Login:
    provider: str
    token: str = field(repr=False)  # an API token, or a TSIG secret in Base64
    server: str = ""  # HOST:PORT of the primary server; for an HTTP API, optionally the name server to query
    key_name: str = ""
    algorithm: str = ""
    api: str = ""  # "": the provider's own URL


@dataclass(frozen=True, slots=True)
class DnsName:
    """A name with its settings. The last three fields are the result of the leader's latest update."""

    name: str  # may begin with `*.`
    login: Login
    source: str = PUBLIC
    fixed: tuple[str, ...] = ()
    lookup: str = ""  # the `stun:` or HTTP URL that tells a node its public address; "": the node's `stun` setting
    nodes: tuple[str, ...] = ()  # the names of the nodes to publish; empty: all that serve
    has_ipv6: bool = True
    ttl_s: int = TTL_S
    challenge: str = "dns"  # or "http"
    zone: str = ""  # as the provider identifies it
    mesh_id: str = ""  # differs in a mesh that was restored from a backup
    added_ms: int = 0
    published: tuple[str, ...] = ()
    problem: str = ""
    hint: str = ""

    @property
    def settings(self) -> DnsName:
        """The record without the fields that the leader changes."""
        return replace(self, published=(), problem="", hint="")


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of one task at a provider."""

    zone: str = ""
    records: tuple[str, ...] = ()  # those that the task may replace, as they were before it, as `TYPE VALUE`
    code: str = ""  # of the error, if the task failed
    problem: str = ""  # set without `code` if the records were written, but are not all as wanted
    hint: str = ""
    retry_after_s: float = 0.0


def record_of(address: str) -> str:
    return f"{'AAAA' if ':' in address else 'A'} {address}"


def build(kind: Any, values: Mapping[str, Any]) -> Any:
    """Make a record from its JSON form. Fields of later versions are ignored."""
    known = {name: values[name] for name in kind.__slots__ if name in values}
    return kind(**{name: tuple(value) if isinstance(value, list) else value for name, value in known.items()})


def name_from(values: Mapping[str, Any]) -> DnsName:
    name: DnsName = build(DnsName, {**values, "login": build(Login, values["login"])})
    return name


def encode(name: DnsName) -> bytes:
    return json.dumps(asdict(name), separators=(",", ":")).encode()


def decode(plain: bytes) -> DnsName:
    try:
        return name_from(json.loads(plain))
    except (ValueError, TypeError, KeyError) as error:
        raise DamagedError("cannot read the DNS settings of a name", why=type(error).__name__) from None
