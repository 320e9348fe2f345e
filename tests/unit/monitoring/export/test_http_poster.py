"""The bounds of the senders' HTTP POST, and the secrecy of its errors."""

from __future__ import annotations

import email.utils
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from daemon.monitoring.export.sinks import http
from daemon.monitoring.export.sinks.base import Target
from daemon.monitoring.export.sinks.http import RESPONSE_BYTES_MAX, RETRY_AFTER_MAX_S, Poster, Reply, check_http_target
from mesh.errors import UsageError
from tests.e2e.certificates import Authority
from tests.e2e.http_double import HttpDouble, Response


def post(target: Target, timeout_s: float = 60) -> tuple[Reply, str]:
    with closing(Poster(target, timeout_s=timeout_s)) as poster:
        reply = poster.post(b"x", {})
        return reply, poster.delivery(reply, 1).error


@contextmanager
def endless_server(start: bytes, repeated: bytes, pause_s: float) -> Iterator[str]:
    def serve() -> None:
        with suppress(OSError), listener.accept()[0] as connection:
            connection.sendall(start)
            while True:
                connection.sendall(repeated)
                time.sleep(pause_s)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"


def test_a_response_that_trickles_ends_at_the_time_limit() -> None:
    with endless_server(b"HTTP/1.1 200 OK\r\nX: ", b"x", 0.02) as url:
        reply, error = post(Target(url), timeout_s=0.2)
    assert reply.status == 0
    assert error.endswith("did not respond within 0.2 s")


def test_an_endless_body_is_cut_off() -> None:
    with endless_server(b"HTTP/1.1 500 Oops\r\n\r\n", b"x" * 65536, 0) as url:
        reply, error = post(Target(url))
    assert (len(reply.body), len(error) < 300) == (RESPONSE_BYTES_MAX, True)


def test_a_dead_server_is_named_without_the_password() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        server = f"127.0.0.1:{unused.getsockname()[1]}"
        assert post(Target(f"http://me:hunter2@{server}/path"))[1] == f"cannot reach {server}: Connection refused"


def test_https_needs_a_trusted_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority, context = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    issued = authority.issue("server", "localhost")
    context.load_cert_chain(issued.certificate, issued.key)
    server = HttpDouble()
    server.use_tls(context)
    target = Target(server.url.replace("127.0.0.1", "localhost"))
    monkeypatch.setattr(http, "system_context", http.system_context.__wrapped__)
    with server:
        assert "certificate verify failed" in post(target)[1]
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.root))
        assert post(target) == (Reply(204), "")
        assert "mismatch" in post(Target(server.url))[1]
    assert len(server.requests) == 1


def test_https_to_a_plain_server_suggests_http() -> None:
    with endless_server(b"HTTP/1.1 400 Bad Request\r\n\r\n", b"x", 0.02) as url:
        assert post(Target(url.replace("http:", "https:")))[1].endswith("the URL probably needs http://")


def test_a_redirect_is_not_followed() -> None:
    with HttpDouble() as server:
        server.script.append(Response(307, headers={"Location": f"{server.url}/other"}))
        assert "redirects are not followed" in post(Target(server.url))[1]
        assert len(server.requests) == 1


def test_an_error_repeats_no_secret_and_no_control_character() -> None:
    with HttpDouble() as server:
        server.outage = Response(
            400, b"db mesh\x1b[2J\n: p@ssword bWU6cEBzc3dvcmQ= /0123456789abcdef in-query in-header"
        )
        url = server.url.replace("//", "//me:p%40ssword@") + "/0123456789abcdef?db=mesh&p=in-query"
        error = post(Target(url, headers=(("X-Key", "Key in-header"),)))[1]
    assert error.endswith("400 Bad Request: db mesh [2J : *** *** /*** *** ***")


def test_retry_after_is_read_as_seconds_or_a_date_and_has_a_limit() -> None:
    values = {"12": 12, "soon": 0, "-1": 0, "86400": RETRY_AFTER_MAX_S, email.utils.formatdate(0): 0}
    values[email.utils.formatdate(time.time() + 86400, usegmt=True)] = RETRY_AFTER_MAX_S
    with HttpDouble() as server:
        server.script.extend(Response(429, headers={"Retry-After": text}) for text in values)
        assert [post(Target(server.url))[0].retry_after_s for _ in values] == list(values.values())


@pytest.mark.parametrize(
    "target",
    [
        Target("host:8086/s3cret"),
        Target("ftp://host/s3cret"),
        Target("http:///s3cret"),
        Target("http://me:s3cret/x@host"),
        Target("http://host:99999/s3cret"),
        Target("http://[::1/s3cret"),
        Target("http://a..b/s3cret"),
        Target("http://host/s3cret token"),
        Target("http://host", token="s3cret\r\nX: y"),
        Target("http://host", token="s3creté"),
        Target("http://host", headers=(("s3cret key", "x"),)),
        Target("http://host", headers=(("X", "s3cret\n"),)),
        Target("http://host", headers=(("Content-Length", "s3cret"),)),
    ],
)
def test_an_invalid_target_is_refused_without_being_quoted(target: Target) -> None:
    with pytest.raises(UsageError) as refused:
        check_http_target(target, "http://example.com")
    assert "s3cret" not in str(refused.value)
