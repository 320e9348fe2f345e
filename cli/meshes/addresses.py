"""Derives the endpoints of a mesh from the URL that the user gave and from the list of its nodes. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from cli.meshes.store import Endpoint
from daemon.client import DEFAULT_PORT, LOOPBACK
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.nodes import Node

ENDPOINTS_MAX = 16
WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - nothing listens there


def normal_url(text: str) -> str:
    """Return SCHEME://HOST:PORT. Without a port, HTTPS means 443, as in a browser."""
    hint = "use the dashboard's address, such as https://cloud.example.com, or a node's https://HOST:6780"
    if "@" in text or "fct_" in text or "#" in text.removesuffix("#/"):
        raise UsageError("a mesh's URL cannot contain a password, a token or a link's code", hint=hint)
    try:
        parts = urlsplit(text.strip())
        host = (parts.hostname or "").encode("idna").decode().removesuffix(".")
        port = parts.port or (443 if parts.scheme == "https" else DEFAULT_PORT)
    except ValueError as error:
        raise UsageError(f"invalid mesh URL {text[:300]!r}", why=str(error), hint=hint) from error
    is_plain = host.isprintable() and " " not in host and not parts.path.strip("/") and not parts.query
    if not host or not is_plain or parts.scheme not in ("http", "https"):
        raise UsageError(f"invalid mesh URL {text[:300]!r}", hint=hint)
    if parts.scheme == "http" and host not in LOOPBACK:
        raise UsageError("plain http:// is allowed only for localhost", hint=hint)
    return _url(parts.scheme, host, port)


def with_nodes(url: str, known: Sequence[Endpoint], nodes: Sequence[Node]) -> list[Endpoint]:
    """Return the known endpoints in their order, without those that nodes no longer have, and then the new ones."""
    domain = next((each.domain for each in known if not each.node), "")
    trusted = [node for node in nodes if node["trusted"]]
    # Through an SSH tunnel, a node's loopback address would lead to whatever runs on the user's own machine.
    is_local = any(node["self"] and url == f"http://{node['addresses']['http']}" for node in trusted) and all(
        _split(node["addresses"]["mesh"] or "")[0] in LOOPBACK for node in trusted
    )
    current = [each for node in trusted for each in _endpoints_of(node, url, domain, is_local) if each.url != url]
    silent = {node["id"] for node in trusted if not node["addresses"]["http"]}  # such as a node that is down
    kept = [each for each in known if not each.node or each.node in silent or each in current]
    given = [each for each in known if not each.node]
    return list(dict.fromkeys([*list(dict.fromkeys([*kept, *current]))[: ENDPOINTS_MAX - 1], *given]))


def _endpoints_of(node: Node, url: str, domain: str, is_local: bool) -> Iterator[Endpoint]:
    addresses = node["addresses"]
    machine = _split(addresses["mesh"] or "")[0]
    if domain and addresses["ingress"]:
        host = _split(addresses["ingress"])[0]
        if host := machine if host in (*WILDCARDS, *LOOPBACK) else host:
            yield Endpoint(_url("https", host, urlsplit(url).port or 443), domain, node["id"])
    host, port = _split(addresses["http"] or "")
    if host in LOOPBACK:
        if is_local:
            yield Endpoint(_url("http", host, port), "", node["id"])
    elif host := machine if host in WILDCARDS else host:
        yield Endpoint(_url("https", host, port), "", node["id"])


def _split(address: str) -> tuple[str, int]:
    """Split HOST:PORT, or return no host for anything else, such as a gateway's URL."""
    host, _, port = address.rpartition(":")
    return (host.strip("[]"), int(port)) if port.isascii() and port.isdigit() and "/" not in host else ("", 0)


def _url(scheme: str, host: str, port: int) -> str:
    return f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}"
