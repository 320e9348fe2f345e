"""`--front caddy` on real nodes, with the real Caddy, pebble and Chromium."""

from __future__ import annotations

import base64
import gzip
import hashlib
import itertools
import os
import select
import signal
import socket
import ssl
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import IncompleteRead
from pathlib import Path

import pytest
import zstandard
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from playwright.sync_api import expect

from daemon.client_websocket import WebSocket
from mesh.loop.linux_calls import process_descriptor
from tests.e2e.browser import chromium, chromium_path
from tests.e2e.canaries import found_on_disk
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.front import FRONT, SCRIPT, SHOP, ask, connect, deploy_app, deploy_shop, is_caddy, wait_for_front
from tests.e2e.pebble import DAY_S, Pebble, needs_pebble, pebble
from tests.tools.caddy import with_caddy
from tests.tools.package_cache import package_cache

pytestmark = needs_pebble

INSIDE, OUTSIDE, PROXY = "127.0.0.1", "127.0.0.9", "127.0.0.8"
ACCESS = ("--inside", INSIDE, "--trusted-proxies", PROXY)

ECHO = """new Promise((resolve) => {
    const socket = new WebSocket(`wss://${location.host}/socket`);
    socket.onopen = () => socket.send("hello");
    socket.onmessage = socket.onclose = (event) => resolve(event.data);
})"""


@pytest.fixture(scope="module")
def responder() -> Iterator[socket.socket]:
    """The port of the OCSP responder that the certificates name. Nothing answers there."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        yield listener


@pytest.fixture(scope="module")
def ca(responder: socket.socket, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with ExitStack() as stack:
        authority = Pebble(tmp_path_factory.mktemp("ca"))
        authority.ocsp_url = f"http://127.0.0.1:{responder.getsockname()[1]}/"
        authority.start(stack, 90 * DAY_S)
        yield authority


@pytest.fixture(scope="module")
def mesh(ca: Pebble, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes, of which only the first has Caddy. `shop` runs on it, and the private `admin` on another."""
    with cluster(tmp_path_factory.mktemp("mesh")) as made:
        made.environment |= ca.environment | with_caddy()
        node = made.add(*ca.flags(1), *FRONT, *ACCESS)
        deploy_shop(ca, node)
        made.add(*ca.flags(2), *ACCESS, "--label", "runs=admin")
        made.add()
        made.settle()
        deploy_app(node, "admin", constraints={"runs": "admin"})
        deploy_app(node, "guarded", public=True, http={"allow": ["inside"]})
        wait_for_front(node)
        yield made


@pytest.fixture
def node(mesh: Cluster) -> Daemon:
    return mesh.nodes[0]


@contextmanager
def one_node(folder: Path, environment: dict[str, str], **authority: int) -> Iterator[tuple[Pebble, Daemon]]:
    with pebble(folder / "ca", **authority) as ca, cluster(folder) as mesh:
        mesh.environment |= ca.environment | environment
        node = mesh.add(*ca.flags(1), *FRONT)
        deploy_shop(ca, node)
        yield ca, node


def stop_daemon(node: Daemon, how: signal.Signals = signal.SIGTERM) -> None:
    """Wait until all its threads have ended, because it releases its lock before its sockets."""
    with os.fdopen(process_descriptor(node.pid), "rb") as process:
        ended = select.poll()
        ended.register(process, select.POLLIN)
        node.signal_daemon(how)
        wait_until("the daemon is gone", lambda: ended.poll(0))


def start_daemon(node: Daemon, *flags: str) -> None:
    done = node.up(*flags)
    assert done.status == 0, done.err


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False


