"""A child process that checks or creates the API's certificate and exits. The daemon never imports this module,
because `cryptography.x509` would add 3 MiB to every node.

It uses the messages of `daemon.base.child_job`, with one of two jobs:

    {"certificate": PATH, "key": PATH}                 read the owner's files
    {"key_pem", "stored": PATH, "required", "hosts"}   keep the stored self-signed certificate, or create one

The result has the fields of `certificate_child.Certificate`.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes

from daemon.base.child_job import run_job
from daemon.config.certificate_child import NAME, RENEW_BEFORE_S
from mesh.errors import UsageError
from mesh.security.self_signed import create_certificate, general_name
from mesh.text_files import decode_text

FILE_BYTES_MAX = 256 * 1024
RSA_BITS_MIN = 2048

PEM = serialization.Encoding.PEM
KEY_TYPES = "use a certificate with an RSA (2048 bits or more), P-256 or P-384 key"
UNREADABLE = (ValueError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension)


def read_owners_files(certificate_path: Path, key_path: Path) -> dict[str, Any]:
    """Check that browsers can use the certificate, and that the key belongs to it.

    Raises:
        UsageError: A file cannot be used; the error names the file and the cause.
    """
    what = f"cannot use {certificate_path} as tls_cert"
    chain = _chain(_read(certificate_path, what), what)
    public = chain[0].public_key()
    is_curve = isinstance(public, ec.EllipticCurvePublicKey) and public.curve.name in ("secp256r1", "secp384r1")
    if not is_curve and not (isinstance(public, rsa.RSAPublicKey) and public.key_size >= RSA_BITS_MIN):
        raise UsageError(what, why=f"browsers do not accept its {_key_type(public)} key", hint=KEY_TYPES)
    if key_path != certificate_path:
        what = f"cannot use {key_path} as tls_key"
    key = _key(_read(key_path, what), what)
    if key.public_key() != public:
        hint = "give the key of the first certificate in that file, which must be the server's own"
        raise UsageError(what, why=f"the key does not match the certificate in {certificate_path}", hint=hint)
    key_pem = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return _answer(chain, key_pem.decode())


def self_signed(key_pem: str, stored: Path, required: Sequence[str], hosts: Sequence[str]) -> dict[str, Any]:
    """Return the stored certificate, or a new one for `hosts` if it is damaged, expiring or lacks a required host."""
    key = serialization.load_pem_private_key(key_pem.encode(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    now = datetime.now(UTC)
    with suppress(UsageError, InvalidSignature, TypeError, *UNREADABLE):  # a missing or damaged file is replaced
        kept = _chain(_read(stored, str(stored)), str(stored))[0]
        kept.verify_directly_issued_by(kept)
        is_current = kept.not_valid_before_utc <= now < kept.not_valid_after_utc - timedelta(seconds=RENEW_BEFORE_S)
        covers = {str(general_name(host).value) for host in required} <= set(_names(kept))
        # The signature does not cover its own count of unused bits, which must be 0.
        is_intact = kept.public_bytes(serialization.Encoding.DER).endswith(b"\0" + kept.signature)
        if is_intact and is_current and covers and kept.public_key() == key.public_key():
            return _answer([kept], key_pem)
    return _answer([create_certificate(key, [*required, *hosts], now)], key_pem)


def _read(path: Path, what: str) -> str:
    try:
        if not stat.S_ISREG(path.stat().st_mode):
            raise UsageError(what, why="it is not a regular file")
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise UsageError(what, why=(error.strerror or str(error)).lower()) from error
    if len(content) > FILE_BYTES_MAX:
        raise UsageError(what, why=f"it is larger than {FILE_BYTES_MAX >> 10} KiB")
    try:
        return re.sub(r"\r\n?", "\n", decode_text(content))
    except ValueError as error:
        hint = "convert a DER or PKCS #12 file to PEM with openssl"
        raise UsageError(what, why="it is not a PEM file", hint=hint) from error


def _chain(text: str, what: str) -> list[x509.Certificate]:
    try:
        chain = x509.load_pem_x509_certificates(text.encode())
        chain[0].public_key()  # the key and the names are parsed on first use
        _names(chain[0])
    except UNREADABLE as error:
        raise UsageError(what, why="it contains no valid PEM certificate") from error
    return chain


def _key(text: str, what: str) -> PrivateKeyTypes:
    try:
        return serialization.load_pem_private_key(text.encode(), None)
    except TypeError as error:
        hint = "decrypt it with `openssl pkey -in ENCRYPTED -out FILE`"
        raise UsageError(what, why="the key is encrypted", hint=hint) from error
    except UNREADABLE as error:
        hint = "set tls_key to the file with the certificate's private key"
        raise UsageError(what, why="it contains no valid PEM private key", hint=hint) from error


def _key_type(key: object) -> str:
    if isinstance(key, rsa.RSAPublicKey):
        return f"{key.key_size}-bit RSA"
    if isinstance(key, ec.EllipticCurvePublicKey):
        return key.curve.name
    return type(key).__name__.removesuffix("PublicKey")


def _names(certificate: x509.Certificate) -> list[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    hosts = [name.lower() for name in names.get_values_for_type(x509.DNSName)]
    return hosts + [str(address) for address in names.get_values_for_type(x509.IPAddress)]


def _answer(chain: Sequence[x509.Certificate], key_pem: str) -> dict[str, Any]:
    return {
        "chain_pem": "".join(certificate.public_bytes(PEM).decode() for certificate in chain),
        "key_pem": key_pem,
        "fingerprint": chain[0].fingerprint(hashes.SHA256()).hex(":").upper(),
        "names": _names(chain[0]),
        "not_before_s": chain[0].not_valid_before_utc.timestamp(),
        "not_after_s": chain[0].not_valid_after_utc.timestamp(),
    }


def run(job: dict[str, Any]) -> dict[str, Any]:
    if "certificate" in job:
        return {"result": read_owners_files(Path(job["certificate"]), Path(job["key"]))}
    return {"result": self_signed(job["key_pem"], Path(job["stored"]), job["required"], job["hosts"])}


if __name__ == "__main__":
    run_job(run, NAME)
