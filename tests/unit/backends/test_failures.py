"""The backends against services that are paused, throttled, full, slow or wrong."""

from __future__ import annotations

import json
import socket
import ssl
import threading
import traceback
from contextlib import suppress

import pytest

from mesh.errors import UsageError
from storage.backends import transport
from storage.backends.base import (
    OBJECT_BYTES_MAX,
    BackendError,
    CredentialRefused,
    RemoteFull,
    RemotePaused,
    RemoteUnreachable,
    Throttled,
    open_backend,
)
from tests.e2e.certificates import Authority
from tests.e2e.firebase import FirebaseDouble
from tests.e2e.s3_double import S3Double, s3_error
from tests.e2e.storage_double import Response, json_response
from tests.e2e.supabase import SupabaseDouble
from tests.unit.backends.contract import backend_of


@pytest.fixture(params=[S3Double, SupabaseDouble, FirebaseDouble])
def double(request):
    with request.param() as running:
        yield running


@pytest.fixture
def backend(double):
    with backend_of(double) as opened:
        opened.put("a", b"1")
        yield opened


def calls(backend):
    return (
        lambda: backend.put("b", b"2"),
        lambda: backend.get("a"),
        lambda: backend.delete("a"),
        lambda: list(backend.list("")),
    )


@pytest.mark.parametrize(
    ("switch", "on", "off", "error"),
    [("paused", True, False, RemotePaused), ("throttle_s", 7, None, Throttled), ("revoked", 1, 0, CredentialRefused)],
)
def test_an_outage_is_named_and_changes_nothing(double, backend, switch, on, off, error):
    setattr(double, switch, on)
    for call in calls(backend):
        with pytest.raises(error) as raised:
            call()
        assert error is not Throttled or raised.value.retry_after_s == 7
    assert double.objects == {"a": b"1"}
    setattr(double, switch, off)
    backend.probe()


def test_a_full_remote_refuses_only_writes(double, backend):
    double.capacity = 1
    with pytest.raises(RemoteFull):
        backend.put("b", b"2")
    assert backend.get("a") == b"1"
    backend.delete("a")
    backend.put("b", b"2")


def test_a_write_that_is_damaged_on_its_way_fails(double, backend):
    double.in_transit = bytes.upper
    with pytest.raises(BackendError, match="cannot write"):
        backend.put("b", b"lower")


def test_a_redirect_is_not_followed(double, backend):
    with S3Double() as elsewhere:
        for call in calls(backend):
            double.script.append(Response(307, b"", {"Location": f"{elsewhere.url}/copies/a"}))
            with pytest.raises(BackendError, match="redirects are not followed"):
                call()
        assert not elsewhere.connections


def test_an_error_hides_secrets_and_control_characters(double, backend):
    hidden = list(double.tokens if double.kind == "firebase" else double.credential.values())
    double.script.append(Response(500, f"\x1b[2J{' '.join(hidden)}\n{'x' * 9000}".encode()))
    with pytest.raises(RemoteUnreachable, match=r"returned 500: \[2J\*\*\*") as raised:
        backend.get("a")
    assert str(raised.value).isprintable() and len(str(raised.value)) < 300
    assert not any(each in "".join(traceback.format_exception(raised.value)) for each in hidden)


def test_a_page_that_is_not_found_is_not_a_missing_object(double, backend):
    for call in calls(backend):
        double.script.append(Response(404, b"<html>Not Found</html>"))
        with pytest.raises(BackendError, match="returned 404"):
            call()


@pytest.mark.parametrize("body", [b"<html>Sign in</html>", b"{}", b"[]", b""])
def test_a_foreign_success_is_neither_a_write_nor_an_empty_listing(double, backend, body):
    for call in (lambda: backend.put("b", b"2"), lambda: list(backend.list(""))):
        double.script.append(Response(200, body))
        with pytest.raises(BackendError):
            call()


def test_a_response_is_bounded_in_size(double, backend):
    double.objects["large"] = bytes(OBJECT_BYTES_MAX + 1)
    with pytest.raises(BackendError, match="has more than"):
        backend.get("large")
    assert backend.get("a") == b"1"


def test_a_connection_is_reused_and_replaced_when_it_drops(double, backend):
    double.script.append(Response(0))
    assert backend.get("a") == b"1"
    double.drop_connections()
    assert backend.get("a") == b"1"
    double.script.extend([Response(0)] * 2)
    with pytest.raises(RemoteUnreachable, match="cannot reach"):
        backend.get("a")
    before = len(double.connections)
    backend.probe()
    assert len(double.connections) == before + 1


