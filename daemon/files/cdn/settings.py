"""One bucket's settings for browsers and for a CDN: their stored form, and the checks of what the user typed."""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Sequence
from dataclasses import asdict, field
from typing import Any
from urllib.parse import urlsplit

from mesh.dataclass import dataclass
from mesh.errors import DamagedError, UsageError
from storage.s3.cors_rules import CorsRule
from storage.s3.public_settings import WebAccess

CLOUDFLARE_API = "https://api.cloudflare.com/client/v4"

CDN_CACHE_S = 3600
"""The default lifetime in a CDN that is purged. Without purges the default is to revalidate every request."""

CACHE_S_MAX = 365 * 86_400
URLS_MAX = 8
URL_CHARS_MAX = 512
ADDRESSES_MAX = 256
PREFIX_BITS_MIN = 8

_HOST = re.compile(r"[a-z0-9_-]+(\.[a-z0-9_-]+)*|[0-9a-f:.]+")
_PATH = re.compile(r"(/[A-Za-z0-9._~%-]+)*")
_DEFAULT_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True, slots=True)
class Cloudflare:
    zone: str
    token: str = field(repr=False)
    api: str = CLOUDFLARE_API


@dataclass(frozen=True, slots=True)
class CdnSettings:
    urls: tuple[str, ...]  # each serves the bucket's root; no trailing slash
    addresses: tuple[str, ...] = ()  # the networks from which the CDN connects
    cloudflare: Cloudflare | None = None  # None: purge with the PURGE method


@dataclass(frozen=True, slots=True)
class Settings:
    bucket: str
    bucket_id: str
    is_public: bool = False
    is_website: bool = False
    cache_s: int | None = None  # None: the default
    cors: tuple[CorsRule, ...] = ()
    cdn: CdnSettings | None = None

    def access(self) -> WebAccess:
        default_s = CDN_CACHE_S if self.cdn else 0
        return WebAccess(
            self.is_public, self.is_website, default_s if self.cache_s is None else self.cache_s, self.cors
        )

    def hosts(self) -> list[str]:
        """List the hosts at whose root the CDN serves the bucket. A URL with a path leads to the path-style address."""
        found = [urlsplit(url) for url in self.cdn.urls] if self.cdn else []
        return [plain_host(parts.netloc) for parts in found if not parts.path]


def encode(settings: Settings) -> bytes:
    return json.dumps(asdict(settings), separators=(",", ":")).encode()


def decode(plain: bytes) -> Settings:
    """Parse a record. Fields of later versions are ignored.

    Raises:
        DamagedError: It is not a record of this kind.
    """
    try:
        found = json.loads(plain)
        if cdn := found["cdn"]:
            cloudflare = cdn["cloudflare"] and _build(Cloudflare, cdn["cloudflare"])
            cdn = _build(CdnSettings, {**cdn, "cloudflare": cloudflare})
        cors = [_build(CorsRule, rule) for rule in found["cors"]]
        settings: Settings = _build(Settings, {**found, "cors": cors, "cdn": cdn})
    except (ValueError, TypeError, KeyError) as error:
        raise DamagedError("cannot read the public settings of a bucket", why=type(error).__name__) from None
    return settings


def _build(kind: Any, values: dict[str, Any]) -> Any:
    known = {name: values[name] for name in kind.__slots__ if name in values}
    return kind(**{name: tuple(value) if isinstance(value, list) else value for name, value in known.items()})


def plain_host(host: str) -> str:
    """Normalize a Host header: lower case, without a final dot or a default port."""
    name, port = split_host(host)
    return name if port in ("", "80", "443") else f"{name}:{port}"


def split_host(host: str) -> tuple[str, str]:
    name, colon, port = host.lower().rpartition(":")
    if not colon or "]" in port:
        name, port = host.lower(), ""
    return name.removesuffix("."), port


def check_cache(cache_s: int) -> int:
    if not 0 <= cache_s <= CACHE_S_MAX:
        raise UsageError(f"invalid cache time of {cache_s} s", why="it must be between 0 and 365 days")
    return cache_s


def check_cdn(urls: Sequence[str], addresses: Sequence[str], zone: str, token: str, api: str) -> CdnSettings:
    """Check and normalize a CDN's settings.

    Raises:
        UsageError: One is invalid. The error does not quote the token.
    """
    if not 1 <= len(urls) <= URLS_MAX:
        raise UsageError(f"a bucket needs 1 to {URLS_MAX} CDN URLs, not {len(urls)}")
    if len(addresses) > ADDRESSES_MAX:
        raise UsageError(f"{len(addresses)} CDN addresses are too many", why=f"the limit is {ADDRESSES_MAX}")
    return CdnSettings(
        tuple(dict.fromkeys(_url(each, "CDN URL") for each in urls)),
        tuple(dict.fromkeys(map(_network, addresses))),
        _cloudflare(zone, token, api) if zone or token or api else None,
    )


def _cloudflare(zone: str, token: str, api: str) -> Cloudflare:
    if not re.fullmatch(r"[0-9a-f]{32}", zone := zone.strip().lower()):
        hint = "copy the Zone ID from the domain's overview page at Cloudflare"
        raise UsageError("invalid Cloudflare zone ID", why="it must be 32 hexadecimal digits", hint=hint)
    if not re.fullmatch(r"[!-~]{1,512}", token := token.strip().removeprefix("Bearer ")):
        why = "it must be one word of printable ASCII characters" if token else "it is empty"
        raise UsageError("invalid Cloudflare API token", why=why, hint="create one with the permission Cache Purge")
    return Cloudflare(zone, token, _url(api, "Cloudflare API URL") if api else CLOUDFLARE_API)


def _url(text: str, what: str) -> str:
    def invalid(why: str) -> UsageError:
        return UsageError(f"invalid {what}", why=why, hint="example: https://cdn.example.com")

    try:
        parts = urlsplit(text.strip())
        host, port = (parts.hostname or "").removesuffix(".").encode("idna").decode(), parts.port
    except ValueError:
        raise invalid("its host or port cannot be parsed") from None
    if parts.scheme not in _DEFAULT_PORTS or not _HOST.fullmatch(host) or port == 0:
        raise invalid("it must start with http:// or https:// and a host")
    if "@" in parts.netloc or parts.query or parts.fragment:
        raise invalid("it cannot have a user name, a password, a query or a fragment")
    path = parts.path.rstrip("/")
    if not _PATH.fullmatch(path) or {".", ".."} & set(path.split("/")):
        raise invalid("its path may have only letters, digits, percent escapes and -._~ between single slashes")
    host = f"[{host}]" if ":" in host else host
    url = f"{parts.scheme}://{host}{'' if port in (None, _DEFAULT_PORTS[parts.scheme]) else f':{port}'}{path}"
    if len(url) > URL_CHARS_MAX:
        raise invalid(f"it is longer than {URL_CHARS_MAX} characters")
    return url


def _network(text: str) -> str:
    what = f"invalid CDN address {text[:60]!r}"
    try:
        network = ipaddress.ip_network(text.strip(), strict=False)
    except ValueError:
        raise UsageError(what, hint="give an IP address or a network, such as 203.0.113.0/24") from None
    if network.prefixlen < PREFIX_BITS_MIN:
        raise UsageError(what, why=f"a network wider than /{PREFIX_BITS_MIN} would lift the limits for most clients")
    return str(network)