def test_text_is_compressed_and_its_etag_still_matches(ca: Pebble, node: Daemon) -> None:
    assert "Caddy (HTTP/1.1, HTTP/2, HTTP/3)" in node.run("status").out
    decoders = {"gzip": gzip.decompress, "zstd": lambda data: zstandard.decompress(data, len(SCRIPT))}
    with closing(connect(ca, node)) as connection:
        for name, decode in decoders.items():
            connection.request("GET", "/script", headers={"Accept-Encoding": name})
            response = connection.getresponse()
            body = response.read()
            assert (response.getheader("content-encoding"), decode(body)) == (name, SCRIPT)
            assert len(body) < len(SCRIPT) / 10
            assert response.getheader("alt-svc").startswith(f'h3=":{ca.https_port}"')
            assert ask(ca, node, if_match=response.getheader("etag"))[1]["if-match"] == '"one"'
    with pytest.raises(ssl.SSLError):
        ca.handshake(node, "other.test")


@pytest.mark.parametrize(
    ("source", "headers", "visitor", "is_inside"),
    [
        (INSIDE, {}, INSIDE, True),
        (OUTSIDE, {}, OUTSIDE, False),
        (OUTSIDE, {"x_forwarded_for": INSIDE, "x_forwarded_proto": "http", "x_forwarded_host": "a"}, OUTSIDE, False),
        (OUTSIDE, {"x_freecloud_peer": INSIDE, "x_freecloud_visitor": INSIDE}, OUTSIDE, False),
        (OUTSIDE, {"x_freecloud_peer": PROXY, "x_forwarded_for": INSIDE}, OUTSIDE, False),
        (OUTSIDE, {"connection": "x-freecloud-peer, x-forwarded-for"}, OUTSIDE, False),
        (INSIDE, {"x_forwarded_for": "203.0.113.5"}, INSIDE, False),  # an undeclared proxy
        (INSIDE, {"via": "1.1 tunnel"}, INSIDE, False),
        (PROXY, {"x_forwarded_for": f"{INSIDE}, 203.0.113.5"}, "203.0.113.5", False),
        (PROXY, {"x_forwarded_for": INSIDE}, INSIDE, True),
    ],
)
def test_apps_and_access_rules_see_the_same_visitor_as_without_caddy(
    ca: Pebble, mesh: Cluster, source: str, headers: dict[str, str], visitor: str, is_inside: bool
) -> None:
    for node in mesh.nodes[:2]:
        for host in (SHOP, "admin.localhost", "guarded.localhost"):
            wait_until("the app answers", lambda node=node, host=host: ask(ca, node, host=host)[0] == 200)
    seen, built_in = (ask(ca, node, "/a%2Fb?c={d}", source=source, **headers)[1] for node in mesh.nodes[:2])
    assert seen == built_in
    assert (seen["x-forwarded-for"], seen["x-forwarded-proto"]) == (visitor, "https")
    for node in mesh.nodes[:2]:
        assert ask(ca, node, source=source, host="admin.localhost", **headers)[0] == (200 if is_inside else 404)
        assert ask(ca, node, source=source, host="guarded.localhost", **headers)[0] == (200 if is_inside else 403)


@pytest.mark.nightly
@pytest.mark.skipif(chromium_path() is None, reason="needs Chromium")
@pytest.mark.parametrize("protocol", ["h2", "h3"])
def test_chromium_keeps_ten_tabs_with_event_streams_through_a_reload(ca: Pebble, node: Daemon, protocol: str) -> None:
    key = ca.served(node, SHOP).public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    trust = f"--ignore-certificate-errors-spki-list={base64.b64encode(hashlib.sha256(key).digest()).decode()}"
    origin = f"{SHOP}:{ca.https_port}"
    with chromium(flags=(trust,), quic_origin=origin if protocol == "h3" else "") as browser:
        profile = browser.new_context()
        tabs = [profile.new_page() for _ in range(10)]
        for tab in tabs:
            tab.goto(f"https://{origin}/page")
            expect(tab).to_have_title("open")
            assert tab.evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol") == protocol
        assert node.run("domains", "add", f"{protocol}.test", "--app", "shop").status == 0
        wait_until("Caddy has reloaded", lambda: ca.served(node, f"{protocol}.test"))
        tabs[0].reload()
        expect(tabs[0]).to_have_title("open")
        assert ask(ca, node, body=f"news by {protocol}")[0] == 200
        for tab in tabs:
            expect(tab).to_have_title(f"news by {protocol}")
        assert tabs[0].evaluate(ECHO) == "hello"


