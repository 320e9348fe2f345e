"""Checking the owner's certificate, and creating, keeping and renewing the self-signed one."""

import stat
import sys
import time
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from daemon.config import certificate_child, certificate_tool
from daemon.config.certificate_child import Certificate
from daemon.config.certificate_tool import read_owners_files, self_signed
from daemon.config.config import load_config
from daemon.config.tls import SELF_SIGNED, ApiTls, certificate_warnings, derive_key_pem, expects_pinned_certificate
from mesh.errors import UsageError
from mesh.http.client_hello import ClientHello
from mesh.security.identity import create_identity
from mesh.security.self_signed import create_certificate
from tests.e2e.certificates import PEM, Authority
from tests.unit.daemon.test_loaded_modules import AT_START, loaded_by

NAME = "cloud.example.com"
BROWSER = ClientHello(has_alpn=True)


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


@pytest.fixture
def identity(tmp_path):
    return create_identity(tmp_path / "identity")


@asynccontextmanager
async def running(home, identity, http="192.0.2.1:6780", mesh="127.0.0.1:6700", **flags):
    """Run the certificates of an API. Nothing listens on the address."""
    tls = ApiTls(load_config({"home": home, **flags}, {}), identity, {"http": http, "mesh": mesh})
    async with trio.open_nursery() as nursery:
        await nursery.start(tls.run)
        yield tls
        nursery.cancel_scope.cancel()


async def described_when(tls, reached):
    """Wait for a reload, which on a busy machine can take longer than one request waits."""
    while not reached(described := await tls.describe()):  # noqa: ASYNC110 (each call requests the reload)
        await trio.sleep(0.05)
    return described


@pytest.mark.parametrize("has_public_name", [False, True])
def test_clients_keep_the_pinned_certificate_until_the_owner_sets_a_name(has_public_name):
    def is_pinned(hello):
        return expects_pinned_certificate(hello, has_public_name=has_public_name)

    assert is_pinned(ClientHello(accepts_ed25519=True))
    assert not is_pinned(BROWSER)
    assert is_pinned(ClientHello(True, False, True)) == is_pinned(ClientHello(False, True, True)) != has_public_name


def test_the_daemon_does_not_load_the_x509_library():
    assert "cryptography.x509" not in loaded_by(AT_START)


def test_an_rsa_key_and_its_chain_may_share_a_file_saved_on_windows(authority):
    issued = authority.issue("a", NAME, key=rsa.generate_private_key(65537, 2048))
    both = authority.folder / "both.pem"
    both.write_text(issued.key.read_text() + issued.certificate.read_text(), "utf-16", newline="\r\n")
    found = read_owners_files(both, both)
    assert (found["fingerprint"], found["chain_pem"]) == (issued.fingerprint, issued.certificate.read_text())


def test_unusable_files_are_refused_with_the_file_and_the_cause(authority):
    good, other = authority.issue("good", NAME), authority.issue("other", NAME)
    encrypted = authority.issue("encrypted", NAME, password=b"secret")
    edwards = authority.issue("edwards", NAME, key=ed25519.Ed25519PrivateKey.generate())
    weak = authority.issue("weak", NAME, key=rsa.generate_private_key(65537, 1024))  # noqa: S505 (it must be refused)
    der, large = authority.folder / "a.der", authority.folder / "large"
    der.write_bytes(
        x509.load_pem_x509_certificate(good.certificate.read_bytes()).public_bytes(serialization.Encoding.DER)
    )
    large.write_bytes(bytes(certificate_tool.FILE_BYTES_MAX + 1))
    for certificate, key, message in [
        (authority.folder / "typo", good.key, "typo as tls_cert: no such file"),
        (good.certificate, authority.folder / "typo", "typo as tls_key: no such file"),
        (authority.folder, good.key, "not a regular file"),
        (large, good.key, "larger than 256 KiB"),
        (der, good.key, "not a PEM file"),
        (good.key, good.certificate, "good.key as tls_cert: it contains no valid PEM certificate"),
        (good.certificate, good.certificate, "no valid PEM private key .set tls_key"),
        (good.certificate, other.key, "other.key as tls_key: the key does not match"),
        (encrypted.certificate, encrypted.key, "the key is encrypted"),
        (edwards.certificate, edwards.key, "browsers do not accept its Ed25519 key"),
        (weak.certificate, weak.key, "1024-bit RSA"),
    ]:
        with pytest.raises(UsageError, match=message):
            read_owners_files(certificate, key)


@pytest.mark.parametrize(
    ("hosts", "days", "warning"),
    [
        ([NAME], (-1, 89), None),
        (["*.example.com"], (-3, 3), None),
        ([NAME], (-80, 10), "expires on"),
        ([NAME], (-90, -1), "expired on"),
        ([NAME], (2, 90), "is not valid until"),
        (["*.com", "example.com"], (-1, 89), f"is not valid for {NAME}"),
        ([], (-1, 89), "has no subject alternative name"),
    ],
)
def test_a_certificate_that_browsers_reject_causes_a_warning(authority, hosts, days, warning):
    issued = authority.issue("a", *hosts, days=days)
    found = certificate_warnings(Certificate(**read_owners_files(issued.certificate, issued.key)), NAME, time.time())
    assert [text[: len(warning or "")] for text in found] == ([warning] if warning else [])


