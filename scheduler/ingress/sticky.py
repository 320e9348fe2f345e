"""The cookie that keeps a visitor of an app with `sticky: true` on one replica. No I/O.

Its value is a hash of the replica's assignment, so every node reads it in the same way without shared state. It needs
no signature, because a client can only choose among the replicas that would serve it anyway.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from functools import lru_cache

from mesh.http.forwarding import public_prefix
from mesh.http.messages import Endpoints, RequestHead
from mesh.http.proxies import client_scheme
from scheduler.ingress.routes import Target


@lru_cache(maxsize=1024)
def token_of(target: Target) -> bytes:
    """Return the cookie value that names a replica. It lasts through restarts, but not through a move."""
    name = f"{target.replica_id}/{target.assignment_index}"
    return hashlib.blake2s(name.encode(), digest_size=8).hexdigest().encode()


def token_in(request: RequestHead, app: str) -> bytes:
    """Return the value of the app's cookie in a request, or b""."""
    wanted = _name(app)
    for field, value in request.headers:
        if field == b"cookie":
            for pair in value.split(b";"):
                name, _, token = pair.strip().partition(b"=")
                if name == wanted:
                    return token
    return b""


def named_replica(token: bytes, targets: Iterable[Target]) -> Target | None:
    for target in targets:
        if token_of(target) == token:
            return target
    return None


def cookie_for(target: Target, request: RequestHead, endpoints: Endpoints, prefix: bytes) -> bytes:
    """Return the Set-Cookie value that keeps the client on a replica.

    A page of another site sends the cookie only with `SameSite=None`, which browsers accept only over HTTPS.
    """
    path = public_prefix(request, endpoints, prefix) + b"/"
    reach = b"Secure; SameSite=None" if client_scheme(request, endpoints) == "https" else b"SameSite=Lax"
    return b"%b=%b; Path=%b; HttpOnly; %b" % (_name(target.app), token_of(target), path, reach)


def _name(app: str) -> bytes:
    return b"freecloud-replica-" + app.encode()