@contextmanager
def repeating(*senders: Callable[[], object]) -> Iterator[Callable[[], None]]:
    """Call each sender in a loop, in its own thread. Yield a function that waits until each has finished 20 more."""
    done, counts = threading.Event(), [0] * len(senders)

    def repeat(number: int) -> None:
        while not done.is_set():
            senders[number]()
            counts[number] += 1

    def advance() -> None:
        before = list(counts)
        wait_until(
            "the clients go on",
            lambda: (
                any(run.done() for run in runs)
                or all(now > then + 20 for now, then in zip(counts, before, strict=True))
            ),
        )

    with ThreadPoolExecutor(len(senders)) as pool:
        runs = [pool.submit(repeat, number) for number in range(len(senders))]
        try:
            yield advance
        finally:
            done.set()
    for run in runs:
        run.result()


@pytest.mark.nightly
@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL], ids=lambda how: how.name)
def test_a_restart_of_the_daemon_fails_no_get_and_repeats_no_post(
    ca: Pebble, node: Daemon, how: signal.Signals
) -> None:
    caddy, run, numbers = wait_for_front(node)["pid"], node.pid, itertools.count()
    hosts = (SHOP, "admin.localhost")
    outcomes: dict[int, tuple[str, int | str]] = {}

    def sender(stack: ExitStack, host: str, method: str, *, keeps_alive: bool = True) -> Callable[[], None]:
        kept = []
        stack.callback(lambda: kept and kept.pop().close())

        def send() -> None:
            connection, number = kept.pop() if kept else connect(ca, node), next(numbers)
            try:
                connection.request(method, "/", f"{run} {number}" if method == "POST" else None, {"Host": host})
                response = connection.getresponse()
                response.read()
                outcomes[number] = method, response.status
            except ConnectionError, IncompleteRead:  # the app writes the head and the body separately
                outcomes[number] = method, "cut off"
            if keeps_alive and outcomes[number][1] != "cut off":
                kept.append(connection)
            else:
                connection.close()

        return send

    with ExitStack() as stack:
        senders = [sender(stack, host, method) for host in hosts for method in ("GET", "POST")]
        with repeating(*senders, sender(stack, SHOP, "GET", keeps_alive=False)) as advance:
            advance()
            answered_before = set(outcomes.copy())
            stop_daemon(node, how)
            assert is_caddy(ca, node)
            while_stopping = set(range(next(numbers))) - answered_before
            start_daemon(node)
            advance()
    arrived = Counter(text for host in hosts for text in ask(ca, node, "/posts", host=host)[1])
    assert set(arrived.values()) == {1}
    assert all(f"{run} {number}" in arrived for number, outcome in outcomes.items() if outcome == ("POST", 200))
    # A killed daemon's connections close one by one, so one client can lose a POST on each that Caddy kept open.
    failed = {number: outcome for number, outcome in outcomes.items() if outcome[1] != 200}
    assert failed.keys() <= (while_stopping if how is signal.SIGKILL else set()), failed
    assert set(failed.values()) <= {("POST", 502), ("POST", "cut off"), ("GET", "cut off")}
    assert wait_for_front(node)["pid"] == caddy


