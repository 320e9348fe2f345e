"""TCP, and TLS over it, behind the stream seam."""

from __future__ import annotations

import os
import resource
import socket
import struct
from pathlib import Path

import pytest
import trio

from mesh.errors import ProtocolError, RefusedError, UnreachableError, UsageError
from mesh.security import identity
from mesh.security.identity import create_identity
from mesh.security.tls import UNKNOWN_PEER, TlsContexts, TlsStream, join_context
from mesh.security.trust import TrustStore
from mesh.transports.stream import Stream
from mesh.transports.tcp import TCP_INFO, TCP_RTO_MAX_MS, TcpStream, dial_tcp, split_address
from tests.tiers import missing_in_kernel
from tests.unit.mesh.nodes import Node
from tests.unit.mesh.stream_suite import check_stream


async def tcp_pair() -> tuple[Stream, Stream]:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    dialled = await dial_tcp(f"127.0.0.1:{port}")
    accepted = TcpStream((await listener.accept()).socket)
    await listener.aclose()
    return dialled, accepted


async def test_tcp_is_a_stream() -> None:
    await check_stream(tcp_pair)


async def test_what_was_sent_into_a_cut_is_tried_again_every_second() -> None:
    with trio.socket.socket() as sock:
        try:
            sock.getsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS)
        except OSError:
            missing_in_kernel("TCP_RTO_MAX_MS needs Linux 6.15")
        TcpStream(sock)
        assert sock.getsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS) == 1000


async def test_what_the_kernel_sends_again_for_a_delayed_acknowledgement_is_no_loss() -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    with listener.socket, trio.socket.socket() as sock:
        await sock.connect(listener.socket.getsockname())
        stream = TcpStream(sock)
        async with await listener.accept() as silent:
            with trio.move_on_after(5) as in_vain:
                while not struct.unpack("=100xI", sock.getsockopt(socket.IPPROTO_TCP, TCP_INFO, 104))[0]:
                    silent.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
                    await stream.send_all(b"?")
                    await stream.send_all(b"?")
                    await trio.sleep(0.015)  # the kernel probes before that, and acknowledges after
                    await silent.send_all(await silent.receive_some())
            if in_vain.cancelled_caught:
                missing_in_kernel("this kernel sends no probes of its own")
            await silent.send_all(b"!")
            with trio.fail_after(10):
                while stream.losses().lost:
                    await trio.lowlevel.checkpoint()


async def test_tls_is_a_stream(tmp_path: Path) -> None:
    one, other = (Node(create_identity(tmp_path / name)) for name in "ab")
    trust = TrustStore([one.member(), other.member()])

    async def pair() -> tuple[Stream, Stream]:
        dialled, accepted = await tcp_pair()
        client = TlsStream(
            dialled, TlsContexts(one.identity, trust).dial(other.identity.certificate), server_side=False
        )
        server = TlsStream(accepted, TlsContexts(other.identity, trust).server(), server_side=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.handshake)
            nursery.start_soon(server.handshake)
        assert client.peer_certificate() == other.identity.certificate
        assert server.peer_certificate() == one.identity.certificate
        assert client.protocol() == server.protocol() == "freecloud-mesh/1"
        return client, server

    await check_stream(pair)


async def test_a_server_context_follows_the_members(tmp_path: Path) -> None:
    one, other = (Node(create_identity(tmp_path / name)) for name in "ab")
    trust = TrustStore([other.member()])
    contexts = TlsContexts(other.identity, trust)

    async def outcome() -> str | None:
        dialled, accepted = await tcp_pair()
        client = TlsStream(
            dialled, TlsContexts(one.identity, trust).dial(other.identity.certificate), server_side=False
        )
        server = TlsStream(accepted, contexts.server(), server_side=True)
        code: str | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.handshake)
            try:
                await server.handshake()
            except RefusedError as error:
                code = error.stable_code
        for stream in (dialled, accepted):
            await stream.aclose()
        return code

    assert await outcome() == UNKNOWN_PEER
    before = contexts.server()
    trust.update([other.member(), one.member()])
    assert await outcome() is None
    assert contexts.server() is before  # who joins costs one certificate to be read, not those of all members
    trust.update([other.member()])
    assert await outcome() == UNKNOWN_PEER


