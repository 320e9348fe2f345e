"""Counts wrong passwords and codes, and decides who must wait. It does no I/O.

Failures block a client from one name, and never a name from all clients, so a stranger cannot lock a user out. Names
that do not exist are counted like the others. A client is an address, or a device that has signed in before.
"""

from __future__ import annotations

import hashlib
from ipaddress import IPv6Address
from math import ceil

from mesh.errors import ExhaustedError

FREE_TRIES = 5
SUSPECT_AFTER = 50
"""Failures of one name, or from one address, after which the first wrong guess already costs the longest wait."""

PAUSE_S_MAX = 15 * 60.0
MEMORY_S = 3600.0
COUNTS_MAX = 16_384
"""In each table. `Gate` admits fewer failures than this in `MEMORY_S`, so a flood cannot push a count out."""


class _Counts:
    """Failures by key, which are forgotten `MEMORY_S` after the last one."""

    def __init__(self) -> None:
        self._entries: dict[bytes, tuple[int, float]] = {}  # the most recent is last

    def get(self, key: str, now: float) -> tuple[int, float]:
        count, last = self._entries.get(_short(key), (0, now))
        return (count, last) if now - last < MEMORY_S else (0, now)

    def add(self, key: str, now: float) -> None:
        count = self.get(key, now)[0]
        self.clear(key)
        self._entries[_short(key)] = (count + 1, now)
        while len(self._entries) > COUNTS_MAX or now - next(iter(self._entries.values()))[1] >= MEMORY_S:
            del self._entries[next(iter(self._entries))]

    def clear(self, key: str) -> None:
        self._entries.pop(_short(key), None)


class Guesses:
    """One node's counts of failed sign-ins. A proven client is a known device, or one that has a session."""

    def __init__(self) -> None:
        self._pairs, self._names, self._clients, self._codes = _Counts(), _Counts(), _Counts(), _Counts()
        self._networks = _Counts()

    def check(self, client: str, name: str, now: float, *, proven: bool) -> None:
        """Raise ExhaustedError while this client has to wait before it tries this name again."""
        count, last = self._pairs.get(f"{client} {name}", now)
        total = max(self._names.get(name, now)[0], self._clients.get(client, now)[0])
        is_suspect = count > 0 and total >= SUSPECT_AFTER and not proven
        _refuse_until(last + (PAUSE_S_MAX if is_suspect else _pause_s(count)), now)

    def failures_near(self, client: str, now: float) -> int:
        """Count the failures of a client's network, which decide its place in the queue."""
        return self._networks.get(network_of(client), now)[0]

    def failed(self, client: str, name: str, now: float) -> None:
        self._pairs.add(f"{client} {name}", now)
        self._names.add(name, now)
        self._clients.add(client, now)
        self._networks.add(network_of(client), now)

    def passed(self, client: str, name: str) -> None:
        self._pairs.clear(f"{client} {name}")

    def try_code(self, password_hash: str, now: float) -> None:
        """Count a code as wrong until `code_passed`. All clients share the count, because they knew the password."""
        count, last = self._codes.get(password_hash, now)
        _refuse_until(last + _pause_s(count), now)
        self._codes.add(password_hash, now)

    def code_passed(self, password_hash: str) -> None:
        self._codes.clear(password_hash)


def network_of(client: str) -> str:
    """Return the /48 of an IPv6 client, because one subscriber may have that many addresses, or else the client."""
    try:
        return str(IPv6Address(int(IPv6Address(client)) >> 80 << 80))
    except ValueError:
        return client


def _pause_s(count: int) -> float:
    return 0.0 if count < FREE_TRIES else min(PAUSE_S_MAX, 15 * 2.0 ** min(count - FREE_TRIES, 10))


def _refuse_until(ready_at: float, now: float) -> None:
    if now < ready_at:
        hint = f"try again in {ceil(ready_at - now)} seconds"
        raise ExhaustedError("too many failed sign-ins", hint=hint, code="auth.throttled")


def _short(key: str) -> bytes:
    return hashlib.blake2b(key.encode(), digest_size=12).digest()
