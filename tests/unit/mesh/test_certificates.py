"""No certificate but a member's own opens a link: not one that a member signed, nor one that looks like a member's."""

from __future__ import annotations

import datetime
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key
from cryptography.x509.oid import NameOID

from mesh.security.tls import ALPN_MESH
from tests.unit.mesh.nodes import Node, make_nodes, running

Key = Ed25519PrivateKey
Certificate = x509.Certificate


def name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def issue(subject: x509.Name, key: Key, issuer: x509.Name, by: Key, *, is_authority: bool = False) -> Certificate:
    """A certificate for this key, signed by that one, good for a day."""
    now = datetime.datetime.now(datetime.UTC)
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(now - datetime.timedelta(days=1)).not_valid_after(
        now + datetime.timedelta(days=1)
    )
    constraints = x509.BasicConstraints(is_authority, None)
    return builder.add_extension(constraints, critical=True).sign(by, None)


class Member:
    """What somebody has who took over a member, or saw its certificate."""

    def __init__(self, node: Node) -> None:
        pem = node.identity.pem_path.read_bytes()
        key = load_pem_private_key(pem, None)
        assert isinstance(key, Ed25519PrivateKey)
        self.key = key
        self.certificate = x509.load_pem_x509_certificate(pem)
        self.name = self.certificate.subject


def signed_by_a_member(member: Member, own: Key) -> tuple[Key, list[Certificate]]:
    return own, [issue(name("guest"), own, member.name, member.key), member.certificate]


def signed_by_an_authority_that_a_member_signed(member: Member, own: Key) -> tuple[Key, list[Certificate]]:
    between = Key.generate()
    authority = issue(name("authority"), between, member.name, member.key, is_authority=True)
    return own, [issue(name("guest"), own, name("authority"), between), authority, member.certificate]


def signed_by_a_member_that_calls_itself_an_authority(member: Member, own: Key) -> tuple[Key, list[Certificate]]:
    authority = issue(member.name, member.key, member.name, member.key, is_authority=True)
    return own, [issue(name("guest"), own, member.name, member.key), authority]


def under_a_members_name(member: Member, own: Key) -> tuple[Key, list[Certificate]]:
    return own, [issue(member.name, own, member.name, own)]


def with_a_members_own_behind_it(member: Member, own: Key) -> tuple[Key, list[Certificate]]:
    return own, [issue(member.name, own, member.name, own), member.certificate]


def another_of_a_members_key(member: Member, own: Key) -> tuple[Key, list[Certificate]]:
    return member.key, [issue(member.name, member.key, member.name, member.key)]


SHOWN: tuple[Callable[[Member, Key], tuple[Key, list[Certificate]]], ...] = (
    signed_by_a_member,
    signed_by_an_authority_that_a_member_signed,
    signed_by_a_member_that_calls_itself_an_authority,
    under_a_members_name,
    with_a_members_own_behind_it,
    another_of_a_members_key,
)


async def heard(node: Node, pem: Path) -> bytes:
    """What a node says to whoever shows this, and says nothing wrong."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols([ALPN_MESH])
    context.load_cert_chain(pem)
    host, port = node.address.split(":")
    stream = trio.SSLStream(await trio.open_tcp_stream(host, int(port)), context)
    try:
        await stream.do_handshake()
        return bytes(await stream.receive_some(100))
    except trio.BrokenResourceError:
        return b""
    finally:
        await trio.aclose_forcefully(stream)


@pytest.mark.parametrize("shown", SHOWN, ids=lambda shown: shown.__name__)
async def test_a_certificate_that_the_ledger_does_not_name_opens_no_link(
    shown: Callable[[Member, Key], tuple[Key, list[Certificate]]], tmp_path: Path
) -> None:
    node, other = make_nodes(tmp_path, 2)
    async with running([node, other]):
        assert await heard(node, other.identity.pem_path), "a member is greeted"
        key, chain = shown(Member(other), Key.generate())
        pem = tmp_path / "shown.pem"
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        pem.write_bytes(private + b"".join(each.public_bytes(Encoding.PEM) for each in chain))
        assert await heard(node, pem) == b""
        assert node.peers.linked() == frozenset()
