"""Opens a connection to one endpoint of a mesh, and verifies the server before anything is sent to it."""

from __future__ import annotations

import hashlib
import http.client
import json
import socket
import ssl
from urllib.parse import urlsplit

from cli.meshes.store import Endpoint
from daemon.client import CONNECT_TIMEOUT_S, LOOPBACK, PROOF_BYTES_MAX, PROOF_S, TOKEN, is_proof, unchecked_tls
from mesh.errors import UnreachableError, UsageError
from mesh.security.https_trust import client_context


class Connected(http.client.HTTPConnection):
    """HTTP on a socket that is already open and verified. It never connects again."""

    def __init__(self, sock: socket.socket, host: str, port: int) -> None:
        super().__init__(host, port)
        self.sock, self.auto_open = sock, 0
        self.default_port = 443 if isinstance(sock, ssl.SSLSocket) else 80

    def connect(self) -> None:
        return None


class Trust:
    """The pinned certificates that may receive a token: the one that it names, and those that prove to know it."""

    def __init__(self, token: str | None, certificate: bytes = b"") -> None:
        found = TOKEN.fullmatch(token or "")
        if token and not found:
            raise UsageError("invalid API token", hint="API tokens start with fct_")
        self._token = token or ""
        self._pins = {found[1]} if found else set()
        if certificate:
            self._pins.add(hashlib.sha256(certificate).hexdigest())

    def connect(self, endpoint: Endpoint) -> Connected:
        """Raises OSError, HTTPException or UnreachableError."""
        parts = urlsplit(endpoint.url)
        host, port = parts.hostname or "", parts.port or 443
        if parts.scheme != "https":
            if host not in LOOPBACK:
                raise UsageError("plain http:// is allowed only for localhost", hint="use https://")
            return Connected(socket.create_connection((host, port), CONNECT_TIMEOUT_S), host, port)
        if endpoint.domain:
            with socket.create_connection((host, port), CONNECT_TIMEOUT_S) as plain:
                verified = client_context().wrap_socket(plain, server_hostname=endpoint.domain)
            return Connected(verified, endpoint.domain, port)
        connection, certificate = connect_unchecked(host, port)
        if (pin := hashlib.sha256(certificate).hexdigest()) in self._pins:
            return connection
        try:
            is_proven = self._is_proven(connection, certificate)
        finally:
            connection.close()  # it serves nothing else
        if is_proven:
            self._pins.add(pin)
            connection, again = connect_unchecked(host, port)
            if again == certificate:
                return connection
            connection.close()
        why = "its certificate is unknown, and it gave no proof that it knows this session, which may have ended"
        raise UnreachableError(f"cannot trust {endpoint.url}", why=why)

    def _is_proven(self, connection: Connected, certificate: bytes) -> bool:
        if not self._token:
            return False
        _, token_id, secret, _ = self._token.split("_")
        connection.sock.settimeout(PROOF_S)
        connection.request("GET", f"/v1/certificate-proofs/{token_id}")
        try:
            answer = json.loads(connection.getresponse().read(PROOF_BYTES_MAX))
        except (ValueError, RecursionError):
            return False
        return isinstance(answer, dict) and is_proof(answer.get("proof"), secret, certificate)


def connect_unchecked(host: str, port: int) -> tuple[Connected, bytes]:
    """Return a connection that has accepted any certificate, and that certificate."""
    with socket.create_connection((host, port), CONNECT_TIMEOUT_S) as plain:
        wrapped = unchecked_tls(plain)
    return Connected(wrapped, host, port), wrapped.getpeercert(binary_form=True) or b""
