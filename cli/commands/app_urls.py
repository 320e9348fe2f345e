"""The URLs of an app as they work from the machine that runs the command."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from urllib.parse import urlsplit

from cli.options import node_of
from mesh.http.remote_urls import is_local_host, urls_from_elsewhere


def usable_urls(options: argparse.Namespace, urls: Sequence[str]) -> list[str]:
    """Return those of a node's URLs for an app that can work from this machine."""
    return urls_from_elsewhere(urls, _node_host(options))


def loopback_warning(options: argparse.Namespace, urls: Sequence[str]) -> str:
    """Return a warning if this machine cannot reach the app because the node's ingress is on loopback, or else ""."""
    host = _node_host(options)
    if not urls or not host or is_local_host(host):
        return ""
    ingress = urlsplit(urls[-1])  # the last URL has the address that the ingress listens on
    if urls_from_elsewhere(urls[-1:], host):
        return ""
    others = map(urlsplit, urls_from_elsewhere(urls, host))
    if any(url.scheme == "https" or (url.port or 80) != ingress.port or url.path != "/" for url in others):
        return ""  # a gateway or the HTTPS port serves the app; other domains lead to the same ingress
    return (
        f"the ingress of {host} listens only on loopback, so {urls[-1]} works only on that machine; "
        f"to reach the app from here, restart the node with `--ingress 0.0.0.0:{ingress.port}`"
    )


def _node_host(options: argparse.Namespace) -> str:
    return urlsplit(node_of(options) or "").hostname or ""
