# Generated from daemon/client.py by `make docs`. Do not edit.
"""The API client of the CLI and of the daemon's child processes.

It connects to the local daemon's unix socket, or to a remote node over TLS.
It uses plain `http.client` and imports nothing of the daemon, so that a command starts quickly.
A remote node is authenticated by the pin that its API token carries, never by a name or an authority.
"""

from __future__ import annotations

import hashlib
import hmac

ANSWER_BYTES_MAX = 64 * 1024 * 1024
LINE_BYTES_MAX = 128 * 1024 * 1024  # the largest row of a table, if JSON takes six bytes for each of its own
DEFAULT_PORT = 6780
LOOPBACK = ("127.0.0.1", "localhost", "::1")

UNPERFORMED = frozenset({"unavailable", "no-quorum", "unreachable", "postgres.unavailable", "sql.57P03"})
"""The codes with which a node refuses a request that another node, or a later attempt, may perform."""

RETRY_PAUSE_S = 0.5
PROOF_BYTES_MAX = 4096
PROOF_S = 10.0


def is_proof(proof: object, secret: str, certificate: bytes) -> bool:
    """Check that a proof was made for this certificate with the stored hash of a token's secret."""
    return proves(proof, secret, f"freecloud certificate\n{hashlib.sha256(certificate).hexdigest()}")


def proves(proof: object, secret: str, statement: str) -> bool:
    key = hashlib.blake2b(secret.encode(), digest_size=32, person=b"freecloud-token").digest()
    expected = hmac.digest(key, statement.encode(), "sha256").hex()
    return isinstance(proof, str) and proof.isascii() and hmac.compare_digest(proof, expected)
