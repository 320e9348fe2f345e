"""A file that is sent arrives as a whole or not at all, and its size goes before it where it can be known."""

from __future__ import annotations

import io
import mmap
import os
import socket
import ssl
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from daemon.client import Client
from daemon.sending import PIECE_BYTES, body_of
from mesh.errors import FailedError, FreecloudError, UsageError
from mesh.security.identity import create_identity
from tests.unit.cli.test_client import token_for

WAIT_S = 30.0
SIZE = 4 * PIECE_BYTES


@contextmanager
def served(
    folder: Path, serve: Callable[[socket.socket], Any], *, tls: bool = False
) -> Iterator[tuple[Client, Future[Any]]]:
    identity = create_identity(folder / "node")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(identity.pem_path)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(WAIT_S)

        def accept() -> Any:
            raw, _ = listener.accept()
            raw.settimeout(WAIT_S)
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with context.wrap_socket(raw, server_side=True) if tls else raw as connection:
                return serve(connection)

        url = f"{'https' if tls else 'http'}://127.0.0.1:{listener.getsockname()[1]}"
        yield Client(folder / "none", node=url, token=token_for(identity.certificate)), pool.submit(accept)


def told(content: Any) -> tuple[int | None, bytes]:
    size_bytes, pieces = body_of(content, lambda sent: None)
    return size_bytes, b"".join(pieces)


@pytest.mark.parametrize("size", [0, 1, PIECE_BYTES, PIECE_BYTES + 1, SIZE, SIZE + 1])
def test_the_size_is_of_what_is_left(size: int, tmp_path: Path) -> None:
    content = os.urandom(size + 3)
    (tmp_path / "a").write_bytes(content)
    with (tmp_path / "a").open("rb") as file:
        for each in (file, io.BytesIO(content)):
            each.read(3)
            assert told(each) == (size, content[3:])


def test_a_pipe_has_no_size() -> None:
    reading, writing = os.pipe()
    os.write(writing, b"abc")
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        assert told(pipe) == (None, b"abc")


@pytest.mark.parametrize(("says", "has", "announced"), [(0, 9, 9), (4096, 9, 9), (4096, 0, 0), (0, SIZE, None)])
def test_a_file_that_lies_about_its_size_is_sent_as_it_reads(
    says: int, has: int, announced: int | None, tmp_path: Path
) -> None:
    """As those of /proc and /sys do."""
    (tmp_path / "a").write_bytes(bytes(says))

    held = io.BytesIO(b"x" * has)

    class Liar(io.FileIO):
        read, seek, tell = held.read, held.seek, held.tell

    with Liar(tmp_path / "a") as file:
        assert told(file) == (announced, b"x" * has)


@pytest.mark.parametrize("size", [0, 3 * PIECE_BYTES, SIZE - 1, SIZE + 1, 2 * SIZE])
def test_a_file_that_changes_its_size_never_arrives_as_a_whole(size: int, tmp_path: Path) -> None:
    path = tmp_path / "a"
    path.write_bytes(bytes(SIZE))
    with served(tmp_path, lambda each: b"".join(iter(lambda: each.recv(65536), b""))) as (client, heard):
        with path.open("rb") as file, pytest.raises(FailedError, match="/a changed while"):
            client.send_file("PUT", "/a", file, on_sent=lambda sent: os.truncate(path, size), timeout=WAIT_S)
        head, _, body = heard.result().partition(b"\r\n\r\n")
    assert b"Content-Length: %d" % SIZE in head and b"chunked" not in head
    assert len(body) < SIZE


def rewrite(path: Path) -> None:
    with path.open("r+b") as file:
        file.write(b"x" * path.stat().st_size)


def rewrite_and_restore_mtime(path: Path) -> None:
    before = path.stat()
    rewrite(path)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.parametrize("change", [rewrite, rewrite_and_restore_mtime])
def test_a_file_rewritten_in_place_never_arrives_as_a_whole(change: Callable[[Path], None], tmp_path: Path) -> None:
    path = tmp_path / "a"
    path.write_bytes(bytes(SIZE))
    with served(tmp_path, lambda each: b"".join(iter(lambda: each.recv(65536), b""))) as (client, heard):
        with path.open("rb") as file, pytest.raises(FailedError, match="/a changed while"):
            client.send_file("PUT", "/a", file, on_sent=lambda sent: change(path), timeout=WAIT_S)
        assert len(heard.result().partition(b"\r\n\r\n")[2]) < SIZE


@pytest.mark.parametrize("change", [rewrite, rewrite_and_restore_mtime])
@pytest.mark.parametrize("size", [10, PIECE_BYTES, PIECE_BYTES + 1])
def test_a_small_file_rewritten_after_it_was_read_fails(
    size: int, change: Callable[[Path], None], tmp_path: Path
) -> None:
    path = tmp_path / "a"
    path.write_bytes(bytes(size))
    os.utime(path, (1, 1))
    with path.open("rb") as file:
        _, pieces = body_of(file, lambda sent: None)
        first_ctime = path.stat().st_ctime_ns
        while path.stat().st_ctime_ns == first_ctime:  # the file system's clock may be coarse
            change(path)
        with pytest.raises(FailedError, match="changed while"):
            list(pieces)


def test_a_write_through_a_memory_map_is_noticed(tmp_path: Path) -> None:
    """A write to a page that is already dirty changes none of the file's times."""
    path = tmp_path / "a"
    path.write_bytes(bytes(SIZE))
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:] = b"a" * SIZE
        _, pieces = body_of(file, lambda sent: None)
        mapped[:] = b"b" * SIZE
        with pytest.raises(FailedError, match="changed while"):
            list(pieces)


@pytest.mark.parametrize("change", [lambda path: path.chmod(0o600), lambda path: path.unlink(missing_ok=True)])
def test_a_change_that_leaves_the_content_alone_is_no_error(change: Callable[[Path], None], tmp_path: Path) -> None:
    path, content = tmp_path / "a", os.urandom(SIZE)
    path.write_bytes(content)
    with path.open("rb") as file:
        assert b"".join(body_of(file, lambda sent: change(path))[1]) == content


def test_a_file_that_is_cut_at_its_first_read_is_not_taken_for_a_short_one(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(bytes(SIZE))

    class Cut(io.FileIO):
        def read(self, size: int | None = -1) -> bytes:
            piece = super().read(size)
            self.truncate(0)
            return piece

    with Cut(tmp_path / "a", "r+") as file, pytest.raises(FailedError, match="changed while"):
        told(file)


def test_a_file_that_cannot_be_read_is_not_blamed_on_the_daemon(tmp_path: Path) -> None:
    class Rotten(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            if self.tell() > 2 * PIECE_BYTES:
                raise OSError(5, "Input/output error")
            return super().read(size)

    with (
        served(tmp_path, lambda each: list(iter(lambda: each.recv(65536), b""))) as (client, _),
        pytest.raises(UsageError, match="cannot read the file: Input/output error"),
    ):
        client.send_file("PUT", "/a", Rotten(bytes(SIZE)))


@pytest.mark.parametrize("tls", [False, True])
def test_an_early_refusal_is_told_as_such(tls: bool, tmp_path: Path) -> None:
    def refuse(connection: socket.socket) -> None:
        connection.recv(65536)
        connection.sendall(b'HTTP/1.1 429 No\r\nContent-Length: 20\r\n\r\n{"title": "no room"}')

    with served(tmp_path, refuse, tls=tls) as (client, _), pytest.raises(FreecloudError, match="no room"):
        client.send_file("PUT", "/a", io.BytesIO(bytes(64 << 20)))
