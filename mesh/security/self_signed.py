"""Creates self-signed P-256 server certificates. Only child processes import this, because it takes 3 MiB.

Run as a program, it prints a new key and its certificate for loopback, in PEM format.
"""

from __future__ import annotations

import ipaddress
import sys
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

COMMON_NAME_CHARACTERS_MAX = 64

LIFETIME = timedelta(days=820)
"""Apple's systems refuse a server certificate that is valid for more than 825 days."""

CLOCK_SKEW = timedelta(days=1)


def create_certificate(key: ec.EllipticCurvePrivateKey, hosts: Sequence[str], now: datetime) -> x509.Certificate:
    subject = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, "freecloud"),
            x509.NameAttribute(NameOID.COMMON_NAME, hosts[0][:COMMON_NAME_CHARACTERS_MAX]),
        ]
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())  # Firefox refuses a repeated issuer and serial number
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(now - CLOCK_SKEW + LIFETIME)
        .add_extension(x509.SubjectAlternativeName(dict.fromkeys(map(general_name, hosts))), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )


def general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host.partition("%")[0]))
    except ValueError:
        return x509.DNSName(host)


def main() -> None:
    key, pem = ec.generate_private_key(ec.SECP256R1()), serialization.Encoding.PEM
    certificate = create_certificate(key, ["localhost", "127.0.0.1", "::1"], datetime.now(UTC))
    secret = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    sys.stdout.buffer.write(certificate.public_bytes(pem) + secret)


if __name__ == "__main__":
    main()
