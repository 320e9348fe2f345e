"""Joining and linking through nginx and tinyproxy, in a network of the test's own."""

from __future__ import annotations

import select
import shutil
import socket
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest
from wsproto.frame_protocol import FrameProtocol, Opcode

from daemon.config.home import Home
from mesh.security.invite import decode_token, encode_token
from mesh.transports.address import LINK_PATH, link_address
from tests.e2e.cluster import WAIT_S, Cluster, wait_until
from tests.e2e.edges import Authority
from tests.e2e.internet import INGRESS_PORT, Internet, Machine, Node, internet, missing

MISSING = missing()
pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(MISSING), reason=f"a test network: {MISSING}")]

TAP_PORT = 7000
PASSWORD = "hunter2-secret"
MARKER = "plaintext-marker"


@pytest.fixture
def net() -> Iterator[Internet]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with internet(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder)


@contextmanager
def tap(machine: Machine) -> Iterator[list[tuple[bytearray, bytearray]]]:
    """Forward `TAP_PORT` to the ingress, and record the request and response bytes of each connection."""
    listener = machine.namespace.call(lambda: socket.create_server(("127.0.0.1", TAP_PORT)))
    recorded: list[tuple[bytearray, bytearray]] = []
    ends: dict[socket.socket, tuple[socket.socket, bytearray]] = {}
    stop = threading.Event()

    def forward(source: socket.socket) -> None:
        sink, record = ends[source]
        with suppress(ConnectionError):
            if piece := source.recv(65536):
                record += piece
                sink.sendall(piece)
                return
        for end in (source, sink):
            del ends[end]
            end.close()

    def run() -> None:
        while not stop.is_set():
            for ready in select.select([listener, *ends], [], [], 0.1)[0]:
                if ready is listener:
                    edge, node = listener.accept()[0], machine.connect("127.0.0.1", INGRESS_PORT)
                    recorded.append((bytearray(), bytearray()))
                    ends.update({edge: (node, recorded[-1][0]), node: (edge, recorded[-1][1])})
                elif ready in ends:
                    forward(ready)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield recorded
    finally:
        stop.set()
        thread.join()
        for end in (listener, *ends):
            end.close()


def unmasked(wire: bytes, *, from_client: bool) -> bytes:
    frames = FrameProtocol(client=not from_client, extensions=[])
    frames.receive_bytes(wire.partition(b"\r\n\r\n")[2])
    return b"".join(frame.payload for frame in frames.received_frames() if frame.opcode is Opcode.BINARY)


def record_types(payload: bytes) -> list[int]:
    types, start = [], 0
    while start + 5 <= len(payload):
        types.append(payload[start])
        start += 5 + int.from_bytes(payload[start + 3 : start + 5], "big")
    return types


def start_gateway(net: Internet, machine: Machine, url: str) -> Node:
    gateway = net.node(machine, "gateway")
    done = gateway.up("--public-url", url, "--ingress", f"127.0.0.1:{INGRESS_PORT}")
    assert done.status == 0, done.err
    return gateway


def invite(node: Node, *flags: str) -> str:
    done = node.run("invite", "--uses", "2", *flags)
    assert (done.status, done.err) == (0, "")
    return done.out.strip()


def labels_of(node: Node, name: str) -> dict[str, str]:
    labels: dict[str, str] = next(row for row in node.client.get("/v1/nodes")["nodes"] if row["name"] == name)["labels"]
    return labels


def test_a_laptop_joins_through_a_proxy_and_the_edge_sees_only_ciphertext(net: Internet) -> None:
    server = net.machine("open")
    url = net.edge(server, TAP_PORT).url
    laptop = net.node(net.machine("proxy-only", login=("me", PASSWORD)), "laptop")
    with tap(server) as recorded:
        gateway = start_gateway(net, server, url)
        done = laptop.join(invite(gateway), "--zone", MARKER)
        assert done.status == 0, done.err
        assert laptop.run("nodes", "label", "gateway", f"note={MARKER}").status == 0
        wait_until("both have the label", lambda: all(labels_of(node, "gateway") for node in (gateway, laptop)))
        server.fetch(f"{url}/{MARKER}")

    links = [pair for pair in recorded if pair[0].startswith(f"GET {LINK_PATH} ".encode()) and pair[1]]
    assert len(links) >= 2, "the join and the link"
    assert sum(MARKER.encode() in request for request, _ in recorded) == 1, "the tap sees a plain request"
    encrypted_records = 0
    for request, response in links:
        for payload in (unmasked(bytes(request), from_client=True), unmasked(bytes(response), from_client=False)):
            assert MARKER.encode() not in payload and b"laptop" not in payload
            hello, *later = record_types(payload) or [22]
            assert hello == 22 and set(later) <= {20, 23}, "one TLS hello, then only encrypted records"
            encrypted_records += later.count(23)
    assert encrypted_records > 20
    assert PASSWORD not in done.out + done.err + Home(laptop.home).daemon_log.read_text()