def test_no_private_key_reaches_the_disk_and_caddy_has_no_port_of_its_own(ca: Pebble, node: Daemon) -> None:
    # A PKCS #8 key on the curve P-256 begins like this. The node's own keys are of another type.
    words = {"key": "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEH", "domain": SHOP}
    assert found_on_disk(node.home, words) == {"domain"}
    process = Path(f"/proc/{wait_for_front(node)['pid']}")
    assert (process / "environ").read_bytes().split(b"\0")[1:] == [b"HOME=/dev/null", b""], "it has no other folder"
    assert {path.stat().st_mode & 0o777 for path in (node.home / "run").iterdir()} == {0o600}
    sockets = {os.path.realpath(each).rpartition("/")[2] for each in (process / "fd").iterdir()}
    ports = {
        int(columns[1].rpartition(":")[2], 16)
        for table in ("tcp", "tcp6", "udp", "udp6")
        for columns in map(str.split, (process / "net" / table).read_text().splitlines()[1:])
        if f"socket:[{columns[9]}]" in sockets
    }
    assert ports == {ca.https_port}


def test_caddy_asks_no_ocsp_responder(ca: Pebble, node: Daemon, responder: socket.socket) -> None:
    assert is_caddy(ca, node)
    assert ca.ocsp_url.encode() in ca.served(node, SHOP).tbs_certificate_bytes
    with pytest.raises(BlockingIOError):
        responder.accept()


def test_the_built_in_listener_serves_while_caddy_keeps_failing(ca: Pebble, node: Daemon) -> None:
    caddy, obstacle = wait_for_front(node)["pid"], node.home / "run" / "ingress.sock"
    obstacle.unlink()
    obstacle.mkdir()  # every further start fails
    os.kill(caddy, signal.SIGKILL)
    wait_until("a new start has failed", lambda: "cannot start Caddy" in node.status()["front"]["problem"])
    assert (ask(ca, node)[0], is_caddy(ca, node)) == (200, False)
    assert "the built-in listener serves HTTPS until a retry of Caddy succeeds" in node.run("status").err
    assert "the built-in listener serves HTTPS: Caddy stopped: it exited with signal 9" in node.run("events").out
    obstacle.rmdir()
    wait_for_front(node)
    assert is_caddy(ca, node)
    assert not [warning for warning in node.status()["warnings"] if "Caddy" in warning]


@pytest.mark.nightly
def test_caddy_ends_with_front_off_and_with_down(ca: Pebble, node: Daemon) -> None:
    caddy = wait_for_front(node)["pid"]
    stop_daemon(node)
    start_daemon(node, "--front", "off")
    assert (is_running(caddy), "front" in node.status()) == (False, False)
    assert not wait_until("the port answers", lambda: [is_caddy(ca, node)])[0]
    stop_daemon(node)
    start_daemon(node, *FRONT)
    caddy = wait_for_front(node)["pid"]
    assert node.run("down", "--now").status == 0
    assert not is_running(caddy)
    with pytest.raises(ConnectionRefusedError):
        connect(ca, node)
    start_daemon(node)
    wait_for_front(node)


@pytest.mark.nightly
def test_a_websocket_survives_a_renewal(tmp_path: Path) -> None:
    with one_node(tmp_path, with_caddy(), lifetime_s=24) as (ca, node):
        wait_for_front(node)
        old, stream = ca.served(node, SHOP), ca.handshake(node, SHOP)
        upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13"
        key = base64.b64encode(bytes(16)).decode()
        stream.sendall(
            f"GET /socket HTTP/1.1\r\nHost: {SHOP}\r\n{upgrade}\r\nSec-WebSocket-Key: {key}\r\n\r\n".encode()
        )
        answer = stream.recv(4096)
        assert answer.startswith(b"HTTP/1.1 101") and b"Caddy" in answer
        with closing(WebSocket(stream)) as websocket:
            websocket.send("before")
            assert websocket.receive() == "before"
            wait_until("Caddy presents the renewed certificate", lambda: ca.served(node, SHOP) != old)
            assert ask(ca, node)[0] == 200
            websocket.send("after")
            assert websocket.receive() == "after"


