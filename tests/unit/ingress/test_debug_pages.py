"""Outside visitors get a plain error in place of a debug page, and inside visitors get the page."""

import gzip
import html
import subprocess
import sys
import zlib
from contextlib import asynccontextmanager
from pathlib import Path

import brotli
import pytest
import trio
import trio.testing
import zstandard

from daemon.config.config import PRIVATE_NETWORKS
from mesh.http import relay
from mesh.http.messages import Endpoints, Via
from scheduler.ingress import debug_pages
from scheduler.ingress.debug_marks import BodySearch, Unreadable
from scheduler.ingress.debug_pages import debug_page_warnings
from scheduler.ingress.probe import request_page
from scheduler.ingress.request_log import End
from tests.unit.http.client import ClientConnection
from tests.unit.ingress.replicas import read_request
from tests.unit.ingress.test_access import INSIDE, OUTSIDE, node_of, visit_from
from tests.unit.ingress.test_fast_path import taken  # noqa: F401 - a fixture
from tests.unit.ingress.test_gateway import ADMIN, SHOP, Answer, ask, routes, soon, visit

HOST = "shop.localhost"
PAGE = b"<p>hunter2</p><title>Starlette Debugger</title>"
PHP_TRACE = "Uncaught PDOException: no in /app/a.php:3\nStack trace:\n#0 /app/a.php(3): PDO->__construct('hunter2')\n"
PHP_ERROR = f"<br />\n<b>Fatal error</b>:  {PHP_TRACE}  thrown in <b>/app/a.php</b> on line <b>3</b><br />\n"
TOOLBAR = b'<h1>Shop</h1><div id="djDebug" class="djdt-hidden">hunter2</div></body>'
HTML = [(b"content-type", b"text/html")]
COMPRESSORS = {
    "identity": bytes,
    "gzip": gzip.compress,
    "x-gzip": lambda data: gzip.compress(data[:9]) + gzip.compress(data[9:]),
    "deflate": zlib.compress,
    "Deflate": lambda data: zlib.compress(data, wbits=-15),
    "br": lambda data: brotli.compress(data, quality=2),
    "zstd": zstandard.compress,
}


@asynccontextmanager
async def shop_that_sends(status, headers, body, inside=PRIVATE_NETWORKS, **options):
    async def answer(exchange):
        await exchange.respond(status, headers, body)

    async with node_of(inside, allow_inside=PRIVATE_NETWORKS, **options) as field:
        await field.replica(SHOP, answer)
        yield field


async def send(field, visitor, path="/", method="GET", host=HOST, **headers):
    fields = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    fields.append((b"x-forwarded-for", visitor.encode()))
    async with ClientConnection(await field.connect()) as connection:
        response = await connection.request(method, path, host=host, headers=fields, deadline=soon())
        return Answer(response.status, dict(response.headers), await response.read(10_000_000))


def is_plain(answer):
    return b'"code": "ingress.withheld"' in answer.body and len(answer.body) < 200


