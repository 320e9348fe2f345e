"""What the Python SDK repeats and what it raises, against scripted nodes on loopback."""

from __future__ import annotations

import json
import os
import socketserver
import ssl
import threading
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler

import pytest

import freecloud
from tests.e2e.certificates import Authority

TOKEN = "fct_01_secret_" + "0" * 64
CLOSED = "http://127.0.0.1:1"
HANG_UP = b""
HEALTHY = {"outcome": "healthy", "output": [], "warnings": []}


def whole(document: dict, status: int = 200) -> bytes:
    return content(json.dumps(document).encode(), status, "Content-Type: application/json\r\n")


def content(body: bytes, status: int = 200, headers: str = 'ETag: "v1"\r\n') -> bytes:
    return f"HTTP/1.1 {status} X\r\nConnection: close\r\n{headers}Content-Length: {len(body)}\r\n\r\n".encode() + body


def lines(*documents: dict, ends: bool = True) -> bytes:
    head = b"HTTP/1.1 200 X\r\nConnection: close\r\n"
    head += b"Content-Type: application/x-ndjson\r\nTransfer-Encoding: chunked\r\n"
    texts = [json.dumps(each).encode() + b"\n" for each in documents]
    return head + b"\r\n" + b"".join(b"%x\r\n%s\r\n" % (len(text), text) for text in texts) + b"0\r\n\r\n" * ends


def problem(code: str, kind: str = "unavailable") -> dict:
    return {"code": code, "kind": kind, "title": "no", "status": 503}


def part(*rows: int, tag: str | None = None) -> dict:
    return {"columns": [{"name": "n", "type": "int4"}], "rows": [[str(n)] for n in rows], "tag": tag, "notices": []}


def log(*texts: str, second: int = 0, ms: int = 0) -> list[dict]:
    at = f"2030-01-01T00:00:0{second}Z"
    return [
        {"at": at, "node": "n", "replica": "r", "stream": "stdout", "text": text, "at_ms": second * 1000 + ms}
        for text in texts
    ]


class Handler(BaseHTTPRequestHandler):
    def respond(self) -> None:
        if self.headers["Transfer-Encoding"]:
            body = b"".join(iter(self.rfile.readline, b"0\r\n"))
        else:
            body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.server.seen.append((self.path, self.headers, body))
        self.wfile.write(self.server.responses.pop(0))

    do_GET = do_POST = do_PUT = respond  # noqa: N815


class Node(socketserver.TCPServer):
    """Gives each request the next response, and closes the connection."""

    def __init__(self, responses: list[bytes], contexts: list[ssl.SSLContext]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.responses, self.contexts, self.seen = responses, contexts, []
        self.url = f"http{'s' * bool(contexts)}://127.0.0.1:{self.server_address[1]}"

    def finish_request(self, request, client_address) -> None:
        with suppress(OSError):  # the client may refuse the certificate
            if self.contexts:
                context = self.contexts.pop(0) if self.contexts[1:] else self.contexts[0]
                request = context.wrap_socket(request, server_side=True)
            with request:
                super().finish_request(request, client_address)


@pytest.fixture
def node():
    with ExitStack() as stack:

        def start(*responses: bytes, contexts=()) -> Node:
            made = stack.enter_context(Node([*responses], [*contexts]))
            threading.Thread(target=made.serve_forever, args=(0.01,), daemon=True).start()
            stack.callback(made.shutdown)
            return made

        yield start


def connect(*nodes: Node | str, token: str = TOKEN) -> freecloud.Client:
    return freecloud.connect([getattr(each, "url", each) for each in nodes], token, retry_for=0)


@pytest.mark.parametrize("failure", [HANG_UP, lines(part(1), ends=False), lines(part(1)), content(b"", 502)])
def test_a_read_is_repeated_and_a_write_is_not(node, failure: bytes) -> None:
    good = node(lines(part(1), part(2, tag="SELECT 2")))
    with connect(CLOSED, node(failure), good) as cloud, pytest.raises(freecloud.OutcomeUnknownError):
        cloud.db.query("SELECT f()")
    assert not good.seen
    with connect(CLOSED, node(failure), good) as cloud:
        assert cloud.db.query("SELECT f()", read_only=True) == [(1,), (2,)]


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (whole(problem("no-quorum"), 503), None),
        (lines({"problem": problem("sql.57P03")}), None),
        (whole(problem("outcome-unknown"), 503), freecloud.OutcomeUnknownError),
        (lines({"problem": problem("sql.08007")}), freecloud.OutcomeUnknownError),
        (lines(part(tag="COMMIT"), {"problem": problem("sql.57P03")}), freecloud.OutcomeUnknownError),
    ],
)
def test_a_write_moves_on_only_after_a_refusal_without_effect(node, response: bytes, error) -> None:
    good = node(lines(part(tag="DELETE 3")))
    with connect(node(response), good) as cloud:
        if error is None:
            assert cloud.db.query("DELETE FROM t").row_count == 3
        else:
            with pytest.raises(error):
                cloud.db.query("DELETE FROM t")
            assert not good.seen


