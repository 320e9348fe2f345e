"""Header rewriting for the reverse proxy, in both directions. It does no I/O.

To prevent spoofing, proxy headers that a client sends (X-Forwarded-*, Forwarded, X-Real-IP, X-Freecloud-*) are dropped,
and the proxy writes its own. Only a trusted proxy's X-Forwarded-* headers are kept, and of its X-Forwarded-For only the
entries from the visitor on, because the visitor wrote the earlier ones. Hop-by-hop headers, and those that Connection
names, are dropped (RFC 9110 7.6.1). An upgrade passes unless it leads to more HTTP, as h2c does: the requests that
follow it would get around these rules and the proxy's routes.
"""

from __future__ import annotations

import re
from dataclasses import replace
from functools import lru_cache

from mesh.dataclass import dataclass
from mesh.http.messages import Endpoints, Framing, Headers, RequestHead, ResponseFields, ResponseHead, tokens_of
from mesh.http.prefixes import with_prefix
from mesh.http.proxies import forwarded_fields
from mesh.http.responses import HOP_BY_HOP, encode_lines, fields_of
from mesh.http.ws_handshake import asks_for_websocket, handshake_fault

SAFE_METHODS = frozenset(("GET", "HEAD", "OPTIONS"))
"""Read-only HTTP methods, which are safe to retry (RFC 9110 9.2.1)."""

UPGRADE_BODY_BYTES_MAX = 64 * 1024
"""The largest body of an upgrade request. The relay reads a body of this size whole before it contacts the upstream."""

_PROTOCOL = re.compile(rb"[a-z0-9._+-]{1,64}(/[a-z0-9._+-]{1,16})?")
_NEVER_UPGRADED = re.compile(rb"(h2c?|h3)(-.*|/.*)?|(https?|tls|websocket)(/.*)?")
_PLAIN_PATH = re.compile(rb"(/[A-Za-z0-9._~%-]+)+")
_PROXY_HEADER_PREFIXES = (b"x-forwarded", b"x-freecloud-", b"x-original-", b"x-rewrite-")
_NOT_FORWARDED = HOP_BY_HOP | {b"host", b"content-length", b"expect", b"forwarded", b"x-real-ip", b"via"}
_CDN_CACHE_HEADERS = (b"cdn-cache-control", b"surrogate-control", b"edge-control", b"x-accel-expires")
_SHARED_DIRECTIVES = (b"public", b"private", b"s-maxage")


@dataclass(frozen=True, slots=True)
class Address:
    """How the proxy readdresses a request for its upstream: the path prefix to strip and the headers to add."""

    prefix: bytes = b""  # stripped from the path and sent as X-Forwarded-Prefix
    extra: tuple[tuple[bytes, bytes], ...] = ()  # fields that the relay adds
    cookie: bytes = b""  # a Set-Cookie value that the relay adds to the response
    is_private: bool = False  # shared caches must not keep the response


def passes_upgrade(request: RequestHead) -> bool:
    """Return whether the request's upgrade is proxied. If not, the upstream gets an ordinary request."""
    if asks_for_websocket(request):
        return not handshake_fault(request)
    is_whole = request.framing is not Framing.CHUNKED and request.content_length <= UPGRADE_BODY_BYTES_MAX
    return is_whole and bool(_PROTOCOL.fullmatch(request.upgrade)) and not _NEVER_UPGRADED.fullmatch(request.upgrade)


def accepts_upgrade(request: RequestHead, response: ResponseHead) -> bool:
    """Return whether a 101 response answers the request's upgrade. A WebSocket client checks the protocol itself."""
    return passes_upgrade(request) and request.upgrade in (b"websocket", response.upgrade)


def _protocol_as_sent(head: RequestHead | ResponseHead) -> bytes:
    """Return the upgrade's protocol in its sender's spelling, because some programs compare it exactly."""
    if head.upgrade == b"websocket":
        return head.upgrade
    values = (value.strip(b" \t,") for name, value in head.headers if name == b"upgrade")
    return next((value for value in values if value.lower() == head.upgrade), head.upgrade)


def upstream_head(request: RequestHead, endpoints: Endpoints, address: Address, body: tuple[Framing, int]) -> bytes:
    """Serialise the request line and headers for the upstream."""
    fields = request.fields
    if fields.forwarded is None:
        fields.forwarded = encode_lines(_forwarded_request_headers(fields.headers))
    client = endpoints.client[0] if endpoints.client is not None else "127.0.0.1"
    if client.startswith("::ffff:") and "." in client:  # an IPv4 client of a dual-stack listener
        client = client.removeprefix("::ffff:")
    if endpoints.is_proxy:
        added = _chained_proxy_headers(request, ", ".join(endpoints.forwarded_for) or client, endpoints.scheme, address)
    else:
        added = _proxy_headers(client, endpoints.scheme, request.host, address.prefix, address.extra)
    framing, length = body
    if framing is Framing.CHUNKED:
        added += b"transfer-encoding: chunked\r\n"
    elif framing is Framing.LENGTH or request.method in ("POST", "PUT", "PATCH"):
        added += b"content-length: %d\r\n" % length
    if request.upgrade and passes_upgrade(request):
        added += b"connection: Upgrade\r\nupgrade: %b\r\n" % _protocol_as_sent(request)
    target = request.target.removeprefix(address.prefix)
    return b"".join((request.method.encode(), b" ", target, b" HTTP/1.1\r\n", fields.forwarded, added, b"\r\n"))


