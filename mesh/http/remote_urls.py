"""Adapts the URLs that a node gives for its own machine to a client on another machine. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address
from urllib.parse import urlsplit


def is_local_host(host: str) -> bool:
    """Check whether a host name or IP address means the client's own machine."""
    try:
        address = ip_address(host)
    except ValueError:
        return f".{host}".removesuffix(".").endswith(".localhost")
    return address.is_loopback or address.is_unspecified


def urls_from_elsewhere(urls: Iterable[str], node_host: str) -> list[str]:
    """Return the URLs that can work for a client that reaches the node at this host name or IP address.

    That host replaces a wildcard address, and loopback URLs are left out. A client on the node gets all URLs unchanged.
    """
    if not node_host or is_local_host(node_host):
        return list(urls)
    kept = []
    for url in urls:
        parts = urlsplit(url)
        if parts.hostname in ("0.0.0.0", "::"):  # noqa: S104 - nothing listens here
            host = f"[{node_host}]" if ":" in node_host else node_host
            kept.append(parts._replace(netloc=host if parts.port in (None, 80) else f"{host}:{parts.port}").geturl())
        elif not is_local_host(parts.hostname or ""):
            kept.append(url)
    return list(dict.fromkeys(kept))