def test_without_caddy_the_built_in_listener_serves_and_status_says_why(tmp_path: Path) -> None:
    with one_node(tmp_path, {"FREECLOUD_PACKAGE_MIRROR": "none"}) as (ca, node):
        if wait_until("the front has started", lambda: {node.status()["front"]["state"]} - {"starting"}) == {"serving"}:
            pytest.skip("this machine has a Caddy of its own")
        assert (ask(ca, node)[0], is_caddy(ca, node)) == (200, False)
        shown = node.run("status")
        assert "the built-in listener, because Caddy failed (HTTP/1.1)" in shown.out
        assert "need caddy 2.11.1 or later" in shown.err and "/usr/local/bin/caddy" in shown.err


@pytest.mark.nightly
def test_a_node_installs_caddy_and_does_without_a_udp_port_that_is_taken(tmp_path: Path) -> None:
    with package_cache() as cache, one_node(tmp_path, cache.environment) as (ca, node):
        caddy = wait_for_front(node, limit_s=200)["pid"]
        assert "from conda-forge for HTTPS" in node.run("events").out
        assert node.run("down", "--now").status == 0
        with socket.socket(type=socket.SOCK_DGRAM) as other:
            other.bind(("127.0.0.1", ca.https_port))
            start_daemon(node)
            front = wait_for_front(node)
        assert (front["protocols"], front["pid"] == caddy) == (["HTTP/1.1", "HTTP/2"], False)
        assert "address already in use" in front["problem"] and front["problem"] in node.status()["warnings"]
        assert is_caddy(ca, node)


@pytest.mark.nightly
def test_an_early_caddy_serves_no_http3_and_a_restart_replaces_it_with_a_later_one(tmp_path: Path) -> None:
    def alt_svc() -> str | None:
        with closing(connect(ca, node)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().getheader("alt-svc")

    with one_node(tmp_path, with_caddy("2.11.2")) as (ca, node):
        front = wait_for_front(node)
        assert (front["protocols"], is_caddy(ca, node), alt_svc()) == (["HTTP/1.1", "HTTP/2"], True, None)
        assert "Caddy before 2.11.3" in front["problem"] and front["problem"] in node.status()["warnings"]

        stop_daemon(node)
        node.environment |= with_caddy("2.11.8")
        start_daemon(node)
        wait_until("another Caddy serves", lambda: node.status()["front"]["pid"] not in (None, front["pid"]))
        assert (is_running(front["pid"]), node.status()["front"]["problem"]) == (False, "")
        assert alt_svc().startswith("h3=")


@pytest.mark.nightly
def test_a_caddy_that_hangs_is_replaced_and_one_without_a_daemon_ends(tmp_path: Path) -> None:
    with one_node(tmp_path, with_caddy()) as (ca, node):
        hung = wait_for_front(node)["pid"]
        os.kill(hung, signal.SIGSTOP)
        threads = Path(f"/proc/{hung}/task")
        wait_until("Caddy has stopped", lambda: all(") T " in each.read_text() for each in threads.glob("*/stat")))
        assert ask(ca, node)[0] == 200, "the connection waits in the accept queue for the built-in listener"
        wait_until("another Caddy serves", lambda: node.status()["front"]["pid"] not in (None, hung))
        assert (is_running(hung), "Caddy does not answer" in node.run("events").out) == (False, True)

        with ThreadPoolExecutor() as pool:
            caddy, lost = wait_for_front(node)["pid"], pool.submit(ask, ca, node, "/hang", "once")
            wait_until("the app has the POST", lambda: ask(ca, node, "/posts")[1] == ["once"])
            node.kill_daemon()
            assert lost.result()[0] == 502
        wait_until("Caddy ends", lambda: not is_running(caddy), limit_s=120)
        wait_until("the shim ends", lambda: not (node.home / "run" / "front.sock").exists())
        with pytest.raises(ConnectionRefusedError):
            connect(ca, node)
