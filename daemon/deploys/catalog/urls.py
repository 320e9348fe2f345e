"""Chooses the URLs at which an installed program works, and tells its owner how other devices can reach it."""

from __future__ import annotations

import zlib
from collections.abc import Container, Sequence
from itertools import count
from urllib.parse import urlsplit

from daemon.config.api_urls import published_host
from daemon.config.exposure import is_ingress_open
from daemon.deploys.components import AppComponents
from daemon.deploys.views.apps import REACHED_AT, app_urls, preferred_url
from mesh.http.remote_urls import is_local_host
from scheduler.manifest.manifest import AppKind, Installed, Manifest

FIRST_PORT, PORTS = 18000, 1000
"""The range of suggested ports, below those of replicas."""


def describe_urls(services: AppComponents, main: Manifest, record: Installed) -> tuple[list[str], str]:
    """Return the URLs of an installation's main app, and the note for other devices."""
    if main.kind is not AppKind.WEB:
        return [], ""
    config, addresses = services.config, services.addresses
    configured = preferred_url(services, main.name) + "/" if main.url_variable else ""
    urls = working_urls(app_urls(services, main.name), record.url_kind, configured)
    is_closed = not is_ingress_open(config, addresses) and not config.network.public_url
    note = url_note(
        main.name,
        record.url_kind,
        urls,
        host=published_host(config, addresses, REACHED_AT.get(), is_private=not main.public),
        closed_port=addresses["ingress"].rpartition(":")[2] if is_closed else "",
        port=0 if main.network.publish else free_port(main.name, services.ledger.state.ports.owners()),
    )
    return urls, note


def working_urls(urls: Sequence[str], kind: str, configured: str) -> list[str]:
    """Leave out the URLs at which such a program breaks. It knows the path of the one in its `url_variable`."""
    kept = [url for url in urls if kind == "any" or urlsplit(url).path == "/" or url == configured]
    return [url for url in kept if kind != "https" or url.startswith("https:") or _is_local(url)]


def url_note(name: str, kind: str, urls: Sequence[str], *, host: str, closed_port: str, port: int) -> str:
    """Say how other devices can reach a program, unless its first URL works for them.

    Args:
        host: The node's address for other machines, or "".
        closed_port: The port of the node's ingress if only its own machine can reach that, or else "".
        port: A port that the app could publish, or 0 if it has one.
    """
    if remote := next((url for url in urls if not _is_local(url)), ""):
        return "" if remote == urls[0] else f"other devices reach it at {remote}"
    problem = "that URL works only on the node's own machine" if urls else "this gateway serves it only at a domain"
    domain, publish = f"`freecloud domains add DOMAIN --app {name}`", f"`freecloud apps set {name} publish={port}`"
    if kind == "https":
        return f"{problem}; other devices need HTTPS, so start a node with `--https`, and run {domain}"
    if closed_port:
        cure = f"restart the node with `--ingress 0.0.0.0:{closed_port}`"
        then = publish if port and kind != "any" else f"`freecloud catalog show {name}`"
        return f"{problem}; for your other devices, {cure}, and run {then}"
    if host and port:
        return f"{problem}; for your other devices, run {publish} and open http://{host}:{port}/, or give it a domain"
    return f"{problem}; for your other devices, run {domain}"


def free_port(name: str, taken: Container[int]) -> int:
    """Suggest a port. It depends on the name, so that two programs rarely get the same before either has used it."""
    return next(port for port in count(FIRST_PORT + zlib.crc32(name.encode()) % PORTS) if port not in taken)


def _is_local(url: str) -> bool:
    return is_local_host(urlsplit(url).hostname or "")
