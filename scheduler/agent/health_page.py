"""The last check of a new release without a health path: its front page must work, because its predecessor's did."""

from __future__ import annotations

from urllib.parse import urlsplit

import trio

from mesh.http.http1 import ResponseReader
from mesh.http.limits import HttpLimits
from mesh.http.messages import HttpRefused, PeerGone, ResponseHead, Signal
from mesh.http.streams import SocketByteStream
from scheduler.agent.health import Failure, connect
from scheduler.ingress.page_requests import REDIRECTS_MAX, location_of, page_request
from scheduler.ports import LocalPort, socket_for

PAGE_S = 30.0
"""The time for the front page with its redirects. A first request may load half of the app."""

READ_BYTES = 16 * 1024


async def check_front_page(port: LocalPort, front_page: str, timeout_s: float = PAGE_S) -> Failure | None:
    """Request a URL from the app at this port, follow its redirects within that URL, and return None if it works."""
    url = front_page
    with trio.move_on_after(timeout_s):
        for _ in range(1 + REDIRECTS_MAX):
            try:
                head = await _request(port, url)
            except OSError, PeerGone, HttpRefused:
                return _failure("gets no valid response")
            if head.status >= 500:
                return _failure(f"returns {head.status}", head.status)
            if not (url := location_of(head, url)).startswith(front_page):
                break
        return None
    return _failure(f"does not respond within {timeout_s:g} s")


def _failure(problem: str, status: int = 0) -> Failure:
    return Failure(f"the front page {problem} (--no-page-check skips this check)", status, is_front_page=True)


async def _request(port: LocalPort, url: str) -> ResponseHead:
    parts, reader = urlsplit(url), ResponseReader(HttpLimits(head_bytes_max=1 << 20, fields_max=1_000))
    forwarded = (
        (b"x-forwarded-for", b"127.0.0.1"),
        (b"x-forwarded-proto", parts.scheme.encode()),
        (b"x-forwarded-host", parts.netloc.encode()),
    )
    sock, address = await socket_for(port)
    with sock:
        await connect(sock, address)
        stream = SocketByteStream(sock)
        await stream.send_all(page_request(url, forwarded))
        while True:
            head = reader.next_response("GET")
            if head is Signal.NEED_DATA:
                reader.receive(await stream.receive_some(READ_BYTES))
            elif not isinstance(head, ResponseHead):
                raise PeerGone("the app closed the connection without responding")
            elif head.status >= 200:
                return head
