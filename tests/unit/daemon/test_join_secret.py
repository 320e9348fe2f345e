"""Reading the join secret, proving it, and deciding who creates the mesh."""

from __future__ import annotations

import codecs
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
import trio

from daemon.cluster.bootstrap import Answer, reason_to_wait
from daemon.config.config import load_config
from daemon.config.join_secret import FILE_VARIABLE, VARIABLE, read_join_key
from mesh.errors import FreecloudError, NoQuorumError, UnreachableError, UsageError
from mesh.names import MeshId
from mesh.peers.join import SecretHandler, SecretRequest, serve_join
from mesh.peers.join_secret import InviteOffer, NoMesh, handle_secret_request, request_invite
from mesh.security.identity import Identity, create_identity
from mesh.security.invite import InviteToken
from mesh.security.tls import TlsContexts, TlsStream
from mesh.security.trust import TrustStore
from mesh.transports.tcp import TcpStream

SECRET = "5f1d0c9a7be3428f96a0d4c1e87b23fa"
KEY = b"k" * 32
PEERS = ("a:6700", "b:6700", "c:6700")
EMPTY = NoMesh("a:6700")


@pytest.mark.parametrize(
    "content", [SECRET.encode(), codecs.BOM_UTF8 + SECRET.encode() + b"\r\n", f"{SECRET}\n".encode("utf-16")]
)
def test_a_file_gives_the_same_key_as_the_variable(tmp_path: Path, content: bytes) -> None:
    (path := tmp_path / "secret").write_bytes(content)
    path.chmod(0o600)
    assert read_join_key({FILE_VARIABLE: str(path)}) == read_join_key({VARIABLE: SECRET}) != read_join_key({})


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (SECRET[:31], "minimum is 32"),
        ("CHANGE-ME-to-a-long-random-string-123", "placeholder"),
        ("$(openssl rand -hex 32) # not expanded", "placeholder"),
        ("x" * 64, "repetitive"),
        ("qwertzuiop" * 4, "repetitive"),
    ],
)
def test_a_guessable_secret_is_refused_without_being_shown(text: str, cause: str) -> None:
    with pytest.raises(UsageError, match=cause) as raised:
        read_join_key({VARIABLE: text})
    assert text not in str(raised.value)


def test_a_file_that_is_public_empty_or_missing_is_refused() -> None:
    with tempfile.NamedTemporaryFile(dir="/tmp") as file:
        with pytest.raises(UsageError, match="has 0 characters"):
            read_join_key({FILE_VARIABLE: file.name})
        Path(file.name).write_text(SECRET)
        Path(file.name).chmod(0o644)
        with pytest.raises(UsageError, match="every user can read it"):
            read_join_key({FILE_VARIABLE: file.name})
    with pytest.raises(UsageError, match="No such file"):
        read_join_key({FILE_VARIABLE: file.name})


def test_peers_get_the_default_port(tmp_path: Path) -> None:
    config = load_config({"home": tmp_path}, {"FREECLOUD_PEERS": "A, b:7,\n[::1], a:6700,"})
    assert config.peers == ("a:6700", "b:7", "[::1]:6700")
    with pytest.raises(UsageError, match="--peers must be HOST:PORT"):
        load_config({"home": tmp_path, "peers": "a b"}, {})


def test_only_the_first_peer_creates_the_mesh() -> None:
    answers = dict.fromkeys(PEERS, EMPTY)
    assert [own for own in (*PEERS, "d:6700") if not reason_to_wait(PEERS, own, answers)] == ["a:6700"]


@pytest.mark.parametrize("answer", [None, UnreachableError("down"), NoQuorumError("no quorum"), NoMesh("c:6700")])
def test_no_mesh_is_created_while_a_peer_may_have_or_create_one(answer: Answer | None) -> None:
    answers: dict[str, Answer] = {"b:6700": EMPTY} | ({} if answer is None else {"c:6700": answer})
    assert "c:6700" in reason_to_wait(PEERS, "a:6700", answers)


async def ask(server: Identity, handler: SecretHandler | None) -> InviteToken | NoMesh | FreecloudError:
    """Ask a server on loopback with `KEY`."""

    async def serve(listener: trio.SocketListener) -> None:
        async with await listener.accept() as stream:
            tls = TlsStream(TcpStream(stream.socket), TlsContexts(server, TrustStore()).server(), server_side=True)
            await tls.handshake()
            await serve_join(tls, None, server, lambda: None, handler)

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(serve, listener)
        try:
            return await request_invite(KEY, f"127.0.0.1:{listener.socket.getsockname()[1]}")
        except FreecloudError as error:
            return error


async def invite() -> InviteOffer:
    return InviteOffer(MeshId("mesh"), "id", b"s" * 16)


@pytest.fixture
def server(tmp_path: Path) -> Identity:
    return create_identity(tmp_path / "identity", b"")


async def test_the_right_secret_gives_a_token_that_pins_the_server(server: Identity) -> None:
    token = await ask(server, partial(handle_secret_request, KEY, server.certificate, invite))
    assert isinstance(token, InviteToken)
    assert (token.secret, token.pins[0].public_key) == (b"s" * 16, server.public_key)


async def test_another_secret_or_none_is_refused(server: Identity) -> None:
    assert "secrets differ" in str(
        await ask(server, partial(handle_secret_request, b"x" * 32, server.certificate, invite))
    )
    assert "without a join secret" in str(await ask(server, None))


async def test_a_proof_is_valid_only_for_the_certificate_that_the_joiner_saw(server: Identity, tmp_path: Path) -> None:
    member = create_identity(tmp_path / "member", b"")
    assert "secrets differ" in str(await ask(server, partial(handle_secret_request, KEY, member.certificate, invite)))


async def test_an_answer_from_an_earlier_session_is_refused(server: Identity) -> None:
    answers: list[bytes] = []

    async def repeat(request: SecretRequest, nonce: bytes, proved: Callable[[], None]) -> bytes:
        answers.append(await handle_secret_request(KEY, server.certificate, invite, request, nonce, proved))
        return answers[0]

    assert isinstance(await ask(server, repeat), InviteToken)
    assert "did not prove" in str(await ask(server, repeat))
