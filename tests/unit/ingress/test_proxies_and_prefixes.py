"""What an app sees behind a trusted proxy, and what a browser sees of an app under /apps/NAME/."""

from ipaddress import ip_network

import pytest
import trio

from daemon.config.config import load_config
from daemon.config.limits import NodeLimits
from daemon.config.serving_limits import for_ingress
from mesh.errors import UsageError
from mesh.http.messages import Endpoints
from mesh.http.prefixes import with_prefix
from mesh.http.proxies import is_within
from mesh.http.visitors import counted_address
from tests.unit.ingress.replicas import field_of, read_request, table_of, target_of

WEB = target_of("web-1")
REDIRECT = b"HTTP/1.1 302 Found\r\nLocation: /login\r\nSet-Cookie: id=1; Path=/\r\nContent-Length: 0\r\n\r\n"
FROM_PROXY = (
    b"X-Forwarded-Proto: https\r\nX-Forwarded-For: 203.0.113.9\r\nX-Forwarded-For: 10.0.0.1\r\n"
    b"X-Forwarded-Prefix: /outer/\r\nX-Forwarded_For: forged\r\nX-Freecloud-Assignment: forged\r\n"
)


async def exchange(config, head, times=1):
    """Send a request over one connection; return the heads that the app and the client received."""
    seen, answers = [], []

    async def app(stream):
        while request := await read_request(stream):
            seen.append(request)
            await stream.send_all(REDIRECT)

    async with field_of(config) as field:
        await field.raw_replica(WEB, app)
        field.ingress.set_routes(table_of(WEB))
        async with await field.connect() as client:
            for _ in range(times):
                await client.send_all(head + b"\r\n")
                answers.append(await read_request(client))
                await trio.testing.wait_all_tasks_blocked()
    return seen, answers


def trusting(*networks):
    return for_ingress(NodeLimits(), tuple(ip_network(network) for network in networks))


async def test_a_trusted_proxy_keeps_its_forwarded_headers():
    head = b"GET /apps/web/ HTTP/1.1\r\nHost: example.test\r\n" + FROM_PROXY
    seen, answers = await exchange(trusting("127.0.0.0/8", "10.0.0.1"), head, times=2)
    for request in seen:
        assert b"\r\nx-forwarded-proto: https\r\n" in request
        assert b"\r\nx-forwarded-for: 203.0.113.9, 10.0.0.1\r\n" in request
        assert b"\r\nx-forwarded-host: example.test\r\n" in request
        assert b"\r\nx-forwarded-prefix: /outer/apps/web\r\n" in request
        assert b"forged" not in request
    assert b"location: /outer/apps/web/login\r\n" in answers[0]


@pytest.mark.parametrize(
    ("sent", "received"),
    [
        (b"192.168.1.2, 203.0.113.5", b"203.0.113.5"),
        (b"192.168.1.2, 203.0.113.5:4711, 10.0.0.1", b"203.0.113.5, 10.0.0.1"),
        (b"10.0.0.1, ::ffff:203.0.113.5", b"203.0.113.5"),
        (b"<script>, [2001:DB8::5]:80", b"2001:db8::5"),
        (b"192.168.1.2, unknown", b"127.0.0.1"),
        (b"192.168.1.2, unknown, 10.0.0.1", b"10.0.0.1"),
    ],
)
async def test_an_app_gets_the_forwarded_addresses_from_the_visitor_on(sent, received):
    head = b"GET / HTTP/1.1\r\nHost: web.localhost\r\nX-Forwarded-For: " + sent + b"\r\n"
    seen, _ = await exchange(trusting("127.0.0.1", "10.0.0.1"), head, times=3)
    assert [request.count(b"\r\nx-forwarded-for: " + received + b"\r\n") for request in seen] == [1, 1, 1]


@pytest.mark.parametrize("networks", [(), ("10.0.0.0/8", "::1")])
async def test_other_clients_cannot_set_forwarded_headers(networks):
    (request,), _ = await exchange(trusting(*networks), b"GET / HTTP/1.1\r\nHost: web.localhost\r\n" + FROM_PROXY)
    assert b"\r\nx-forwarded-proto: http\r\n" in request
    assert b"\r\nx-forwarded-for: 127.0.0.1\r\n" in request
    assert b"outer" not in request