@pytest.mark.nightly
def test_join_names_the_proxy_or_edge_and_its_fault(net: Internet) -> None:
    server, office = net.machine("open"), net.machine("proxy-only", login=("me", PASSWORD))
    host = server.site.public_address
    token = decode_token(invite(start_gateway(net, server, net.edge(server).url)))
    home, clerk = net.node(net.machine("cone"), "home"), net.node(office, "clerk")

    def refusal(node: Node, url: str, **environment: str) -> str:
        pin = replace(token.pins[0], addresses=(token.pins[0].addresses[0], link_address(url)))
        node.environment = node.machine.environment | environment
        done = node.join(encode_token(replace(token, pins=(pin,))))
        assert done.status == 5 and done.err.count("\n") == 1, done.err
        assert "hunter" not in done.err + Home(node.home).daemon_log.read_text()
        return done.err

    locations = {
        f"proxy_pass http://127.0.0.1:{INGRESS_PORT};": "proxy_set_header Upgrade $http_upgrade",
        "default_type text/html; return 200 '<title>Sign in</title>';": 'sent a web page titled "Sign in"',
        "return 302 https://login.example/?session=1;": "redirected the request to https://login.example/ (HTTP 302",
        "return 404;": "HTTP 404 Not Found",
        "return 444;": "closed the connection without a response",
    }
    for port, (location, expected) in enumerate(locations.items(), 8443):
        said = refusal(home, net.edge(server, listen=port, location=location).url)
        assert f"the edge {host}:{port}" in said and expected in said

    (net.folder / "other").mkdir()
    other_authority = str(Authority(net.folder / "other").path)
    assert f"the edge {host} is not trusted" in refusal(home, f"https://{host}", SSL_CERT_FILE=other_authority)

    proxy = office.environment["HTTPS_PROXY"].rpartition("@")[2]
    name = f"the proxy {proxy} (HTTPS_PROXY)"
    assert f"{name} requires a user name and password" in refusal(clerk, f"https://{host}", HTTPS_PROXY=proxy)
    assert f"{name} rejected the user name" in refusal(clerk, f"https://{host}", HTTPS_PROXY=f"me:hunter3@{proxy}")
    assert f"{name} does not allow CONNECT to {host}:8443" in refusal(clerk, f"https://{host}:8443")
    assert f"{name} could not connect to {host[:-1]}1:443" in refusal(clerk, f"https://{host[:-1]}1")
    assert "if this network needs a proxy, set HTTPS_PROXY" in refusal(clerk, f"https://{host}", NO_PROXY=host)


@pytest.mark.nightly
def test_a_join_waits_for_a_gateway_that_starts_late_and_a_restart_needs_no_token(net: Internet) -> None:
    server = net.machine("open")
    url = net.edge(server).url
    gateway = start_gateway(net, server, url)
    token = invite(gateway)
    gateway.kill_daemon()
    machine = net.machine("proxy-only")
    assert net.node(machine, "unrelated").up().status == 0  # it has the loopback port that the token names
    laptop = net.node(machine, "laptop")
    with laptop.begin("join", token, "--name", "laptop") as joining:
        assert joining.stderr is not None
        try:
            progress = next(line for line in joining.stderr if line.startswith("waiting for "))
            assert url in progress and "HTTP 502" in progress
            assert gateway.up().status == 0
            assert "ready\n" in joining.stderr
        finally:
            joining.terminate()
            joining.wait(WAIT_S)
    assert laptop.up().status == 0
    wait_until("both see both", lambda: Cluster.alive(gateway) == Cluster.alive(laptop) == 2)


@pytest.mark.nightly
def test_a_second_home_joins_through_an_untrusted_gateway(net: Internet) -> None:
    first = net.node(net.machine("cone"), "first")
    assert first.up().status == 0
    container = net.machine("hosted")
    added = first.run("nodes", "add", "--provider", "manual", "--url", net.edge(container).url)
    assert added.status == 0, added.err
    hosted = net.node(container, "hosted")
    hosted.environment |= dict(line.split("=", 1) for line in added.out.splitlines()) | {"PORT": str(INGRESS_PORT)}
    done = hosted.run("up", "--detach")
    assert done.status == 0, done.err

    assert "only on this machine" in first.run("invite", "--untrusted").err
    second = net.node(net.machine("symmetric"), "second")
    done = second.join(invite(first))
    assert done.status == 0, done.err
    wait_until("the second home can write", lambda: second.run("nodes", "label", "first", "seen=yes").status == 0)
    assert labels_of(first, "first") == {"seen": "yes"}
