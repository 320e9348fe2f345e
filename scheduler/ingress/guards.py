"""Applies an app's `http.allow` and `http.password` to a request. No I/O.

A guard belongs to the app's route and not to a host or a path, so it applies however a request names the app.
"""

from __future__ import annotations

import binascii
import hashlib
import hmac
from dataclasses import field
from functools import lru_cache
from ipaddress import ip_network

from mesh.dataclass import dataclass
from mesh.http.messages import Endpoints, RequestHead
from mesh.http.proxies import Network
from mesh.http.visitors import counted_address
from scheduler.ingress.access import InsideRule
from scheduler.manifest.manifest import INSIDE

GUESSES_MAX = 10
GUESSES_S = 60.0
GUESSERS_MAX = 4096
"""Pairs of an app and an address whose wrong passwords are remembered."""


@dataclass(frozen=True, slots=True)
class RouteGuard:
    """An app's access rules, in the form that the ingress checks."""

    allow: tuple[str, ...] = ()  # empty for every address
    has_password: bool = False
    digest: bytes = field(default=b"", repr=False)  # of the password; empty if its secret cannot be read

    def allows(self, request: RequestHead, endpoints: Endpoints, inside: tuple[Network, ...]) -> bool:
        """Check the visitor's address. `inside` has the networks that the word stands for, but never for an app."""
        return not self.allow or _rule(self.allow, () if endpoints.is_app else inside).admits(request, endpoints)

    def accepts(self, digest: bytes) -> bool:
        return bool(self.digest) and hmac.compare_digest(self.digest, digest)


@lru_cache(maxsize=256)
def _rule(allow: tuple[str, ...], inside: tuple[Network, ...]) -> InsideRule:
    networks = tuple(each for item in allow for each in (inside if item == INSIDE else (ip_network(item),)))
    return InsideRule(networks, inside)


def password_digest(password: bytes) -> bytes:
    """Return a password's digest, so that comparing takes the same time at any length; b"" for an empty one."""
    password = password.rstrip(b"\r\n")
    return hashlib.sha256(password).digest() if password else b""


def offered_digest(request: RequestHead) -> bytes:
    """Return the digest of a request's Basic password (RFC 7617), or b"" if it has none. The user name is ignored."""
    scheme, _, encoded = (request.header(b"authorization") or b"").partition(b" ")
    if scheme.lower() != b"basic":
        return b""
    try:
        return password_digest(binascii.a2b_base64(encoded.strip(), strict_mode=True).partition(b":")[2])
    except binascii.Error:
        return b""


class Guesses:
    """Limits the wrong passwords that one address may try on one app.

    Only different passwords count, because a browser repeats an outdated one for every file of a page.
    """

    def __init__(self) -> None:
        self._wrong: dict[tuple[str, str], tuple[float, set[bytes]]] = {}  # when they expire, oldest first

    def wait_s(self, now: float, app: str, endpoints: Endpoints) -> float:
        """Return the seconds until this visitor's next password is checked."""
        until, digests = self._wrong.get((app, counted_address(endpoints)), (now, ()))
        return max(0.0, until - now) if len(digests) >= GUESSES_MAX else 0.0

    def add(self, now: float, app: str, endpoints: Endpoints, digest: bytes) -> None:
        key = app, counted_address(endpoints)
        if key not in self._wrong or self._wrong[key][0] <= now:
            self._wrong.pop(key, None)
            self._wrong[key] = now + GUESSES_S, set()
        self._wrong[key][1].add(digest)
        if len(self._wrong) > GUESSERS_MAX:
            del self._wrong[next(iter(self._wrong))]
