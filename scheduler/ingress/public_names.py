"""The public host names that a node's reverse proxy serves, and the redirect from HTTP to HTTPS. No I/O."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Container, Mapping
from dataclasses import field, replace

from mesh.dataclass import dataclass
from mesh.http.messages import Endpoints, RequestHead, Via
from mesh.http.proxies import client_scheme
from scheduler.ingress.routes import AppMatch, host_name

CHALLENGE_PATH = b"/.well-known/acme-challenge/"
"""RFC 8555, section 8.3."""


@dataclass(frozen=True, slots=True)
class PublicNames:
    """The host names that the reverse proxy routes to apps: exact names, and suffixes that match APP.SUFFIX."""

    hosts: Mapping[str, AppMatch] = field(default_factory=dict)
    suffixes: tuple[str, ...] = ()
    https_port: int = 0  # of this node; 0 if it serves no HTTPS
    answer_challenge: Callable[[str, str], Awaitable[str | None]] | None = None  # takes the name and the token
    secure_host: str = ""  # the host of this gateway's public URL, once the node has a certificate for it
    own_domains: Container[str] = ()  # the hosts that were given to an app, and do not come from a suffix


def names_of_apps(names: PublicNames, apps: Collection[str]) -> PublicNames:
    """Return only the names of these apps, so that any other app's name is an unknown host like every other."""
    hosts = {f"{app}.{suffix}": AppMatch(app, b"") for app in apps for suffix in names.suffixes}
    hosts |= {host: asked for host, asked in names.hosts.items() if asked.app in apps}
    return replace(names, hosts=hosts, suffixes=())


def needs_https(asked: AppMatch, request: RequestHead, endpoints: Endpoints, secure_host: str = "") -> bool:
    """Return whether the request came by plain HTTP for a name that this node serves over HTTPS."""
    if endpoints.scheme == "https" or endpoints.via is Via.GATEWAY:
        return False
    has_https = asked.has_https or (secure_host != "" and host_name(request.host) == secure_host)
    return has_https and client_scheme(request, endpoints) != "https"


def https_location(request: RequestHead, endpoints: Endpoints, https_port: int) -> bytes:
    """Return the request's URL with HTTPS.

    A request for the default port that arrives on another one was forwarded, so port 443 is taken to be forwarded too.
    """
    is_forwarded = b":" not in request.host and endpoints.server is not None and endpoints.server[1] != 80
    port = b"" if https_port == 443 or is_forwarded else b":%d" % https_port
    target = request.target if request.target.startswith(b"/") else b"/"
    return b"https://" + host_name(request.host).encode("latin-1") + port + target
