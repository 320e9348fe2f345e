"""Builds error messages for users from the HTTP response to a failed proxy CONNECT or WebSocket upgrade. No I/O."""

from __future__ import annotations

import json
import re
from http import HTTPStatus
from typing import NamedTuple

from mesh.http.messages import ResponseHead
from mesh.http.ws_handshake import NO_UPGRADE
from mesh.transports.address import LINK_PATH
from mesh.transports.proxy_settings import Proxy

QUOTE_CHARS_MAX = 160

PASS_UPGRADE = (
    "make the reverse proxy pass on the Upgrade and Connection headers; in nginx: proxy_http_version 1.1; "
    'proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection "upgrade";'
)
SIGN_IN = "if this network has a login page, sign in with a browser first"
CHECK_URL = "check that the URL leads to the ingress port of a node that was started with --public-url"

_TITLE = re.compile(rb"<title[^<>]{0,100}>([^<]{1,1000})</title", re.IGNORECASE)


class Cause(NamedTuple):
    why: str
    hint: str = ""
    is_temporary: bool = False


def explain_proxy_response(head: ResponseHead, body: bytes, proxy: Proxy, target: str) -> Cause:
    """Explain a proxy's response to `CONNECT target`."""
    status = _status(head)
    if head.status in (401, 407):
        return _explain_authentication(head, proxy)
    if 200 <= head.status < 300 or head.status == 511:
        return Cause(f"{proxy} sent a web page{_title(body, proxy)} instead of opening a tunnel", SIGN_IN)
    if 300 <= head.status < 400:
        return Cause(f"{proxy} redirected the request{_location(head, proxy)} ({status})", SIGN_IN)
    if head.status >= 500 and head.status != 501:
        return Cause(f"{proxy} could not connect to {target} ({status})", "check the gateway's URL and that it is up")
    hint = "ask the proxy's administrator to allow it, or add the host to NO_PROXY"
    return Cause(f"{proxy} does not allow CONNECT to {target} ({status})", hint)


def explain_edge_response(head: ResponseHead, body: bytes, edge: str, proxy: Proxy | None) -> Cause:
    """Turn the HTTP response to a failed WebSocket upgrade into a reason and a hint for the user.

    `edge` describes the server that responded, usually a reverse proxy in front of the node.
    """
    status, problem = _status(head), _problem(head, body)
    is_temporary = head.status in (429, 502, 503, 504)
    if problem.get("code") == NO_UPGRADE or head.status == 426:
        return Cause(f"{edge} did not pass the WebSocket upgrade on to the gateway ({status})", PASS_UPGRADE)
    if problem.get("title"):
        text = ": ".join(problem[key] for key in ("title", "detail") if problem.get(key))
        hint = CHECK_URL if head.status == 404 else ""
        return Cause(f'the gateway behind {edge} responded with {status}: "{_quote(text, proxy)}"', hint, is_temporary)
    if 200 <= head.status < 300 or head.status == 511:
        why = f"{edge} sent a web page{_title(body, proxy)} instead of opening a WebSocket ({status})"
        return Cause(why, f"{SIGN_IN}; otherwise {CHECK_URL}")
    if 300 <= head.status < 400:
        why = f"{edge} redirected the request{_location(head, proxy)} ({status})"
        return Cause(why, f"{SIGN_IN}; otherwise give the gateway's final URL in its --public-url")
    if head.status in (401, 403, 407):
        return Cause(f"{edge} denied access ({status})", f"let requests for {LINK_PATH} pass without a login")
    if head.status in (502, 503, 504):
        why = f"{edge} cannot reach the gateway behind it ({status})"
        return Cause(why, "check that the node is running and that the edge forwards to its ingress port", True)
    return Cause(f"{edge} responded with {status}", "" if is_temporary else CHECK_URL, is_temporary)


def _explain_authentication(head: ResponseHead, proxy: Proxy) -> Cause:
    status = _status(head)
    offers = b", ".join(value for name, value in head.headers if name == b"proxy-authenticate")
    if offers and not re.search(rb"(?i)(^|,)\s*basic\b", offers):
        scheme = _quote(re.split(rb"[\s,]", offers)[0].decode(errors="replace"), proxy)
        return Cause(f"{proxy} requires {scheme} authentication ({status})", "only Basic authentication is supported")
    hint = f"set {proxy.variable}=http://USER:PASSWORD@{proxy.address}, with special characters percent-encoded"
    if proxy.credentials:
        return Cause(f"{proxy} rejected the user name or password ({status})", hint)
    return Cause(f"{proxy} requires a user name and password ({status})", hint)


def _status(head: ResponseHead) -> str:
    try:
        return f"HTTP {head.status} {HTTPStatus(head.status).phrase}"
    except ValueError:
        return f"HTTP {head.status}"


def _problem(head: ResponseHead, body: bytes) -> dict[str, str]:
    """Return the string fields of a gateway's `application/problem+json` error response."""
    if head.header(b"content-type") != b"application/problem+json":
        return {}
    try:
        document = json.loads(body)
    except ValueError, RecursionError:
        return {}
    fields = document.items() if isinstance(document, dict) else ()
    return {key: value for key, value in fields if isinstance(value, str)}


def _title(body: bytes, proxy: Proxy | None) -> str:
    found = _TITLE.search(body)
    return f' titled "{_quote(found[1].decode(errors="replace"), proxy)}"' if found else ""


def _location(head: ResponseHead, proxy: Proxy | None) -> str:
    """Describe a redirect's target without its query, which may hold a session token."""
    target = re.split(rb"[?#]", head.header(b"location") or b"")[0]
    return f" to {_quote(target.decode(errors='replace'), proxy)}" if target else ""


def _quote(text: str, proxy: Proxy | None) -> str:
    """Make a server's text safe to print: one short line, without control characters or the HTTP proxy's password."""
    text = proxy.redact(text) if proxy else text
    text = " ".join("".join(char if char.isprintable() else " " for char in text).split())
    return text if len(text) <= QUOTE_CHARS_MAX else text[: QUOTE_CHARS_MAX - 3] + "..."
