"""A certificate authority for one etcd cluster, so that its members use mutual TLS as freecloud's nodes do."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

NAME = "authority"
LIFE = timedelta(days=1)


class Authority:
    """Signs with P-256, the curve that Go is quickest with."""

    def __init__(self) -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._certificate = self._sign(NAME, self._key, x509.BasicConstraints(ca=True, path_length=0))

    def peer_options(self, folder: Path, name: str, *, address: str) -> dict[str, str]:
        """Write one member's files into this folder; the options with which it speaks and demands mutual TLS."""
        key = ec.generate_private_key(ec.SECP256R1())
        files = {
            "peer-trusted-ca-file": self._certificate,
            "peer-cert-file": self._sign(name, key, x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))])),
            "peer-key-file": key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
        }
        folder.mkdir(parents=True, exist_ok=True)
        options = {"peer-client-cert-auth": "true"}
        for option, content in files.items():
            path = folder / f"{name}.{option}"
            path.write_bytes(content)
            options[option] = str(path)
        return options

    def _sign(self, name: str, key: ec.EllipticCurvePrivateKey, extension: x509.ExtensionType) -> bytes:
        now = datetime.now(UTC)
        return (
            x509.CertificateBuilder()
            .issuer_name(x509.Name.from_rfc4514_string(f"CN={NAME}"))
            .subject_name(x509.Name.from_rfc4514_string(f"CN={name}"))
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - LIFE)
            .not_valid_after(now + LIFE)
            .add_extension(extension, critical=True)
            .sign(self._key, SHA256())
            .public_bytes(Encoding.PEM)
        )
