"""Routes the hosts that are more than one app's exact name: those with paths or wildcards, or without an app. No I/O.

An exact host beats a wildcard, and then the longest path wins, on whole segments. A wildcard stands for one label.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from urllib.parse import unquote_to_bytes

from scheduler.ingress.routes import AppMatch, Dashboard, Destination, Hooks, Redirect, Unrouted
from scheduler.manifest.domain_names import split_domain, wildcard_of

_UNUSUAL = re.compile(rb"[%\\;A-Z]|//|/\.")
_SEGMENT_END = re.compile(rb"[;?#\x00]")


class HostRules:
    """Finds the destination of a request by its host and its path.

    Args:
        entries: The destinations by domain, such as `example.com/api` or `*.example.com`.
    """

    def __init__(self, entries: Mapping[str, Destination]) -> None:
        self.entries = entries
        self._by_host: dict[str, dict[bytes, str]] = {}  # the domains of each host, by their paths
        self._depth = max((name.count("/") for name in entries), default=0)
        for name in entries:
            host, path = split_domain(name)
            self._by_host.setdefault(host, {})[path.encode()] = name
        for name, destination in entries.items():
            if isinstance(destination, Hooks | Dashboard) or destination is Unrouted.RESERVED:
                self._by_host[name] = {b"": name}  # a rollback may bring back an app's path on this host

    def find(self, host: str, path: bytes) -> Destination | Redirect | None:
        """Return None for a host that has no rules."""
        if not (tables := self._tables(host)):
            return None
        name = self._match(tables, path)
        if _UNUSUAL.search(path) and any(prefix for table in tables for prefix in table):
            plain = _plain_path(path)
            if plain is None or self._match(tables, plain) != name:
                return Unrouted.AMBIGUOUS
        found = self.entries.get(name, Unrouted.NOWHERE)
        return Redirect(path + b"/") if isinstance(found, AppMatch) and path == found.prefix else found

    def domain_at(self, host: str, path: bytes) -> str | None:
        """Return the domain that a request matches; "" if no domain has its path, and None if none has its host."""
        return self._match(tables, path) if (tables := self._tables(host)) else None

    def domains_of(self, host: str) -> list[str]:
        """Return the domains that a request for this host can match."""
        return [name for table in self._tables(host) for name in table.values()]

    def _tables(self, host: str) -> list[dict[bytes, str]]:
        exact = self._by_host.get(host)
        if exact is not None and b"" in exact:
            return [exact]
        return [table for table in (exact, self._by_host.get(wildcard_of(host))) if table is not None]

    def _match(self, tables: list[dict[bytes, str]], path: bytes) -> str:
        longest = b"/".join(path.split(b"/", self._depth + 1)[: self._depth + 1])
        for table in tables:
            prefix = longest
            while prefix and prefix not in table:
                prefix = prefix.rpartition(b"/")[0]
            if prefix in table:
                return table[prefix]
        return ""


def _plain_path(path: bytes) -> bytes | None:
    """Return a path as the most lenient web framework reads it; None if it has a dot segment, on which they differ.

    A request must not reach the app at `/` under a spelling that this app takes for another app's path.
    """
    decoded = unquote_to_bytes(unquote_to_bytes(path)).lower().replace(b"\\", b"/")
    segments = [_SEGMENT_END.split(each, maxsplit=1)[0].strip() for each in decoded.split(b"/")]
    return None if b"." in segments or b".." in segments else b"/" + b"/".join(filter(None, segments))


def split_entries(entries: Mapping[str, Destination]) -> tuple[dict[str, AppMatch], HostRules | None]:
    """Separate the hosts that belong to one app as a whole, which need a single lookup, from the others."""
    shared = {split_domain(name)[0] for name in entries if "/" in name or "*" in name}
    hosts = {
        name: each
        for name, each in entries.items()
        if isinstance(each, AppMatch) and split_domain(name)[0] not in shared
    }
    others = {name: each for name, each in entries.items() if name not in hosts}
    return hosts, HostRules(others) if others else None
