"""Choose the transport by an address's scheme."""

from __future__ import annotations

import os

from mesh.errors import UnreachableError
from mesh.transports.address import is_url, parse_address, public_url_of
from mesh.transports.stream import Stream
from mesh.transports.tcp import dial_tcp

URL_DIAL_S = 120.0
"""The longest that a dial of a URL takes. An edge may hold the request this long while its host starts.

Every other step has a shorter limit of its own, with an error that names the step. A caller that cancels the dial
sooner loses that error."""


class GatewayNotReadyError(UnreachableError):
    """The reverse proxy responded, but the gateway node behind it is not serving yet. A later attempt may succeed."""


async def dial_any(address: str) -> Stream:
    """Open a stream to `HOST:PORT` or to a `ws://` or `wss://` URL.

    Raises:
        UnreachableError: The connection failed. For a URL, the error names the proxy or edge and what it did.
        UsageError: The address is invalid.
    """
    if not is_url(address):
        return await dial_tcp(address)
    from mesh.transports.ws_client import dial_websocket

    return await dial_websocket(address)


def describe_route(address: str) -> str:
    """Name an address for an error message, with the proxy that `dial_any` uses for it."""
    if not is_url(address):
        return address
    from mesh.transports.proxy_settings import proxy_for

    try:
        proxy = proxy_for(parse_address(address), os.environ)
    except UnreachableError:  # the dial itself reports an invalid variable
        proxy = None
    return public_url_of(address) + (f" via {proxy}" if proxy else "")