def test_a_node_without_a_quorum_is_reported_and_left(node, caplog) -> None:
    stale = node(content(b'{"apps": []}', headers="Freecloud-No-Quorum-For: 12\r\n"))
    with connect(stale, node(whole({"apps": ["new"]}))) as cloud:
        assert [cloud.apps.list(), cloud.apps.list()] == [[], ["new"]]
    assert "no quorum for 12 s" in caplog.text


def test_a_cut_stream_never_ends_normally(node) -> None:
    with connect(node(lines(part(1), ends=False), lines(HEALTHY | {"text": "building", "outcome": None}))) as cloud:
        rows = cloud.db.stream("SELECT n")
        assert next(rows) == (1,)
        for _ in range(2):
            with pytest.raises(freecloud.StreamCutError):
                list(rows)
        with pytest.raises(freecloud.OutcomeUnknownError):
            cloud.apps.deploy("https://git.invalid/shop")
    with connect(CLOSED) as cloud, pytest.raises(freecloud.UnreachableError, match=CLOSED):
        cloud.apps.stop("shop")


def test_a_download_continues_only_with_the_same_version(node, tmp_path) -> None:
    cut, rest = content(b"abcdef")[:-2], node(content(b"ef", 206, "Content-Range: bytes 4-5/6\r\n"))
    with connect(node(cut), rest) as cloud:
        assert cloud.storage.download("key", tmp_path).read_bytes() == b"abcdef"
    assert (rest.seen[0][1]["If-Match"], rest.seen[0][1]["Range"]) == ('"v1"', "bytes=4-")
    for other in (whole(problem("precondition", "conflict"), 412), content(b"uvwxyz")):
        with connect(node(cut), node(other)) as cloud, pytest.raises(freecloud.StreamCutError):
            cloud.storage.download("key", tmp_path)
        assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"abcdef"]


@pytest.mark.parametrize("time", ["x-amz-meta-mtime: 1500000000.5", "Last-Modified: Fri, 14 Jul 2017 02:40:00 GMT"])
def test_a_download_replaces_an_earlier_download_but_not_newer_work(node, tmp_path, time) -> None:
    path = tmp_path / "key"

    def download(data: bytes, *, overwrite: bool = False) -> bytes:
        with connect(node(content(data, 200, f'ETag: "v1"\r\n{time}\r\n'))) as cloud:
            return cloud.storage.download("key", path, overwrite=overwrite).read_bytes()

    path.write_bytes(b"one")
    assert (download(b"one"), download(b"two")) == (b"one", b"two")
    path.write_bytes(b"work")
    with pytest.raises(freecloud.ConflictError, match="newer than the object"):
        download(b"two")
    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"work"]
    assert download(b"two", overwrite=True) == b"two"
    path.write_bytes(b"outdated")
    os.utime(path, (10**9, 10**9))
    assert download(b"two") == b"two"


def test_a_followed_log_repeats_no_line_and_reports_a_gap(node) -> None:
    first = node(lines(*log("a", "b", "a"), ends=False), lines(*log("z", second=5), ends=False))
    second = node(lines(*log("old", "a", "b", "a", "a", "c"), ends=False))
    with connect(first, second) as cloud, cloud.apps.logs("shop", follow=True) as stream:
        texts = [next(stream)["text"].split()[0] for _ in range(9)]
    assert texts == ["a", "b", "a", "lost", "a", "c", "lost", "lines", "z"]


@pytest.mark.parametrize("earlier_ms", [1, 2])
def test_a_log_that_began_among_equal_lines_repeats_none(node, earlier_ms: int) -> None:
    tail = log("a", "a", ms=2)
    replay = lines(*log("a", "a", "a", ms=earlier_ms), *tail, *log("a", "z", ms=3))
    with connect(node(lines(*tail)), node(replay)) as cloud, cloud.apps.logs("shop", lines=2, follow=True) as stream:
        assert [next(stream)["text"].split()[0] for _ in range(5)] == ["a", "a", "lost", "a", "z"]