def test_a_node_without_a_descriptor_to_spare_loses_a_link_and_not_its_life(tmp_path: Path) -> None:
    """OpenSSL reads the key from its file for each dial."""
    one = Node(create_identity(tmp_path))
    contexts = TlsContexts(one.identity, TrustStore([one.member()]))
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    next_free = os.dup(0)
    os.close(next_free)
    resource.setrlimit(resource.RLIMIT_NOFILE, (next_free, limits[1]))
    try:
        for ask in (contexts.server, lambda: contexts.dial(one.identity.certificate)):
            with pytest.raises(UnreachableError, match="no file descriptor"):
                ask()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert contexts.server()


async def test_the_dates_of_a_certificate_mean_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A machine whose clock is wrong keeps its links: here both certificates seem to have expired long ago."""
    monkeypatch.setattr(identity, "_NOT_AFTER", b"\x17\x0d010101000000Z")
    one, other = (Node(create_identity(tmp_path / name)) for name in "ab")
    assert b"010101000000Z" in one.identity.certificate
    trust = TrustStore([one.member(), other.member()])
    dialled, accepted = await tcp_pair()
    context = TlsContexts(one.identity, trust).dial(other.identity.certificate)
    client = TlsStream(dialled, context, server_side=False)
    server = TlsStream(accepted, TlsContexts(other.identity, trust).server(), server_side=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.handshake)
        nursery.start_soon(server.handshake)
    assert server.peer_certificate() == one.identity.certificate
    for stream in (dialled, accepted):
        await stream.aclose()


async def test_a_session_is_never_resumed(tmp_path: Path) -> None:
    """A resumed session would carry yesterday's answer of the trust store; the server gives out no ticket."""
    one = Node(create_identity(tmp_path))
    context = TlsContexts(one.identity, TrustStore([one.member()])).server()
    dialled, accepted = await tcp_pair()
    client = TlsStream(dialled, join_context(), server_side=False)
    server = TlsStream(accepted, context, server_side=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.handshake)
        nursery.start_soon(server.handshake)
    await server.send_all(b"x")
    assert await client.receive_some(1) == b"x"
    session = client._tls.session
    assert session is None or not session.has_ticket
    for stream in (dialled, accepted):
        await stream.aclose()


async def test_what_is_not_tls_is_refused(tmp_path: Path) -> None:
    one = Node(create_identity(tmp_path))
    context = TlsContexts(one.identity, TrustStore([one.member()])).server()
    for rubbish in (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n" * 10, b"\0" * 600):
        dialled, accepted = await tcp_pair()
        await dialled.send_all(rubbish)
        with pytest.raises(ProtocolError):
            await TlsStream(accepted, context, server_side=True).handshake()
        await accepted.aclose()
        await dialled.aclose()
    dialled, accepted = await tcp_pair()
    await dialled.aclose()
    with pytest.raises(UnreachableError):
        await TlsStream(accepted, context, server_side=True).handshake()
    await accepted.aclose()


async def test_nobody_there_is_unreachable_with_the_systems_reason() -> None:
    with pytest.raises(UnreachableError) as told:
        await dial_tcp("127.0.0.1:1")
    assert str(told.value) == "cannot connect to 127.0.0.1:1: Connection refused"


@pytest.mark.parametrize(
    ("address", "parts"),
    [
        ("10.0.0.1:6700", ("10.0.0.1", 6700)),
        ("[fe80::1]:80", ("fe80::1", 80)),
        ("home.example:1", ("home.example", 1)),
        ("fe80::1:80", None),
        ("host", None),
        (":80", None),
        ("host:", None),
        ("host:0", None),
        ("host:65536", None),
        ("host:²", None),
    ],
)
def test_an_address_is_a_host_and_a_port(address: str, parts: tuple[str, int] | None) -> None:
    if parts is None:
        with pytest.raises(UsageError):
            split_address(address)
    else:
        assert split_address(address) == parts
