"""Certificates such as an owner would give to a node, issued by a private authority."""

import ipaddress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

PEM = serialization.Encoding.PEM


@dataclass(frozen=True)
class Issued:
    certificate: Path
    key: Path
    fingerprint: str

    @property
    def flags(self) -> tuple[str, ...]:
        return ("--tls-cert", str(self.certificate), "--tls-key", str(self.key))


class Authority:
    """A root and an intermediate, so that a client verifies only if the server sends the whole chain.

    Without `is_strict`, the certificates lack extensions that RFC 5280 requires, as many homemade ones do.
    """

    def __init__(self, folder: Path, *, is_strict: bool = True) -> None:
        self.folder = folder
        self._is_strict = is_strict
        self.root = folder / "root.pem"
        root_key, self._key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
        is_authority = x509.BasicConstraints(ca=True, path_length=None)
        root = _builder("root", "root", root_key, (-1, 365)).add_extension(is_authority, critical=True)
        self.root.write_bytes(self._sign(root, root_key, root_key).public_bytes(PEM))
        middle = _builder("intermediate", "root", self._key, (-1, 365)).add_extension(is_authority, critical=True)
        self._intermediate = self._sign(middle, self._key, root_key)

    def issue(self, stem: str, *hosts: str, key=None, days=(-1, 89), password: bytes = b"") -> Issued:
        key = key or ec.generate_private_key(ec.SECP256R1())
        names = [x509.IPAddress(ipaddress.ip_address(h)) if h[0].isdigit() else x509.DNSName(h) for h in hosts]
        builder = _builder(stem, "intermediate", key, days)
        builder = builder.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        if names:
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        leaf = self._sign(builder, key, self._key, is_authority=False)
        fingerprint = leaf.fingerprint(hashes.SHA256()).hex(":").upper()
        issued = Issued(self.folder / f"{stem}.crt", self.folder / f"{stem}.key", fingerprint)
        issued.certificate.write_bytes(leaf.public_bytes(PEM) + self._intermediate.public_bytes(PEM))
        encryption = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
        issued.key.write_bytes(key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, encryption))
        return issued

    def _sign(self, builder, key, issuer_key, *, is_authority: bool = True) -> x509.Certificate:
        if self._is_strict:
            builder = with_strict_extensions(builder, key, issuer_key, is_authority=is_authority)
        return builder.sign(issuer_key, hashes.SHA256())


def with_strict_extensions(builder, key, issuer_key, *, is_authority: bool) -> x509.CertificateBuilder:
    """Add the extensions that the default client context requires."""
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key())
    builder = builder.add_extension(issuer, critical=False)
    if not is_authority:
        return builder
    others = ("content_commitment", "key_encipherment", "data_encipherment", "key_agreement")
    unused = dict.fromkeys((*others, "encipher_only", "decipher_only"), False)
    usage = x509.KeyUsage(digital_signature=True, key_cert_sign=True, crl_sign=True, **unused)
    return builder.add_extension(usage, critical=True)


def _builder(subject: str, issuer: str, key, days: tuple[int, int]) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject)]))
        .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, issuer)]))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now + timedelta(days=days[0]))
        .not_valid_after(now + timedelta(days=days[1]))
    )
