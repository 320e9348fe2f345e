"""The public names that an ingress serves, and the redirect from HTTP to HTTPS. No I/O."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import field

from mesh.dataclass import dataclass
from mesh.http.messages import Endpoints, RequestHead
from mesh.http.proxies import client_scheme
from scheduler.ingress.routes import Asked, host_name

CHALLENGE_PATH = b"/.well-known/acme-challenge/"
"""RFC 8555, section 8.3."""


@dataclass(frozen=True, slots=True)
class PublicNames:
    """Exact host names, and the suffixes under which NAME.SUFFIX is an app's host."""

    hosts: Mapping[str, Asked] = field(default_factory=dict)
    suffixes: tuple[str, ...] = ()
    https_port: int = 0  # of this node; 0 if it serves no HTTPS
    answer_challenge: Callable[[str, str], Awaitable[str | None]] | None = None  # takes the name and the token


def needs_https(asked: Asked, request: RequestHead, endpoints: Endpoints) -> bool:
    """Return whether the request came by plain HTTP for a name that this node serves over HTTPS."""
    return asked.has_https and endpoints.scheme != "https" and client_scheme(request, endpoints) != "https"


def https_location(request: RequestHead, endpoints: Endpoints, https_port: int) -> bytes:
    """Return the request's URL with HTTPS.

    A request for the default port that arrives on another one was forwarded, so port 443 is taken to be forwarded too.
    """
    is_forwarded = b":" not in request.host and endpoints.server is not None and endpoints.server[1] != 80
    port = b"" if https_port == 443 or is_forwarded else b":%d" % https_port
    target = request.target if request.target.startswith(b"/") else b"/"
    return b"https://" + host_name(request.host).encode("latin-1") + port + target
