"""The public host names that a node's reverse proxy serves, and the redirects to HTTPS and to other hosts. No I/O."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Container, Mapping
from dataclasses import field, replace

from mesh.dataclass import dataclass
from mesh.home_names import is_home_name
from mesh.http.messages import Endpoints, RequestHead, Via
from mesh.http.proxies import client_scheme
from scheduler.ingress.host_rules import HostRules, split_entries
from scheduler.ingress.routes import AppMatch, Destination, Hooks, HostRedirect, Unrouted, find_app, host_name
from scheduler.manifest.domain_names import split_domain, wildcard_of

CHALLENGE_PATH = b"/.well-known/acme-challenge/"
"""RFC 8555, section 8.3."""

_IP_ADDRESS = re.compile(r"[0-9.]+|\[.*\]")
"""A browser looks up no such host in DNS."""


@dataclass(frozen=True, slots=True)
class PublicNames:
    """The host names that the reverse proxy routes to apps: exact names, and suffixes that match APP.SUFFIX."""

    hosts: Mapping[str, AppMatch] = field(default_factory=dict)
    suffixes: tuple[str, ...] = ()
    https_port: int = 0  # of this node; 0 if it serves no HTTPS
    answer_challenge: Callable[[str, str], Awaitable[str | None]] | None = None  # takes the name and the token
    secure_host: str = ""  # the host of this gateway's public URL, once the node has a certificate for it
    own_domains: Container[str] = ()  # the domains that were given to an app, and do not come from a suffix
    rules: HostRules | None = None  # for the domains that are not in `hosts`
    inside_domains: Container[str] = ()  # those of `own_domains` that do not open their app to outside visitors
    private_domains: Container[str] = ()  # those of `inside_domains` whose app says `public: false`
    members: frozenset[str] = frozenset()  # the names of the mesh's nodes, and the hosts of their addresses

    def opens_app(self, domain: str) -> bool:
        return domain in self.own_domains and domain not in self.inside_domains

    def destination_of(self, domain: str) -> Destination | None:
        return self.hosts.get(domain) or (self.rules.entries.get(domain) if self.rules else None)


def names_of_apps(names: PublicNames, apps: Collection[str]) -> PublicNames:
    """Return only the names of these apps, so that any other app's name is an unknown host like every other.

    Where a shorter path or a wildcard would then take over another app's own domain, that domain leads nowhere.
    """
    entries: dict[str, Destination] = {**names.hosts, **(names.rules.entries if names.rules else {})}
    shown: dict[str, Destination] = {f"{app}.{suffix}": AppMatch(app, b"") for app in apps for suffix in names.suffixes}
    shown |= {name: each for name, each in entries.items() if _is_shown(name, each, apps)}
    taken = {split_domain(name)[0] for name in shown}
    for name in entries.keys() - shown.keys():
        host = split_domain(name)[0]
        if name in names.own_domains and (host in taken or wildcard_of(host) in taken):
            shown[name] = Unrouted.NOWHERE
    hosts, rules = split_entries(shown)
    return replace(names, hosts=hosts, suffixes=(), rules=rules)


def _is_shown(name: str, destination: Destination, apps: Container[str]) -> bool:
    if isinstance(destination, AppMatch):
        return destination.app in apps
    return not (isinstance(destination, HostRedirect) and is_home_name(name))


def is_for_own_domain(
    names: PublicNames, request: RequestHead, apps: Container[str], opens: Callable[[str], bool]
) -> bool:
    """Check whether a request is for a domain that opens one of these apps, or for an unused path on its host.

    Among the public names, the host of such a path could be unknown, and would then serve `/apps/NAME/`.

    Args:
        opens: Returns whether the visitor may use a domain, which may also be a redirect.
    """
    name = host_name(request.host)
    found: Destination | None = names.hosts.get(name)
    if found is None and names.rules is not None:
        if (domain := names.rules.domain_at(name, request.path)) is None:
            return False
        if not domain:
            return any(map(opens, names.rules.domains_of(name)))
        name, found = domain, names.rules.entries[domain]
    is_served = found.app in apps if isinstance(found, AppMatch) else isinstance(found, HostRedirect)
    return is_served and opens(name)


def is_known_host(names: PublicNames, own_names: frozenset[str], sent: bytes) -> bool:
    """Check whether a Host header is an IP address, or a name of a node or an app.

    In DNS rebinding, a web page points its own name at the node, and then reads what an inside visitor would get.

    Args:
        own_names: The names of this node's machine, and those in its settings.
    """
    host = host_name(sent)
    if not host or _IP_ADDRESS.fullmatch(host) or host.endswith(".localhost") or host in names.suffixes:
        return True
    spellings = {host, host.partition(".")[0]} if is_home_name(host) else {host}
    if not (spellings.isdisjoint(own_names) and spellings.isdisjoint(names.members)):
        return True
    return find_app(sent, b"/", names.suffixes, names.hosts, names.rules) is not None


def needs_https(asked: AppMatch | Hooks, request: RequestHead, endpoints: Endpoints, secure_host: str = "") -> bool:
    """Return whether the request came by plain HTTP for a name that this node serves over HTTPS."""
    if endpoints.scheme == "https" or endpoints.via is Via.GATEWAY:
        return False
    has_https = asked.has_https or (secure_host != "" and host_name(request.host) == secure_host)
    return has_https and client_scheme(request, endpoints) != "https"


def https_location(request: RequestHead, endpoints: Endpoints, https_port: int) -> bytes:
    """Return the request's URL with HTTPS."""
    port = _https_port(request, endpoints, https_port)
    return b"https://" + host_name(request.host).encode("latin-1") + port + _path_and_query(request)


def redirect_location(redirect: HostRedirect, request: RequestHead, endpoints: Endpoints, https_port: int) -> bytes:
    """Return the request's URL at the redirect's target, with HTTPS at once if the target would redirect to that."""
    scheme, number = client_scheme(request, endpoints), request.host.partition(b":")[2]
    port = b":" + number if number and redirect.is_ours else b""
    if scheme == "http" and redirect.has_https and endpoints.via is not Via.GATEWAY:
        scheme, port = "https", _https_port(request, endpoints, https_port)
    return f"{scheme}://{redirect.host}".encode() + port + redirect.path.encode() + _path_and_query(request)


def _https_port(request: RequestHead, endpoints: Endpoints, https_port: int) -> bytes:
    """Return the port for an HTTPS URL, with its colon.

    A request for the default port that arrives on another one was forwarded, so port 443 is taken to be forwarded too.
    """
    is_forwarded = b":" not in request.host and endpoints.server is not None and endpoints.server[1] != 80
    return b"" if https_port == 443 or is_forwarded else b":%d" % https_port


def _path_and_query(request: RequestHead) -> bytes:
    return request.target if request.target.startswith(b"/") else b"/"