def test_followed_events_continue_at_the_next_node_until_one_refuses(node) -> None:
    def events(*names: str) -> bytes:
        return lines(*({"at": at, "kind": kind, "text": kind} for at, kind in names), ends=False)

    first = node(events("1a", "2b"), HANG_UP, whole(problem("token", "refused"), 401))
    with connect(first, node(HANG_UP, events("1a", "2b", "2c", "3b"))) as cloud, cloud.events.follow() as stream:
        assert [next(stream)["kind"] for _ in range(5)] == ["a", "b", "reconnected", "c", "b"]
        with pytest.raises(freecloud.TokenError):
            next(stream)


def test_a_pipe_is_uploaded_whole_after_a_node_that_is_down(node) -> None:
    reading, writing = os.pipe()
    os.write(writing, b"from a pipe")
    os.close(writing)
    good = node(whole({"key": "k"}))
    with connect(CLOSED, good) as cloud, open(reading, "rb") as pipe:  # noqa: PTH123
        cloud.storage.upload(pipe, "k", bucket="b")
    assert b"from a pipe" in good.seen[0][2]


def test_a_release_goes_to_the_node_that_has_its_bundle(node, tmp_path) -> None:
    (tmp_path / "app.yaml").write_text("name: shop\n")
    checks = whole({"name": "shop", "source": "."}), whole(problem("not-found", "missing"), 404)
    first = node(*checks, whole({"bundle": "one"}), whole(problem("no-quorum"), 503))
    second = node(whole({"bundle": "two"}), lines(HEALTHY))
    with connect(first, second) as cloud:
        cloud.apps.deploy(tmp_path)
    assert second.seen[0][2] == first.seen[2][2]
    assert json.loads(second.seen[1][2])["bundle"] == "two"


def test_the_warnings_of_a_rollout_are_logged(node, caplog) -> None:
    with connect(node(lines(HEALTHY | {"warnings": ["the page returns 502"]}))) as cloud:
        cloud.apps.start("shop")
    assert "the page returns 502" in caplog.text


def test_an_image_is_deployed_with_the_manifest_that_the_node_chooses(node) -> None:
    detected = whole({"name": "web", "manifest": "name: web\nimage: web:1\nport: 80\n"})
    only = node(detected, whole(problem("not-found", "missing"), 404), whole({}), whole({}), lines(HEALTHY))
    with connect(only) as cloud:
        cloud.apps.deploy(image="web:1", port=81)
    assert json.loads(only.seen[-1][2])["manifest"] == "name: web\nimage: web:1\nport: 81\n"


@pytest.mark.parametrize("proof", [whole({"proof": "0" * 64}), whole(problem("token"), 401), content(b"x" * 9000)])
def test_each_new_connection_is_checked_before_the_token_is_sent(node, tmp_path, proof: bytes) -> None:
    authority, contexts, pins = Authority(tmp_path), [], []
    for name in ("pinned", "other"):
        issued = authority.issue(name, "localhost")
        contexts.append(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
        contexts[-1].load_cert_chain(issued.certificate, issued.key)
        pins.append(issued.fingerprint.replace(":", "").lower())
    replaced = node(whole({}), proof, contexts=contexts)
    with connect(replaced, CLOSED, token=f"fct_01_secret_{pins[0]}") as cloud:
        cloud.status()
        with pytest.raises(freecloud.PinError):
            cloud.status()
    sent = [(path, "Authorization" in headers) for path, headers, _ in replaced.seen]
    assert sent == [("/v1/status", True), ("/v1/certificate-proofs/01", False)]


def test_bad_input_is_refused_before_anything_is_sent(node, tmp_path, monkeypatch) -> None:
    for nodes in ("", [], "host:1", "http://node.invalid", "https://h:port", TOKEN):
        with pytest.raises(freecloud.UsageError) as refused:
            freecloud.connect(nodes, TOKEN)
        assert "secret" not in str(refused.value)
    with pytest.raises(freecloud.TokenError):
        freecloud.connect(CLOSED, "secret")
    only = node(whole({}))
    (tmp_path / "token").write_text(TOKEN + "\r\n", "utf-16")
    monkeypatch.delenv("FREECLOUD_TOKEN", raising=False)
    monkeypatch.setenv("FREECLOUD_TOKEN_FILE", str(tmp_path / "token"))
    with freecloud.connect(only.url) as cloud:
        for call in (
            lambda: cloud.storage.remove(""),
            lambda: cloud.storage.upload(tmp_path / "absent"),
            lambda: cloud.storage.upload(b"", "k", bucket="b", content_type="a\r\nb: c"),
            lambda: cloud.db.query("SELECT $1", object()),
            lambda: cloud.request("GET", "v1/status"),
            lambda: cloud.apps.deploy(tmp_path, image="web"),
        ):
            with pytest.raises(freecloud.UsageError):
                call()
        cloud.status()
    assert [headers["Authorization"] for _, headers, _ in only.seen] == [f"Bearer {TOKEN}"]