def test_a_closed_port_is_unreachable():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        settings = {"bucket": "b", "endpoint": f"http://127.0.0.1:{reserved.getsockname()[1]}"}
        with open_backend("supabase", settings, {"key": "k"}) as backend, pytest.raises(RemoteUnreachable):
            backend.probe()


@pytest.mark.parametrize("start", [b"HTTP/1.1 200 OK\r\nX-Slow: ", b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"])
def test_a_response_that_trickles_for_ever_times_out(start):
    done = threading.Event()

    def trickle(listener: socket.socket) -> None:
        with suppress(OSError), listener.accept()[0] as connection:
            connection.sendall(start)
            while not done.wait(0.01):
                connection.sendall(b"x")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=trickle, args=(listener,), daemon=True).start()
        settings = {"bucket": "b", "endpoint": f"http://127.0.0.1:{listener.getsockname()[1]}"}
        backend = open_backend("supabase", settings, {"key": "k"}, timeout_s=0.15)
        with backend, pytest.raises(RemoteUnreachable, match="did not respond in time"):
            backend.get("a")
        done.set()


def test_a_listing_that_repeats_its_cursor_ends():
    with SupabaseDouble() as double, backend_of(double) as backend:
        double.script.extend([json_response(200, {"hasNext": True, "nextCursor": "same", "objects": []})] * 2)
        with pytest.raises(BackendError, match="does not end"):
            list(backend.list(""))


def test_a_certificate_must_come_from_a_trusted_issuer(tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    issued = authority.issue("remote", "127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.certificate, issued.key)
    double = SupabaseDouble()
    double.use_tls(context)
    with double:
        with backend_of(double) as backend, pytest.raises(RemoteUnreachable, match="must trust the issuer"):
            backend.probe()
        assert not double.requests
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.root))
        monkeypatch.setattr(transport, "system_context", transport.system_context.__wrapped__)
        with backend_of(double) as backend:
            backend.probe()


def test_a_private_endpoint_bypasses_the_proxy(double, monkeypatch):
    with S3Double() as proxy:
        monkeypatch.setenv("http_proxy", proxy.url)
        monkeypatch.setenv("no_proxy", "")
        with backend_of(double) as backend:
            backend.probe()
        assert not proxy.connections


def test_s3_takes_the_region_and_the_time_from_the_service():
    with S3Double() as double:
        double.region, double.clock_offset_s = "garage", 7200
        double.credential["session_token"] = "temporary"
        with backend_of(double) as backend:
            backend.put("a", b"1")
            backend.get("a")
        assert [method for method, _ in double.requests] == ["PUT", "PUT", "PUT", "GET"]


def test_s3_names_the_region_of_a_bucket_that_is_elsewhere():
    with S3Double() as double, backend_of(double) as backend:
        body = s3_error(301, "PermanentRedirect", "Use another endpoint").body
        double.script.append(Response(301, body, {"x-amz-bucket-region": "eu-west-1"}))
        with pytest.raises(BackendError, match="in the region eu-west-1"):
            backend.probe()


def test_supabase_reads_a_write_back_only_without_an_md5_etag():
    with SupabaseDouble() as double, backend_of(double) as backend:
        backend.put("a", b"1")
        double.has_md5_etags = False
        backend.put("a", b"2")
        assert [method for method, _ in double.requests] == ["POST", "HEAD", "POST", "HEAD", "GET"]


def test_supabase_names_a_file_size_limit():
    with SupabaseDouble() as double, backend_of(double) as backend:
        double.file_size_limit = 1
        with pytest.raises(BackendError, match="raise the bucket's file size limit"):
            backend.put("a", b"12")


def test_firebase_keeps_a_token_until_it_expires_or_is_rejected():
    with FirebaseDouble() as double, backend_of(double, token_url="") as backend:
        backend.probe()
        assert double.requests.count(("POST", "/token")) == 1
        double.tokens.clear()
        double.token_s = 0
        assert backend.get("a") is None
        assert backend.get("a") is None
        assert double.requests.count(("POST", "/token")) == 3


def test_firebase_names_the_plan_that_a_bucket_needs():
    with FirebaseDouble() as double, backend_of(double, bucket="absent") as backend:
        with pytest.raises(BackendError) as caught:
            backend.probe()
        assert "pay-as-you-go" in caught.value.hint


def test_firebase_refuses_a_damaged_private_key():
    with FirebaseDouble() as double:
        account = json.loads(double.credential["service_account"])
        account["private_key"] = account["private_key"][:200]
        with pytest.raises(UsageError, match="private_key is damaged"):
            open_backend("firebase", double.settings, {"service_account": json.dumps(account)})
