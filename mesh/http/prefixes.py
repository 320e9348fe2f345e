"""Rewriting the paths in a response for an app that is served under a prefix, such as /apps/web."""

from __future__ import annotations

import re
from collections.abc import Container

from mesh.http.messages import Headers

_ABSOLUTE_URL = re.compile(rb"((?i:https?:)?//([^/?#]*))(.*)", re.DOTALL)
_COOKIE_PATH = re.compile(rb"(?i)(;[ \t]*path[ \t]*=[ \t]*)(/[^;]*)")


def with_prefix(headers: Headers, prefix: bytes, hosts: Container[bytes]) -> Headers:
    """Add the prefix to redirects and cookie paths that lack it.

    Args:
        hosts: The lowercase hosts by which the client reached the app. Redirects to other hosts stay as they are.
    """
    rewritten = []
    for name, value in headers:
        if name == b"location":
            rewritten.append((name, _location(value, prefix, hosts)))
        elif name == b"set-cookie" and not value.startswith(b"__Host-"):  # browsers require Path=/ for those
            rewritten.append((name, _COOKIE_PATH.sub(lambda found: found[1] + _path(found[2], prefix), value)))
        else:
            rewritten.append((name, value))
    return rewritten


def _location(url: bytes, prefix: bytes, hosts: Container[bytes]) -> bytes:
    absolute = _ABSOLUTE_URL.fullmatch(url)
    if absolute is None:
        return _path(url, prefix) if url.startswith(b"/") else url
    origin, host, path = absolute.groups()
    if host.lower() not in hosts:
        return url
    return origin + _path(path if path.startswith(b"/") else b"/" + path, prefix)


def _path(path: bytes, prefix: bytes) -> bytes:
    has_prefix = path.startswith(prefix) and path[len(prefix) : len(prefix) + 1] in (b"", b"/", b"?", b"#")
    return path if has_prefix else prefix + path
