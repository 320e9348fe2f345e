"""API tokens, and the TLS contexts that decide which nodes may receive one."""

from __future__ import annotations

import hashlib
import re
import ssl
from typing import Any

from freecloud._shared.client import is_proof
from freecloud.errors import TokenError

_TOKEN = re.compile(r"fct_([0-9a-f]+)_([A-Za-z0-9-]+)_([0-9a-f]{64})")


class UnknownCertificate(ValueError):
    """Ends a handshake. It is no OSError, so that httpx passes it on unchanged."""


class Token:
    """An API token, and the hashes of the certificates that are known to belong to its mesh."""

    def __init__(self, text: str) -> None:
        if (found := _TOKEN.fullmatch(text)) is None:
            hint = "API tokens start with fct_; create one with `freecloud auth tokens create`"
            raise TokenError("invalid API token", hint=hint)
        self.id, self.authorization = found[1], f"Bearer {text}"
        self.certificates = {found[3]}
        self._secret = found[2]

    def accept_proof(self, certificate: bytes, proof: object) -> bool:
        """Trust a certificate from now on if the proof was made for it with this token's stored hash."""
        if is_proven := is_proof(proof, self._secret, certificate):
            self.certificates.add(hashlib.sha256(certificate).hexdigest())
        return is_proven


class _Context(ssl.SSLContext):
    """Sends no server name and no ALPN, because a node serves its pinned certificate only to such clients."""

    def set_alpn_protocols(self, alpn_protocols: Any) -> None:
        return None

    def wrap_socket(self, sock: Any, *args: Any, **options: Any) -> ssl.SSLSocket:
        return super().wrap_socket(sock)

    def wrap_bio(self, incoming: Any, outgoing: Any, *args: Any, **options: Any) -> ssl.SSLObject:
        return super().wrap_bio(incoming, outgoing)


def unchecked_context() -> ssl.SSLContext:
    """Return a context that accepts any certificate. It serves only to fetch a proof, without the token."""
    context = _Context(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def pinned_context(token: Token) -> ssl.SSLContext:
    """Return a context whose every handshake fails unless the token knows the certificate."""

    def check(certificate: bytes | None) -> None:
        if not certificate or hashlib.sha256(certificate).hexdigest() not in token.certificates:
            raise UnknownCertificate

    class PinnedSocket(ssl.SSLSocket):
        def do_handshake(self, block: bool = False) -> None:
            super().do_handshake(block)
            check(self.getpeercert(True))

    class PinnedObject(ssl.SSLObject):
        def do_handshake(self) -> None:
            super().do_handshake()
            check(self.getpeercert(True))

    context = unchecked_context()
    context.sslsocket_class, context.sslobject_class = PinnedSocket, PinnedObject
    return context
