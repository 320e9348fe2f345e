"""Writes the request with which a deploy tries an app's front page, and reads a redirect in the response. No I/O."""

from __future__ import annotations

from urllib.parse import quote, urljoin, urlsplit

from mesh.http.messages import Framing, Headers, ResponseHead
from mesh.http.responses import encode_request

REDIRECTS_MAX = 3
HEADERS = ((b"user-agent", b"freecloud-deploy"), (b"accept", b"text/html,*/*"), (b"connection", b"close"))


def page_request(url: str, more: Headers = ()) -> bytes:
    """Encode a GET request with this URL's host and path."""
    parts = urlsplit(url)
    path = quote(f"{parts.path or '/'}?{parts.query}".removesuffix("?"), safe="%/?:@!$&'()*+,;=[]")
    host = quote(parts.netloc, safe=":[]")
    return encode_request("GET", path.encode(), host.encode(), (*HEADERS, *more), Framing.NONE, 0)


def location_of(head: ResponseHead, url: str) -> str:
    """Return the absolute URL that the response to `url` redirects to, or "" if there is no valid one."""
    location = head.header(b"location")
    if location is None or not 300 <= head.status < 400:
        return ""
    try:
        return urljoin(url, location.decode(errors="replace"))
    except ValueError:
        return ""
