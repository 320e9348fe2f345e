"""Opens a connection to one endpoint of a mesh, and verifies the server before anything is sent to it."""

from __future__ import annotations

import hashlib
import http.client
import json
import secrets
import socket
import ssl
from typing import Any
from urllib.parse import urlsplit

from cli.meshes.store import Endpoint
from daemon.client import CONNECT_TIMEOUT_S, LOOPBACK, PROOF_BYTES_MAX, PROOF_S, TOKEN, is_proof, proves, unchecked_tls
from mesh.errors import RefusedError, UnreachableError, UsageError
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
    """Decides which servers may receive a token: the node that it pins, and those that prove to know it.

    Args:
        signs_in: The token will not be sent, and may have ended. A domain then only has to answer as the API does.
    """

    def __init__(self, token: str | None, certificate: bytes = b"", *, signs_in: bool = False) -> None:
        found = TOKEN.fullmatch(token or "")
        if token and not found:
            raise UsageError("invalid API token", hint="API tokens start with fct_")
        _, self._token_id, self._secret, _ = token.split("_") if token else ("", "0", "", "")
        self._signs_in = signs_in
        self._pins = {found[1]} if found else set()
        if certificate:
            self._pins.add(hashlib.sha256(certificate).hexdigest())

    def connect(self, endpoint: Endpoint) -> Connected:
        """Raises OSError, HTTPException, UnreachableError, or RefusedError if the session has ended."""
        parts = urlsplit(endpoint.url)
        host, port = parts.hostname or "", parts.port or 443
        if parts.scheme != "https":
            if host not in LOOPBACK:
                raise UsageError("plain http:// is allowed only for localhost", hint="use https://")
            return Connected(socket.create_connection((host, port), CONNECT_TIMEOUT_S), host, port)
        if endpoint.domain:
            connection = connect_verified(host, port, endpoint.domain)
            try:
                self._check_domain(connection, endpoint)
            except BaseException:
                connection.close()
                raise
            # A proxy may close each connection after one response.
            return connection if connection.sock is not None else connect_verified(host, port, endpoint.domain)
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
        return bool(self._secret) and is_proof(self._ask(connection, {}).get("proof"), self._secret, certificate)

    def _check_domain(self, connection: Connected, endpoint: Endpoint) -> None:
        """Check that the mesh still serves its API at a name. An app that got the name has a valid certificate too."""
        challenge = f"{endpoint.domain} {secrets.token_hex(16)}"
        answer = self._ask(connection, {"Freecloud-Challenge": challenge})
        if "proof" not in answer:
            is_refusal = str(answer.get("code")).startswith(("dashboard.", "host"))
            why = f"{answer.get('title')} ({answer.get('hint') or answer.get('detail')})" if is_refusal else ""
            raise UnreachableError(f"cannot use {endpoint.url}", why=why or "it does not serve the dashboard")
        if not self._signs_in and not proves(answer["proof"], self._secret, f"freecloud name\n{challenge}"):
            raise RefusedError(f"the server at {endpoint.url} does not know this API token", code="token")

    def _ask(self, connection: Connected, headers: dict[str, str]) -> dict[str, Any]:
        """Request a proof. Return the response's JSON object, or an empty one."""
        connection.sock.settimeout(PROOF_S)
        connection.request("GET", f"/v1/certificate-proofs/{self._token_id}", headers=headers)
        try:
            answer = json.loads(connection.getresponse().read(PROOF_BYTES_MAX))
        except ValueError, RecursionError:
            return {}
        return answer if isinstance(answer, dict) else {}


def connect_verified(host: str, port: int, domain: str) -> Connected:
    """Return a connection whose certificate an authority has issued for this domain."""
    with socket.create_connection((host, port), CONNECT_TIMEOUT_S) as plain:
        return Connected(client_context().wrap_socket(plain, server_hostname=domain), domain, port)


def connect_unchecked(host: str, port: int) -> tuple[Connected, bytes]:
    """Return a connection that has accepted any certificate, and that certificate."""
    with socket.create_connection((host, port), CONNECT_TIMEOUT_S) as plain:
        wrapped = unchecked_tls(plain)
    return Connected(wrapped, host, port), wrapped.getpeercert(binary_form=True) or b""
