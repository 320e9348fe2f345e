"""Stores HTTPS certificates as encrypted secrets, and builds the TLS contexts that serve them by SNI.

A private key is in plaintext only in memory. The `ssl` module reads keys from a path, so it is given a memfd.
"""

from __future__ import annotations

import logging
import os
import ssl
import sys
from collections.abc import Container, Iterator, Mapping
from contextlib import contextmanager
from functools import cache, lru_cache

from consensus.ledger.ledger import Ledger
from consensus.ledger.records import SecretRecord
from daemon.apps.domains.renewal import Issued, wildcard_of
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, MissingError
from mesh.loop import linux_calls
from mesh.versioned import Codec

logger = logging.getLogger(__name__)

PREFIX = "tls:"
ACCOUNT_KEY = "acme:account"
"""The colon keeps these names out of `secrets list` and out of reach of manifests."""

CONTEXTS_MAX = 64
"""TLS contexts kept for the most recently used names."""

STORED = Codec()


@STORED.message("domains.certificate")
@dataclass(frozen=True, slots=True)
class StoredCertificate:
    """A certificate chain and its private key, stored in one secret so that they are replaced together."""

    issued: Issued
    pem: bytes


@contextmanager
def memory_file(content: bytes) -> Iterator[str]:
    """Yield a path from which this process can read the content, without writing it to a disk."""
    with os.fdopen(linux_calls.memory_file("pem"), "wb") as file:
        file.write(content)
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}"


class Certificates:
    """Decrypts the HTTPS certificates of apps' domains from the cluster state, and builds TLS contexts from them."""

    def __init__(self, ledger: Ledger, sealed: SealedSecrets) -> None:
        self._ledger = ledger
        self._sealed = sealed
        self._known: dict[SecretRecord, Issued] = {}
        self._context_of = lru_cache(CONTEXTS_MAX)(self._load)
        self.served: Container[str] = ()
        """The names whose certificates this node presents. Others are stored, such as those of removed apps."""

    def issued(self) -> Mapping[str, Issued]:
        """Return the certificates that this node can decrypt, by name."""
        known = {}
        for name, record in self._ledger.state.secrets.items():
            if name.startswith(PREFIX):
                if record in self._known:
                    known[record] = self._known[record]
                elif stored := self._open(record):
                    known[record] = stored.issued
        self._known = known
        return {record.name.removeprefix(PREFIX): issued for record, issued in known.items()}

    def seal(self, name: str, certificate: StoredCertificate) -> SecretRecord:
        return self._sealed.seal(PREFIX + name, STORED.encode(certificate))

    def listener_context(self) -> ssl.SSLContext:
        """Make the context of the HTTPS listener. It has no certificate until the client names a host."""
        context = _server_context()
        _ignore_undecodable_names()
        context.sni_callback = self._select
        return context

    def presented(self) -> list[SecretRecord]:
        """Return the certificates that this node presents, in the order of their names."""
        secrets = self._ledger.state.secrets
        return [secrets[PREFIX + name] for name in sorted(self.issued()) if name in self.served]

    def pem_of(self, record: SecretRecord) -> bytes:
        """Return a certificate's chain and private key. They must not be written to a disk."""
        return self._decrypt(record).pem

    def _select(self, connection: ssl.SSLSocket | ssl.SSLObject, name: str | None, _: object) -> int | None:
        host = (name or "").lower().removesuffix(".")
        secrets = self._ledger.state.secrets
        served = (each for each in (host, wildcard_of(host)) if each in self.served)
        record = next(filter(None, (secrets.get(PREFIX + each) for each in served)), None)
        if record is None:
            return ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
        try:
            connection.context = self._context_of(record)
        except (MissingError, DamagedError, OSError) as error:
            logger.warning("cannot load the certificate %s: %s", record.name, error)
            return ssl.ALERT_DESCRIPTION_INTERNAL_ERROR
        return None

    def _load(self, record: SecretRecord) -> ssl.SSLContext:
        context = _server_context()
        with memory_file(self._decrypt(record).pem) as path:
            context.load_cert_chain(path)
        return context

    def _open(self, record: SecretRecord) -> StoredCertificate | None:
        """Return None for a secret that cannot be decrypted here. The leader replaces one that it cannot decrypt."""
        try:
            return self._decrypt(record)
        except MissingError, DamagedError:
            return None

    def _decrypt(self, record: SecretRecord) -> StoredCertificate:
        return STORED.decode(self._sealed.plain(record.name), StoredCertificate)


@cache
def _ignore_undecodable_names() -> None:
    """Keep clients from filling the log: `ssl` refuses a server name that is not ASCII, and prints a traceback."""
    report = sys.unraisablehook

    def hook(unraisable: sys.UnraisableHookArgs) -> None:
        is_in_callback = "ssl servername callback" in (unraisable.err_msg or "")  # Python gives no other sign
        if not (is_in_callback and unraisable.exc_type is UnicodeDecodeError):
            report(unraisable)

    sys.unraisablehook = hook


def _server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.set_ciphers("ECDHE+AESGCM:ECDHE+CHACHA20")
    context.set_alpn_protocols(["http/1.1"])
    return context
