"""TLS to a node's public URL or to an HTTP proxy, verified against the system's certificate authorities.

The mesh's own mutual TLS runs inside this connection.
"""

from __future__ import annotations

import os
import re
import ssl
from functools import lru_cache
from pathlib import Path

import trio

from mesh.errors import UnreachableError
from mesh.transports.ws_refusals import SIGN_IN, Cause

HASHED_NAMES_MIN = 50
"""A CA directory with this many OpenSSL hash-named files is assumed to hold the whole system trust store."""

_HASHED_NAME = re.compile(r"[0-9a-f]{8}\.[0-9]+")
_WRONG_NAME = (62, 64)  # X509_V_ERR_HOSTNAME_MISMATCH, X509_V_ERR_IP_ADDRESS_MISMATCH
_WRONG_DATE = (9, 10)  # X509_V_ERR_CERT_NOT_YET_VALID, X509_V_ERR_CERT_HAS_EXPIRED


async def edge_context() -> ssl.SSLContext:
    """Return the shared TLS client context that verifies public servers against the system's certificate authorities.

    It is built in a thread, because parsing a CA bundle takes up to 100 ms.

    Raises:
        UnreachableError: The file of certificate authorities cannot be loaded.
    """
    return await trio.to_thread.run_sync(_current_context, abandon_on_cancel=True)


def _current_context() -> ssl.SSLContext:
    paths = ssl.get_default_verify_paths()
    named = os.environ.get("SSL_CERT_FILE")
    file = named or paths.cafile
    try:
        return _build_context(file, Path(file).stat().st_mtime_ns if file else 0, paths.capath, is_named=bool(named))
    except OSError as error:
        why = "it holds no valid PEM certificate" if isinstance(error, ssl.SSLError) else str(error.strerror)
        source = " (SSL_CERT_FILE)" if named else ""
        raise UnreachableError(f"cannot load the certificate authorities in {file}{source}", why=why) from error


@lru_cache(maxsize=1)
def _build_context(file: str | None, modified_ns: int, directory: str | None, *, is_named: bool) -> ssl.SSLContext:
    """Build a TLS client context that trusts the certificate authorities in this file and directory.

    `modified_ns` is part of the cache key, so that a changed file is loaded again.

    OpenSSL reads a hashed directory on demand but keeps all of a file in memory, so the system's file is skipped
    where the directory holds the same certificates.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.set_alpn_protocols(["http/1.1"])
    if directory:
        context.load_verify_locations(capath=directory)
    if file and (is_named or not directory or _count_hashed_names(directory) < HASHED_NAMES_MIN):
        context.load_verify_locations(cafile=file)
    return context


def _count_hashed_names(directory: str) -> int:
    try:
        return sum(1 for entry in Path(directory).iterdir() if _HASHED_NAME.fullmatch(entry.name))
    except PermissionError:
        return 0


def explain_tls_failure(error: BaseException | None, server: str, host: str) -> Cause:
    """Turn the exception of a failed TLS handshake into a reason and a hint for the user.

    `server` is the description of the other side to use in the message.
    """
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in _WRONG_NAME:
            return Cause(f"the certificate of {server} is not valid for {host}", f"check the URL; {SIGN_IN}")
        if error.verify_code in _WRONG_DATE:
            hint = "check this machine's clock, or renew the certificate"
        else:
            hint = "install the ca-certificates package, or for a private certificate authority set SSL_CERT_FILE"
        return Cause(f"the certificate of {server} is not trusted: {error.verify_message}", hint)
    if not isinstance(error, ssl.SSLError):
        return Cause(f"{server} closed the connection during the TLS handshake")
    if error.reason in ("WRONG_VERSION_NUMBER", "PACKET_LENGTH_TOO_LONG", "RECORD_LAYER_FAILURE"):
        return Cause(f"{server} did not respond with TLS", f"check that this port serves HTTPS; {SIGN_IN}")
    return Cause(f"the TLS handshake with {server} failed: {error.reason}")
