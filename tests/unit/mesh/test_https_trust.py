"""Clients accept the certificates that curl does, and Python's strict client accepts those of a node."""

import ssl
from contextlib import suppress
from datetime import UTC, datetime

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from mesh.security.https_trust import client_context, system_context
from mesh.security.self_signed import create_certificate
from tests.e2e.certificates import PEM, Authority
from tests.unit.test_house import PACKAGES, ROOT


def handshake(trust: ssl.SSLContext, certificate, key=None, host="shop.example") -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, server = trust.wrap_bio(down, up, server_hostname=host), context.wrap_bio(up, down, server_side=True)
    for side in (client, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()


def strict_context(ca_pem: str) -> ssl.SSLContext:
    context = ssl.create_default_context(cadata=ca_pem)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    return context


def test_a_homemade_authority_is_accepted(tmp_path, monkeypatch):
    authority = Authority(tmp_path, is_strict=False)
    issued, root = authority.issue("shop", "shop.example"), authority.root.read_text()
    with pytest.raises(ssl.SSLCertVerificationError, match="Missing Authority Key Identifier"):
        handshake(strict_context(root), issued.certificate, issued.key)
    intermediate = issued.certificate.read_text().partition("-----END CERTIFICATE-----")[2]
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.root))
    for trust in (client_context(root), client_context(intermediate), system_context.__wrapped__()):
        handshake(trust, issued.certificate, issued.key)


def test_issuer_host_and_dates_are_still_verified(tmp_path):
    authority = Authority(tmp_path, is_strict=False)
    trust = client_context(authority.root.read_text())
    for context, issued, why in (
        (client_context(), authority.issue("shop", "shop.example"), "unable to get local issuer"),
        (trust, authority.issue("other", "other.example"), "Hostname mismatch"),
        (trust, authority.issue("old", "shop.example", days=(-9, -1)), "has expired"),
    ):
        with pytest.raises(ssl.SSLCertVerificationError, match=why):
            handshake(context, issued.certificate, issued.key)


def test_a_strict_client_accepts_the_self_signed_certificate_of_a_node(tmp_path):
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = create_certificate(key, ["shop.example"], datetime.now(UTC)).public_bytes(PEM)
    secret = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (tmp_path / "pem").write_bytes(certificate + secret)
    handshake(strict_context(certificate.decode()), tmp_path / "pem")


def test_only_one_module_builds_a_default_context():
    files = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    assert [path.name for path in files if "create_default_context" in path.read_text()] == ["https_trust.py"]
