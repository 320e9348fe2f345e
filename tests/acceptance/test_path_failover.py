"""The path in use is cut while clients write: the next path takes over, and no acknowledged write is lost."""

from __future__ import annotations

import io
import random
import shutil
import tempfile
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from itertools import combinations, count
from pathlib import Path

import psycopg
import pytest

from daemon.files.object_paths import path_of
from mesh.errors import FreecloudError
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.edges import Edge
from tests.e2e.hosted import Service
from tests.e2e.internet import Internet, Node, internet, missing
from tests.tiers import sized

MISSING = missing()
pytestmark = [
    pytest.mark.root,
    pytest.mark.default_timing,
    pytest.mark.skipif(bool(MISSING), reason=f"the test internet: {MISSING}"),
]

MESH_PORT = 6700
DROP_MESH_PORT = f"""
table inet mesh_port {{
  chain arriving {{ type filter hook input priority -10; tcp dport {MESH_PORT} drop; }}
  chain leaving {{ type filter hook output priority -10; tcp sport {MESH_PORT} drop; }}
}}
"""


@pytest.fixture
def net() -> Iterator[Internet]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with internet(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def succeed(done) -> str:
    assert done.status == 0, done.err
    return done.out


def start_gateway(net: Internet, *, has_tcp: bool = False) -> tuple[Node, Edge]:
    gateway = net.node(net.machine("open"), "gateway")
    edge = net.edge(gateway.machine)
    listen = ("--listen", f"{gateway.machine.address}:{MESH_PORT}") if has_tcp else ()
    succeed(gateway.up("--public-url", edge.url, *listen))
    return gateway, edge


def join_homes(net: Internet, *kinds: str, flags: tuple[str, ...] = ()) -> list[Node]:
    token = net.cluster.token(uses=len(kinds))
    homes = [net.node(net.machine(kind), f"home{number}") for number, kind in enumerate(kinds)]
    for home in homes:
        succeed(home.join(token, *flags))
    net.cluster.wait_voters()
    return homes


def link(node: Node, peer: Node) -> dict:
    links = node.client.get("/v1/links", node=node.name)["links"]
    return next((one for one in links if {one["node"], one["peer"]} == {node.name, peer.name}), {})


def wait_for(transport: str, node: Node, peer: Node) -> None:
    wait_until(f"{transport} from {node.name} to {peer.name}", lambda: link(node, peer).get("transport") == transport)


def events(nodes: Iterable[Daemon], *kinds: str) -> list[str]:
    return [
        f"{node.name}: {event['text']}"
        for node in nodes
        for event in node.client.lines("GET", "/v1/events", query={"follow": 0})
        if event["kind"] in kinds
    ]


def content_of(number: int) -> bytes:
    return random.Random(number).randbytes(200_000)


class Writes:
    """Rows and files that one node writes without a pause, and which of them it acknowledged."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.stop = threading.Event()
        self.rows: list[int] = []
        self.files: list[int] = []

    def write_rows(self) -> None:
        numbers = count()
        while not self.stop.wait(0.02):
            with suppress(psycopg.Error), connect(self._node) as connection:  # such a row may or may not exist
                while not self.stop.wait(0.02):
                    connection.execute("INSERT INTO notes VALUES (%s)", (number := next(numbers),))
                    self.rows.append(number)

    def write_files(self) -> None:
        numbers = count()
        while not self.stop.wait(0.2):
            number = next(numbers)
            with suppress(FreecloudError):  # such a file may or may not exist
                self._node.client.send_file("PUT", path_of("files", str(number)), io.BytesIO(content_of(number)))
                self.files.append(number)

    def wait_for_more(self) -> None:
        rows, files = len(self.rows), len(self.files)
        wait_until("more rows and files", lambda: len(self.rows) > rows + 1 and len(self.files) > files + 1)


@contextmanager
def writing(writer: Node, reader: Node) -> Iterator[Writes]:
    """Write through one node during the block, and then read every acknowledged write through another."""
    succeed(writer.run("db", "query", "CREATE TABLE notes (number integer PRIMARY KEY)"))
    writer.client.call("PUT", "/v1/buckets/files")
    writes = Writes(writer)
    with ThreadPoolExecutor(2) as pool:
        running = [pool.submit(writes.write_rows), pool.submit(writes.write_files)]
        try:
            writes.wait_for_more()
            yield writes
            writes.wait_for_more()
        finally:
            writes.stop.set()
    for each in running:
        each.result()
    with connect(reader) as connection:
        assert set(writes.rows) <= {number for (number,) in connection.execute("SELECT number FROM notes")}
    for number in writes.files:
        assert b"".join(reader.client.content("GET", path_of("files", str(number)))) == content_of(number)


@pytest.mark.nightly
def test_a_websocket_takes_over_from_tcp_that_is_silently_dropped(net):
    gateway, _ = start_gateway(net, has_tcp=True)
    homes = join_homes(net, "cone", "symmetric")
    for home in homes:
        wait_for("tcp", home, gateway)
    with writing(*homes):
        gateway.machine.namespace.run("nft", "-f", "-", stdin=DROP_MESH_PORT)
        for home in homes:
            wait_for("websocket", home, gateway)
    wait_for("relay", *homes)
    assert not events(net.cluster.nodes, "refused.stranger", "refused.method")


@pytest.mark.nightly
def test_an_edge_that_reloads_or_restarts_marks_no_node_down(net):
    _, edge = start_gateway(net)
    homes = join_homes(net, "cone", "proxy-only")
    wait_for("relay", *homes)
    with writing(*homes) as writes:
        edge.reload()
        writes.wait_for_more()
        edge.stop()
        edge.start()
        writes.wait_for_more()
        wait_for("relay", *homes)
    assert not events(net.cluster.nodes, "node.down")


@pytest.mark.nightly
def test_another_gateway_relays_when_the_edge_in_use_is_killed(net):
    first, first_edge = start_gateway(net)
    second = net.node(net.machine("open"), "second")
    second_edge = net.edge(second.machine)
    succeed(second.join(net.cluster.token(), "--public-url", second_edge.url))
    homes = join_homes(net, "cone", "symmetric", "proxy-only")[1:]
    wait_for("relay", *homes)
    with writing(*homes):
        edge, spare = (first_edge, second) if link(*homes)["via"] == first.name else (second_edge, first)
        edge.stop()
        wait_until("the other gateway relays", lambda: link(*homes).get("via") == spare.name)


@pytest.mark.nightly
def test_the_relay_takes_over_from_webrtc_until_udp_passes_again(net):
    start_gateway(net)
    one, other = join_homes(net, "cone", "cone", flags=("--stun", net.stun))
    wait_for("webrtc", one, other)
    with writing(one, other) as writes:
        one.machine.block(udp=True)
        wait_for("relay", one, other)
        writes.wait_for_more()
        one.machine.unblock()
        wait_for("webrtc", one, other)
    assert not events(net.cluster.nodes, "node.down")


@pytest.mark.nightly
@pytest.mark.parametrize("delay_ms", [75, 300])
def test_distant_homes_keep_their_leader_through_an_untrusted_gateway(net, delay_ms):
    homes = [net.node(net.machine("cone", delay_ms=delay_ms), f"home{number}") for number in range(3)]
    succeed(homes[0].up())
    with closing(Service.add(net, homes[0], "hosted")) as service:
        service.start()
        wait_until("a link to the gateway", lambda: homes[0].client.get("/v1/nodes/hosted")["state"] == "alive")
        for home in homes[1:]:
            succeed(home.join(net.cluster.token()))
        wait_until("all vote", lambda: all(len(home.status()["quorum"]["voters"]) == 3 for home in homes))
        for pair in combinations(homes, 2):
            wait_for("relay", *pair)
        with writing(*homes[1:]) as writes:
            for _ in range(sized(3, full=20)):
                writes.wait_for_more()
        assert not events(homes, "leader.lost", "node.down", "refused.method")
        homes[0].destroy()
        wait_until("a new leader", lambda: homes[1].status()["quorum"]["leader"] in ("home1", "home2"))
        with connect(homes[1]) as connection:
            connection.execute("INSERT INTO notes VALUES (-1)")