def test_the_self_signed_certificate_meets_the_rules_of_browsers(tmp_path, identity):
    made = self_signed(derive_key_pem(identity), tmp_path / "none", [NAME, "192.0.2.1"], ["pi", "::1"])
    certificate = x509.load_pem_x509_certificate(made["chain_pem"].encode())
    extension = certificate.extensions.get_extension_for_class
    assert isinstance(certificate.public_key().curve, ec.SECP256R1)
    assert made["names"] == [NAME, "pi", "192.0.2.1", "::1"]
    assert list(extension(x509.ExtendedKeyUsage).value) == [ExtendedKeyUsageOID.SERVER_AUTH]
    assert not extension(x509.BasicConstraints).value.ca
    assert certificate.not_valid_after_utc - certificate.not_valid_before_utc < timedelta(days=825)
    assert derive_key_pem(identity) != derive_key_pem(create_identity(tmp_path / "other"))


def test_the_self_signed_certificate_is_replaced_only_for_a_reason(tmp_path, identity):
    key_pem, stored = derive_key_pem(identity), tmp_path / SELF_SIGNED
    key = serialization.load_pem_private_key(key_pem.encode(), None)

    def is_kept(pem: bytes, required=(NAME,)) -> bool:
        stored.write_bytes(pem)
        return self_signed(key_pem, stored, required, ["198.51.100.7"])["chain_pem"].encode() == pem

    def created(days_ago: int, by=key) -> bytes:
        return create_certificate(by, [NAME], datetime.now(UTC) - timedelta(days_ago)).public_bytes(PEM)

    fresh = created(0)
    assert is_kept(fresh)
    assert is_kept(created(780))
    assert not is_kept(created(795))
    assert not is_kept(created(-5))
    assert not is_kept(fresh, required=["new.example.com"])
    assert not is_kept(created(0, by=ec.generate_private_key(ec.SECP256R1())))
    for at in range(30, len(fresh) - 35, 7):
        assert not is_kept(fresh[:at] + (b"A" if fresh[at] != ord("A") else b"B") + fresh[at + 1 :])


async def test_a_running_node_replaces_a_damaged_or_expiring_certificate(tmp_path, identity):
    stored = tmp_path / SELF_SIGNED
    async with running(tmp_path, identity) as tls:
        first, context = await tls.describe(), await tls.choose(BROWSER)
        assert await tls.choose(BROWSER) is context, "nothing is reloaded without a change"
        assert stat.S_IMODE(stored.stat().st_mode) == 0o600
        assert "PRIVATE" not in stored.read_text()
        stored.write_text("damaged")
        second = await described_when(tls, lambda now: now["fingerprint"] != first["fingerprint"])
        assert second["warnings"] == []
        assert tls._due_s == tls.certificate.not_after_s - certificate_child.RENEW_BEFORE_S
        context, tls._due_s = await tls.choose(BROWSER), time.time()
        await described_when(tls, lambda _: tls._due_s > time.time())
        assert await tls.choose(BROWSER) is not context


async def test_the_certificate_follows_the_hosts_that_clients_use(tmp_path, identity, monkeypatch):
    async def started(machine: str, addresses: list[str], **flags):
        monkeypatch.setattr("socket.gethostname", lambda: machine)
        monkeypatch.setattr("daemon.config.tls.machine_addresses", lambda ipv6: addresses)
        async with running(tmp_path, identity, "0.0.0.0:6780", **flags) as tls:
            return tls.certificate

    first = await started("pi", ["192.0.2.1"], names=NAME)
    assert await started("box", ["192.0.2.2"], names=NAME) == first, "clients use the name"
    assert await started("pi", ["192.0.2.1", "198.51.100.1"]) == first, "a VPN or a bridge comes and goes"
    assert (await started("pi", ["192.0.2.1"], mesh="192.0.2.9:6700")).covers("192.0.2.9")
    assert (await started("pi", ["192.0.2.2"])).covers("192.0.2.2")
    assert (await started("box", ["192.0.2.2"])).covers("box")


async def test_a_failing_child_process_is_a_warning_and_the_cli_still_connects(tmp_path, identity, monkeypatch):
    script = "from daemon.base.child_job import run_job; run_job(lambda job: bytes(1 << 60), 'it')"
    monkeypatch.setattr(certificate_child, "PROGRAM", (sys.executable, "-P", "-c", script))
    async with running(tmp_path, identity) as tls:
        (warning,) = tls.warnings()
        assert "browsers cannot connect" in warning
        assert "MemoryError" in warning
        assert await tls.choose(ClientHello(accepts_ed25519=True)) is not None


async def test_a_loopback_api_has_no_certificate(tmp_path, identity):
    async with running(tmp_path, identity, "127.0.0.1:6780", tls_cert="cert.pem") as tls:
        described = await tls.describe()
    assert (described["source"], described["fingerprint"]) == ("none", None)
    assert "tls_cert has no effect" in described["warnings"][0]
    assert not (tmp_path / SELF_SIGNED).exists()
