"""The interface of a DNS provider, and the HTTP requests that several of them share. It runs in the child process."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping, Sequence
from typing import Any, Protocol
from urllib.parse import urlsplit

import httpx

from daemon.apps.dns.reconciler import RATE_LIMITED, UNAUTHORIZED
from mesh.errors import ExhaustedError, FailedError, RefusedError, UnreachableError
from scheduler.providers.api import Reply, http_client, retry_after_s

REQUEST_S = 10.0
RESPONSE_BYTES_MAX = 1024 * 1024
MESSAGE_CHARS_MAX = 200

ADDRESS_TYPES = ("A", "AAAA", "CNAME")

Server = tuple[str, int]


class Provider(Protocol):
    """One zone at a provider. A record is `TYPE VALUE`."""

    zone: str

    def read(self, name: str) -> list[str]:
        """Return the name's A, AAAA and CNAME records."""

    def write(self, name: str, records: Sequence[str], ttl_s: int) -> str:
        """Replace these types in one step, unless `read` found them as wanted. Describe what could not be removed."""

    def add_text(self, name: str, value: str) -> None:
        """Add a value to the name's TXT records."""

    def remove_text(self, name: str, value: str) -> None:
        """Remove a value from the name's TXT records, if it is there."""

    def name_servers(self) -> list[list[Server]]:
        """Return the addresses of each authoritative server. The list of one that cannot be resolved is empty."""


class RateLimited(ExhaustedError):
    def __init__(self, title: str, wait_s: float) -> None:
        hint = f"it asks for a pause of {math.ceil(wait_s)} s" if wait_s else "it ends within minutes"
        super().__init__(f"the rate limit of {title} is reached", hint=hint, code=RATE_LIMITED)
        self.wait_s = wait_s


def unauthorized(what: str, why: str, cure: str) -> RefusedError:
    return RefusedError(what, why=why, hint=f"{cure}, and run `freecloud dns add` with it", code=UNAUTHORIZED)


def failed(what: str, why: str = "", hint: str = "") -> FailedError:
    return FailedError(what, why=why, hint=hint, code="dns.failed")


def one_line(text: str, token: str = "") -> str:
    """Return a provider's text as a short line without the token or control characters."""
    text = text.replace(token, "[hidden]") if token else text
    return " ".join("".join(char if char.isprintable() else " " for char in text[:MESSAGE_CHARS_MAX]).split())


def request(
    method: str, url: str, *, query: Mapping[str, Any] | None = None, body: Any = None, bearer: str = ""
) -> tuple[Reply, str]:
    """Send one request, and return the reply and its text. Errors omit the URL, which may hold a token."""
    host, received = urlsplit(url).netloc, bytearray()
    headers = {"User-Agent": "freecloud", "Accept-Encoding": "identity"}
    if bearer:
        headers["Authorization"] = f"Bearer {bearer}"
    try:
        with (
            http_client(url) as client,
            client.stream(method, url, params=query, json=body, headers=headers, timeout=REQUEST_S) as response,
        ):
            for piece in response.iter_raw():
                received += piece
                if len(received) > RESPONSE_BYTES_MAX:
                    raise failed(f"the response of {host} is larger than {RESPONSE_BYTES_MAX >> 20} MiB")
    except httpx.HTTPError as error:
        why = one_line(str(error), bearer) if isinstance(error, httpx.ConnectError) else type(error).__name__
        raise UnreachableError(f"no answer from {host}", why=why, code="dns.unreachable") from None
    try:
        data = json.loads(received)
    except ValueError, RecursionError:
        data = None
    reply = Reply(response.status_code, response.headers, data)
    if reply.status == 429:
        raise RateLimited(host, retry_after_s(reply))
    if reply.status >= 500:
        raise UnreachableError(f"{host} returned status {reply.status}", code="dns.unreachable")
    return reply, received.decode(errors="replace")
