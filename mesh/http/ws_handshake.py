"""The WebSocket opening handshake (RFC 6455 section 4). Separate from framing, so few nodes need to import wsproto."""

from __future__ import annotations

import base64
import binascii
import hashlib
from typing import TYPE_CHECKING

from mesh.http.messages import Framing, Headers, RequestHead, tokens_of
from mesh.http.responses import problem

if TYPE_CHECKING:
    from mesh.http.exchange import Exchange

NO_UPGRADE = "protocol.no-upgrade"
"""The error code that a gateway returns when a node's WebSocket request arrives without its upgrade headers."""

_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


def handshake_fault(request: RequestHead) -> str:
    """Return why a WebSocket opening handshake is invalid, or "" if it is valid (RFC 6455 4.2.1)."""
    versions = [value for name, value in request.headers if name == b"sec-websocket-version"]
    keys = [value for name, value in request.headers if name == b"sec-websocket-key"]
    if request.method != "GET" or request.framing is not Framing.NONE:
        return "a WebSocket handshake must be a GET request without a body"
    if versions != [b"13"]:
        return "only WebSocket version 13 is supported"
    if len(keys) != 1 or not _is_key(keys[0]):
        return "Sec-WebSocket-Key must be 16 bytes in base64"
    return ""


def subprotocols(request: RequestHead) -> list[str]:
    """Return the WebSocket subprotocols that the client offers, preserving order and case."""
    offers = [value for name, value in request.headers if name == b"sec-websocket-protocol"]
    return [name for value in offers for part in value.split(b",") if (name := part.strip().decode("latin-1"))]


def accept_headers(request: RequestHead) -> Headers:
    """Return the headers of the 101 response, without a subprotocol or extensions."""
    return [
        (b"upgrade", b"websocket"),
        (b"connection", b"Upgrade"),
        (b"sec-websocket-accept", accept_value(request.header(b"sec-websocket-key") or b"")),
    ]


def accept_value(key: bytes) -> bytes:
    """Return the `Sec-WebSocket-Accept` value that answers this key."""
    return base64.b64encode(hashlib.sha1(key + _GUID, usedforsecurity=False).digest())


def asks_for_websocket(request: RequestHead) -> bool:
    """Return whether the request asks for a WebSocket upgrade, even if its handshake is invalid."""
    return request.upgrade == b"websocket" and b"upgrade" in tokens_of(request.headers, b"connection")


async def refused_handshake(exchange: Exchange) -> bool:
    """Respond with 400 if the request is an invalid WebSocket handshake, and return whether it was."""
    if not asks_for_websocket(exchange.request) or not (fault := handshake_fault(exchange.request)):
        return False
    headers, body = problem(400, fault, code="protocol.websocket")
    await exchange.respond(400, [*headers, (b"sec-websocket-version", b"13")], body)
    return True


def _is_key(key: bytes) -> bool:
    try:
        return len(base64.b64decode(key, validate=True)) == 16
    except binascii.Error:
        return False