async def test_redirects_and_cookies_get_the_prefix_only_under_it():
    # The second request of a connection takes the fast path.
    _, answers = await exchange(None, b"GET /apps/web/go HTTP/1.1\r\nHost: example.test\r\n", times=3)
    for answer in answers:
        assert b"location: /apps/web/login\r\nset-cookie: id=1; Path=/apps/web/\r\n" in answer
    _, answers = await exchange(None, b"GET /go HTTP/1.1\r\nHost: web.localhost\r\n", times=2)
    for answer in answers:
        assert b"location: /login\r\nset-cookie: id=1; Path=/\r\n" in answer


@pytest.mark.parametrize(
    ("name", "sent", "received"),
    [
        (b"location", b"/", b"/apps/web/"),
        (b"location", b"/apps/web/login", None),
        (b"location", b"/apps/web?page=2", None),
        (b"location", b"/apps/website", b"/apps/web/apps/website"),
        (b"location", b"login", None),
        (b"location", b"http://Example.test:81/docs/", b"http://Example.test:81/apps/web/docs/"),
        (b"location", b"https://example.test:81?a=1", b"https://example.test:81/apps/web/?a=1"),
        (b"location", b"https://other.test/login", None),
        (b"location", b"//other.test/login", None),
        (b"set-cookie", b"a=/b; HttpOnly;path=/admin; Secure", b"a=/b; HttpOnly;path=/apps/web/admin; Secure"),
        (b"set-cookie", b"path=/", None),
        (b"set-cookie", b"a=b; Path=/apps/web", None),
        (b"set-cookie", b"__Host-a=b; Path=/; Secure", None),
        (b"link", b"/style.css", None),
    ],
)
def test_the_prefix_is_added_where_it_is_missing(name, sent, received):
    assert with_prefix([(name, sent)], b"/apps/web", [b"example.test:81"]) == [(name, received or sent)]


def test_a_proxy_is_recognised_on_a_dual_stack_listener_and_has_no_connection_limit():
    assert is_within("::ffff:10.1.2.3", [ip_network("10.0.0.0/8")])
    assert is_within("fe80::1%eth0", [ip_network("10.0.0.0/8"), ip_network("fe80::/10")])
    assert counted_address(Endpoints(client=("10.1.2.3", 1)))
    assert not counted_address(Endpoints(client=("10.1.2.3", 1), is_proxy=True))


def test_the_setting_takes_a_list_or_commas_and_names_a_bad_address(tmp_path):
    expected = (ip_network("127.0.0.1/32"), ip_network("10.0.0.0/8"))
    environment = {"FREECLOUD_TRUSTED_PROXIES": "127.0.0.1, 10.1.2.3/8"}
    assert load_config({"home": tmp_path}, environment).trusted_proxies == expected
    (tmp_path / "freecloud.toml").write_text('trusted_proxies = ["127.0.0.1", "10.0.0.0/8"]')
    assert load_config({"home": tmp_path}, {}).trusted_proxies == expected
    with pytest.raises(UsageError, match="invalid address 'caddy' in trusted_proxies"):
        load_config({"home": tmp_path, "trusted_proxies": "caddy"}, {})


async def test_a_silent_stream_is_closed_at_the_idle_limit():
    async def app(stream):
        await read_request(stream)
        await stream.send_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n")
        await trio.sleep_forever()

    async with field_of(for_ingress(NodeLimits(http_stream_idle_s=1))) as field:
        await field.raw_replica(WEB, app)
        field.ingress.set_routes(table_of(WEB))
        async with await field.connect() as client:
            await client.send_all(b"GET / HTTP/1.1\r\nHost: web.localhost\r\n\r\n")
            assert b"first" in await read_request(client)
            assert await client.receive_some() == b""  # closed without the final chunk
        assert field.ingress.http_statistics().reached == (("http_stream_idle_s", 1),)