@pytest.fixture(scope="module")
def frameworks_port():
    script = Path(__file__).with_name("debug_apps.py")
    with subprocess.Popen([sys.executable, "-P", script], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as server:
        yield int(server.stdout.readline())
        server.kill()


@pytest.mark.integration
@pytest.mark.real_time
@pytest.mark.parametrize("accept", ["text/html", "application/json"])
@pytest.mark.parametrize(
    ("status", "framework", "asked"),
    [
        (500, "django", {"path": "/django/fail"}),
        (500, "django", {"path": "/django/fail", "accept_encoding": "gzip", "range": "bytes=2000-"}),
        (404, "django", {"path": "/django/missing"}),
        (403, "django", {"path": "/django/fail", "method": "POST"}),
        (400, "django", {"path": "/django/fail", "host": "shop.apps.example.com"}),
        (500, "werkzeug", {"path": "/fail"}),
        (200, "werkzeug", {"path": "/console"}),
        (200, "werkzeug", {"path": "/%63onsole"}),
        (500, "starlette trace", {"path": "/starlette/"}),
    ],
)
async def test_the_pages_of_real_frameworks_are_for_inside_visitors(frameworks_port, status, framework, asked, accept):
    async with node_of(allow_inside=PRIVATE_NETWORKS) as field:
        field.upstreams.ports[SHOP] = frameworks_port
        inside = await send(field, INSIDE, accept=accept, **asked)
        assert (inside.status, len(inside.body) > 500, field.ingress.debug_pages.conditions()) == (status, True, [])
        outside = await send(field, OUTSIDE, accept=accept, **asked)
        assert (outside.status, is_plain(outside)) == (404 if status == 200 else status, True)
        (condition,) = field.ingress.debug_pages.conditions()
        assert condition.removeprefix("debug-page:shop:") in framework.split()


@pytest.mark.parametrize(
    ("framework", "body"),
    [
        ("ruby", "<title>Action Controller: Exception caught</title>"),
        ("ruby", "KeyError\n\nRails.root: /app\n\nApplication Trace\napp/controllers/a.rb:3"),
        ("ruby", '{"status":404,"exception":"#<X>","traces":{"Application Trace":[]}}'),
        ("php", '<div class="exception-summary ">\n    <div class="exception-metadata">'),
        ("php", '{\n    "line": 9,\n    "trace": [\n        {\n            "file": "/app/x.php",'),
        ("php", '"trace":[{"namespace":"","class":"","function":"","file":"\\/app\\/x.php","line":3,"args":[]}'),
        ("python", '"frames":[{"file":"handle_request","line":97,"src":""},{"file":"/app/server.py","line":7,'),
        ("node", '"query":{},"buildId":"development","isFallback":false,"err":{'),
        ("mojolicious", "<title>Server Error (development mode)</title>"),
        ("", '{"trace":[{"function":"total","file":"sheet.xlsx"}],"upload":{"file":"a.php"}}'),
        ("", '{"frames":[{"file":"1.png","line":2}]}'),
        ("", '{"error":"no such order","buildId":"development"}'),
        ("", "<title>Shop (development mode)</title>"),
        ("php", "<script>\n    window.ignite(window.data);"),
        ("node", "<pre>Error: no<br> &nbsp; &nbsp;at /app/server.js:4:9<br>"),
        ("trace", '{"detail":"Traceback (most recent call last):\\n  File \\"a.py\\", line 1"}'),
        ("trace", '  + Exception Group Traceback (most recent call last):\n  |   File "a.py", line 1'),
        ("trace", '{"stack":"Error: no\\n    at handle (/app/server.js:4:9)"}'),
        ("trace", "java.lang.Error\n\tat a.B.c(B.java:7)\n\tat a.B.d(B.java:9)"),
        ("", "<h1>Server Error (500)</h1><p></p>"),
        ("", '<meta name="robots" content="NONE,NOARCHIVE">\n  <title>403 Forbidden</title><em>DEBUG=True</em>'),
        ("", "<li>Our post on Traceback (most recent call last), the Werkzeug Debugger and DEBUG = True</li>"),
        ("", '{"error":"failed at 12:30:45","trace":["7f3a"]}'),
    ],
)
def test_a_page_is_recognized_wherever_it_is_split(framework, body):
    data = body.encode()
    for split in range(len(data)):
        search = BodySearch(500, [])
        assert (search.feed(data[:split]) or search.feed(data[split:])) == framework


def test_a_client_error_may_quote_a_stack_trace():
    assert BodySearch(422, []).feed(b'Traceback (most recent call last):\n  File "yours.py"') == ""


def test_decompression_is_bounded():
    for name in ("gzip", "br", "zstd"):
        with pytest.raises(Unreadable, match="8 MiB"):
            BodySearch(404, [name.encode()]).feed(COMPRESSORS[name](PAGE + bytes(9 << 20)))


@pytest.mark.parametrize("encoding", COMPRESSORS)
async def test_a_late_mark_is_found_and_an_ordinary_page_passes_unchanged(encoding):
    headers = [*HTML, (b"content-encoding", encoding.encode()), (b"set-cookie", b"a=b")]
    filler = b"".join(b"<p>%d</p>" % number for number in range(40_000))
    async with shop_that_sends(500, headers, COMPRESSORS[encoding](filler + PAGE)) as field:
        answer = await send(field, OUTSIDE)
        assert is_plain(answer) and not {b"content-encoding", b"set-cookie"} & set(answer.headers)
    async with shop_that_sends(500, headers, body := COMPRESSORS[encoding](filler)) as field:
        answer = await send(field, OUTSIDE)
        assert (answer.status, answer.body, answer.headers.items() >= set(headers)) == (500, body, True)
        assert (field.ingress.debug_pages.shared_bytes, field.ingress.requests()[-1].end) == (0, End.SERVED)


@pytest.mark.parametrize("encoding", [b"compress", b"gzip", b"br", b"zstd", b"gzip, br"])
async def test_an_error_page_that_cannot_be_read_is_withheld(encoding):
    async with shop_that_sends(404, [(b"content-encoding", encoding)], b"\x11\xff" * 50) as field:
        assert is_plain(await send(field, OUTSIDE))
        assert "cannot check" in field.ingress.requests()[-1].detail and not field.ingress.debug_pages.conditions()


async def test_large_error_pages_share_a_limit(monkeypatch):
    monkeypatch.setattr(debug_pages, "SHARED_BYTES_MAX", 1000)
    async with shop_that_sends(404, HTML, bytes(200_000)) as field:
        assert is_plain(await send(field, OUTSIDE)) and field.ingress.debug_pages.shared_bytes == 0


async def test_a_slow_page_starts_and_is_cut_at_its_mark(monkeypatch):
    monkeypatch.setattr(relay, "SCREEN_S", 0.01)
    started = trio.Event()

    async def slow(stream):
        await read_request(stream)
        await stream.send_all(b"HTTP/1.1 500 No\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n")
        await started.wait()
        await stream.send_all(b"%x\r\n%b\r\n0\r\n\r\n" % (len(PAGE), PAGE))

    async with node_of() as field, await field.connect() as stream:
        await field.raw_replica(SHOP, slow)
        await stream.send_all(b"GET / HTTP/1.1\r\nHost: shop.localhost\r\n\r\n")
        received = b""
        async for data in stream:
            received += data
            started.set()
        assert received.endswith(b"first\r\n") and field.ingress.debug_pages.conditions()


@pytest.mark.parametrize("options", [{}, {"inside": None}, {"inside": None, "is_gateway": True}])
async def test_every_way_in_judges_the_visitor(options, taken):  # noqa: F811
    headers = [*HTML, (b"www-authenticate", b"Bearer"), (b"cache-control", b"public")]
    async with shop_that_sends(401, headers, PAGE, **options) as field:
        async with ClientConnection(await field.connect()) as connection:
            for visitor in (INSIDE, OUTSIDE, INSIDE, OUTSIDE):
                await trio.testing.wait_all_tasks_blocked()
                answer = await ask(connection, "/apps/shop/", "127.0.0.1", x_forwarded_for=visitor)
                assert (answer.status, answer.headers[b"www-authenticate"]) == (401, b"Bearer")
                assert (answer.body == PAGE, is_plain(answer)) == (visitor == INSIDE, visitor == OUTSIDE)
                assert answer.headers[b"cache-control"] == (b"private" if visitor == INSIDE else b"no-store")
        assert taken and not any(each.failures for each in field.ingress.target_statistics())
        for via in (Via.GATEWAY, Via.EDGE):
            assert is_plain(await visit_from(field, Endpoints("http", (INSIDE, 1), via=via), "/apps/shop/"))
        assert (await request_page(field.ingress, SHOP, f"http://{HOST}/")).body == PAGE


async def test_the_owner_is_told_until_the_replica_is_replaced():
    async with shop_that_sends(500, HTML, PAGE) as field:
        await send(field, OUTSIDE)
        assert [(each.end, each.status) for each in field.ingress.accounts.failed()] == [(End.WITHHELD, 500)]
        conditions = [*field.ingress.debug_pages.conditions(), "debug-page:removed:django", "debug-page:shop", "disk"]
        assert debug_page_warnings(conditions, {"shop"}) == [
            "shop: outside visitors got a plain error in place of a debug page (FastAPI or Starlette); "
            "remove `debug=True`"
        ]
        field.ingress.set_routes(routes(ADMIN, public=()))
        assert not field.ingress.debug_pages.conditions()


async def test_a_response_to_head_has_no_details_either():
    async with shop_that_sends(500, [(b"x-debug-exception", b"hunter2")], PAGE) as field:
        answer = await send(field, OUTSIDE, method="HEAD")
        assert (answer.status, answer.body, b"x-debug-exception" in answer.headers) == (500, b"", False)
    async with shop_that_sends(404, [(b"content-length", b"7")], b"missing") as field:
        answer = await send(field, OUTSIDE, method="HEAD")
        assert (answer.status, answer.headers[b"content-length"]) == (404, b"7")


async def test_requests_for_a_debugger_never_reach_the_app():
    tools = ["/x?__debugger__=yes&cmd=1", "/?a=1&_%5Fdebu%67ger__=yes", "//_profiler/", "/index.php/%5fprofiler"]
    tools += ["/rails/info/routes", "/__debug__/render_panel/"]
    async with shop_that_sends(200, HTML, b"ok") as field, ClientConnection(await field.connect()) as connection:
        for path in ("/console", "/?q=__debugger__", "/src/_profiler/", "/_profilers", *tools):
            await trio.testing.wait_all_tasks_blocked()
            answer = await ask(connection, f"/apps/shop{path}", "127.0.0.1", x_forwarded_for=OUTSIDE)
            assert answer.status == (404 if path in tools else 200), path
            assert field.ingress.requests()[-1].tries == (path not in tools)
            assert (await visit(field, path, HOST, x_forwarded_for=INSIDE)).body == b"ok"
        assert not field.ingress.debug_pages.conditions()


async def test_a_foreign_page_gets_no_debug_page_through_an_inside_browser(taken):  # noqa: F811
    options = {"own_names": frozenset(("pi",)), "trusted_proxies": ()}
    async with shop_that_sends(500, HTML, PAGE, **options) as field, ClientConnection(await field.connect()) as client:
        for host in ("pi", "evil.example.net") * 2:
            await trio.testing.wait_all_tasks_blocked()
            answer = await ask(client, "/apps/shop/", host)
            assert (answer.body == PAGE, b"--ingress-names" in answer.body) == (host == "pi", host != "pi")
            await ask(client, "/apps/shop/?__debugger__=yes", host)
            assert field.ingress.requests()[-1].tries == (host == "pi")
    assert taken


@pytest.mark.parametrize(
    ("framework", "body"),
    [
        ("plain-php", f"<h1>Shop</h1>{PHP_ERROR}<p>Sorry</p>"),
        ("plain-php", f"<h1>Shop</h1>\nFatal error: {PHP_TRACE}  thrown in /app/a.php on line 3\n"),
        ("plain-php", '<br />\n<b>Parse error</b>:  unexpected "hunter2" in <b>/a.php</b> on line <b>1</b><br />\n'),
        ("plain-php", "<br />\n<font size='1'><table class='xdebug-error xe-uncaught-exception' dir='ltr'"),
        (
            "plain-php",
            '<title>PHP 8.5.9 - phpinfo()</title><meta name="ROBOTS" content="NOINDEX,NOFOLLOW,NOARCHIVE" />',
        ),
        ("django", TOOLBAR.decode()),
        ("werkzeug", '<div id="flDebug" style="display:none;">'),
        ("php", '<div id="sfwdt4f2a1c" class="sf-toolbar'),
        ("php", '<script type="text/javascript">\nvar phpdebugbar = new PhpDebugBar.DebugBar();'),
    ],
)
def test_some_marks_count_in_an_ordinary_page_but_not_in_a_quotation(framework, body):
    data = body.encode()
    for split in range(len(data)):
        search = BodySearch(200, [], is_ordinary=True)
        assert (search.feed(data[:split]) or search.feed(data[split:])) == framework
    quoted = f"<pre>{html.escape(body, quote=False)}</pre>"
    assert BodySearch(200, [], is_ordinary=True).feed(quoted.encode()) == ""


@pytest.mark.parametrize(
    "body",
    [
        "<p>" + PHP_ERROR.replace("<br />", "").replace("\n", "<br />\n") + "</p>",  # a comment that may have <b>
        "<br />\n<b>Deprecated</b>:  no in <b>/app/a.php</b> on line <b>3</b><br />\n",
        PAGE.decode(),
    ],
)
def test_other_ordinary_pages_pass(body):
    assert BodySearch(200, [], is_ordinary=True).feed(body.encode()) == ""


@pytest.mark.parametrize("encoding", ["identity", "gzip"])
@pytest.mark.parametrize(
    ("headers", "page", "is_withheld"),
    [
        (HTML, TOOLBAR, True),
        ([(b"content-type", b"application/json"), (b"x-powered-by", b"PHP/8.5.9")], PHP_ERROR.encode(), True),
        ([(b"content-type", b"text/plain")], PHP_ERROR.encode(), False),
        ([*HTML, (b"etag", b'"1"'), (b"accept-ranges", b"bytes")], TOOLBAR, False),
        (HTML, b"<h1>Debugging a Fatal error</h1>", False),
    ],
)
async def test_a_debug_page_with_status_200_is_withheld(headers, page, is_withheld, encoding, taken):  # noqa: F811
    headers, body = [*headers, (b"content-encoding", encoding.encode())], COMPRESSORS[encoding](page)
    async with shop_that_sends(200, headers, body) as field, ClientConnection(await field.connect()) as connection:
        for visitor in (OUTSIDE, INSIDE, OUTSIDE):
            await trio.testing.wait_all_tasks_blocked()
            answer = await ask(connection, "/", HOST, x_forwarded_for=visitor)
            if is_withheld and visitor == OUTSIDE:
                assert answer.status == 500 and is_plain(answer)
            else:
                assert (answer.status, answer.body) == (200, body)
        assert taken and bool(field.ingress.debug_pages.conditions()) == is_withheld


@pytest.mark.parametrize("encoding", [b"identity", b"compress", b"gzip"])
async def test_an_ordinary_page_needs_no_shared_room_and_no_known_encoding(monkeypatch, encoding):
    monkeypatch.setattr(debug_pages, "SHARED_BYTES_MAX", 0)
    async with shop_that_sends(200, [*HTML, (b"content-encoding", encoding)], body := b"\x11\xff" * 200_000) as field:
        assert (await send(field, OUTSIDE)).body == body


async def test_an_ordinary_page_is_not_held_and_is_cut_at_its_mark(monkeypatch):
    monkeypatch.setattr(relay, "FIRST_BYTES_S", 1000)
    started = trio.Event()

    async def slow(stream):
        await read_request(stream)
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n\r\nfirst")
        await started.wait()
        await stream.send_all(PHP_ERROR.encode())

    async with node_of() as field, await field.connect() as stream:
        await field.raw_replica(SHOP, slow)
        await stream.send_all(b"GET / HTTP/1.1\r\nHost: shop.localhost\r\n\r\n")
        received = b""
        with trio.fail_after(1):
            async for data in stream:
                received += data
                started.set()
        assert received.endswith(b"first\r\n") and field.ingress.debug_pages.conditions()