def drop_headers(request: RequestHead, names: tuple[bytes, ...]) -> None:
    """Keep these headers from the app. Equal requests share their fields, so this request gets a copy."""
    headers = [header for header in request.fields.headers if header[0] not in names]
    request.fields = replace(request.fields, headers=headers, forwarded=None)


def _forwarded_request_headers(headers: Headers) -> Headers:
    """Return the client's headers that are forwarded to the upstream.

    CGI and WSGI treat `Transfer_Encoding` or `X_Forwarded_For` as the hyphenated header, so the filter does too.
    """
    dropped = _NOT_FORWARDED | set(tokens_of(headers, b"connection"))
    return [
        (name, value)
        for name, value in headers
        if (hyphened := name.replace(b"_", b"-")) not in dropped
        and name not in dropped
        and not hyphened.startswith(_PROXY_HEADER_PREFIXES)
    ]


@lru_cache(maxsize=256)
def _proxy_headers(
    client: str, scheme: str, host: bytes, prefix: bytes, extra: tuple[tuple[bytes, bytes], ...]
) -> bytes:
    """Encode the headers that this proxy adds: Host, X-Forwarded-* and `extra`."""
    return encode_lines([*_own_fields(client, scheme, host, prefix).items(), *extra])


def _chained_proxy_headers(request: RequestHead, clients: str, scheme: str, address: Address) -> bytes:
    """Encode the headers added to a request from a trusted proxy, whose other X-Forwarded-* values are kept."""
    fields = _own_fields(clients, scheme, request.host, b"") | forwarded_fields(request)
    fields[b"x-forwarded-for"] = clients.encode()
    if address.prefix:
        fields[b"x-forwarded-prefix"] = _proxy_prefix(fields) + address.prefix
    return encode_lines([*fields.items(), *address.extra])


def _own_fields(client: str, scheme: str, host: bytes, prefix: bytes) -> dict[bytes, bytes]:
    fields = {b"host": host or b"localhost", b"x-forwarded-for": client.encode(), b"x-forwarded-proto": scheme.encode()}
    if host:
        fields[b"x-forwarded-host"] = host
    if prefix:
        fields[b"x-forwarded-prefix"] = prefix
    return fields


def _proxy_prefix(forwarded: dict[bytes, bytes]) -> bytes:
    """Return the path prefix from X-Forwarded-Prefix, or b"" if it is missing or not a plain path."""
    prefix = forwarded.get(b"x-forwarded-prefix", b"").rstrip(b"/")
    return prefix if _PLAIN_PATH.fullmatch(prefix) else b""


def public_prefix(request: RequestHead, endpoints: Endpoints, prefix: bytes) -> bytes:
    """Return an app's path prefix as the client sees it, which a trusted proxy's own prefix precedes."""
    return _proxy_prefix(forwarded_fields(request)) + prefix if prefix and endpoints.is_proxy else prefix


def downstream_fields(response: ResponseHead) -> ResponseFields:
    """Return the upstream's response headers to send to the client. `ResponseWriter` adds the framing headers."""
    if response.forwarded is None:
        response.forwarded = fields_of(_forwarded_response_headers(response))
    return response.forwarded


def prefixed_fields(
    response: ResponseHead, request: RequestHead, endpoints: Endpoints, prefix: bytes
) -> ResponseFields:
    """Return the response headers to send to the client for a proxied app that is served under a path prefix.

    The prefix was stripped from the request's path, so it is added to redirects and cookie paths.
    """
    fields = downstream_fields(response)
    if not prefix or (b"location:" not in fields.lines and b"set-cookie:" not in fields.lines):
        return fields
    forwarded = forwarded_fields(request) if endpoints.is_proxy else {}
    hosts = (request.host.lower(), forwarded.get(b"x-forwarded-host", request.host).lower())
    return fields_of(
        with_prefix(_forwarded_response_headers(response), public_prefix(request, endpoints, prefix), hosts)
    )


def private_fields(fields: ResponseFields) -> ResponseFields:
    """Forbid shared caches, such as a CDN, to keep a response (RFC 9111 5.2.2.7). A browser may still keep it."""
    headers = []
    for line in fields.lines.splitlines():
        name, _, value = line.partition(b": ")
        if not name.endswith(_CDN_CACHE_HEADERS):  # such as Cloudflare-CDN-Cache-Control
            headers.append((name, value))
    directives = [each for each in tokens_of(headers, b"cache-control") if not each.startswith(_SHARED_DIRECTIVES)]
    others = [header for header in headers if header[0] != b"cache-control"]
    return replace(fields, lines=encode_lines([*others, (b"cache-control", b", ".join([b"private", *directives]))]))


def _forwarded_response_headers(response: ResponseHead) -> Headers:
    named = set(tokens_of(response.headers, b"connection"))
    dropped = named - {b"content-length"}  # keep the length even if the upstream lists it in Connection
    return [
        (name, value)
        for name, value in response.headers
        if name not in HOP_BY_HOP and name not in dropped and not name.startswith(b"x-freecloud-")
    ]


def upgrade_headers(response: ResponseHead) -> Headers:
    """Return the headers of an upstream's 101 response to send to the client."""
    protocol = _protocol_as_sent(response)
    return [*_forwarded_response_headers(response), (b"connection", b"Upgrade"), (b"upgrade", protocol)]
