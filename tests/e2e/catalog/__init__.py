"""Small clients of the catalog's programs. Each module is named after its entry, and has three functions.

`write(login, mark)` signs in and stores a text, and `read(login, mark)` asserts that it is there. `check_safe(login)`
asserts that a stranger gets no data and no account, and that the program knows its URL.
"""

from __future__ import annotations

import ssl
from dataclasses import dataclass, field
from importlib import import_module
from urllib.parse import urlsplit

import httpx

TIMEOUT_S = 60


@dataclass(frozen=True)
class Login:
    """The way in to one installed program."""

    url: str  # its own URL, without a trailing slash; "" for a service
    address: str  # HOST:PORT of an ingress or an HTTPS listener on loopback, or of a proxy to the service
    user: str | None
    password: str = field(repr=False)
    trust: ssl.SSLContext | None = None  # for an https URL

    def http(self, **options):
        """Return a client for the program's URL that connects to `address`, whatever the host name."""
        return httpx.Client(base_url=self.url, transport=_Pinned(self), timeout=TIMEOUT_S, trust_env=False, **options)


class _Pinned(httpx.HTTPTransport):
    """Sends every request to one address, so that no name is ever resolved."""

    def __init__(self, login):
        super().__init__(verify=login.trust or True)
        self._target = urlsplit(f"//{login.address}")

    def handle_request(self, request):
        url = request.url.copy_with(host=self._target.hostname, port=self._target.port)
        extensions = request.extensions | {"sni_hostname": request.url.host}
        pinned = httpx.Request(
            request.method, url, headers=request.headers, stream=request.stream, extensions=extensions
        )
        return super().handle_request(pinned)


def client_of(entry):
    return import_module(f"{__name__}.{entry.replace('-', '_')}")
