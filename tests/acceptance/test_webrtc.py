"""WebRTC between real daemons in the test internet, with coturn as the STUN server."""

from __future__ import annotations

import io
import json
import os
import shutil
import signal
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from bench.processes import processes
from daemon.config.home import Home
from mesh.errors import FreecloudError
from tests.e2e.cluster import WAIT_S, wait_until
from tests.e2e.internet import INGRESS_PORT, LAN, STUN_ADDRESS, Internet, Machine, Node, internet, missing
from tests.tiers import sized

MESH_PORT = 6700
BUCKET = "/v1/buckets/files"

# Bytes 4 to 7 of every STUN packet, which includes ICE's checks, are the magic cookie.
COUNTERS = f"""
table inet watch {{
  counter names {{ }}
  counter stun_server {{ }}
  counter stun_lan {{ }}
  counter stun_elsewhere {{ }}
  chain leaving {{
    type filter hook output priority -20;
    meta l4proto {{ tcp, udp }} th dport {{ 53, 5353 }} counter name names accept
    meta l4proto udp @th,96,32 0x2112a442 ip daddr {STUN_ADDRESS} counter name stun_server accept
    meta l4proto udp @th,96,32 0x2112a442 ip daddr {LAN}.0/24 counter name stun_lan accept
    meta l4proto udp @th,96,32 0x2112a442 counter name stun_elsewhere
  }}
}}
"""


@pytest.fixture
def net() -> Iterator[Internet]:
    if why := missing():
        pytest.skip(why)
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with internet(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def start_hub(net: Internet, *, gateway: bool = False) -> Node:
    hub = net.node(net.machine(), "hub")
    address = hub.machine.address
    public = ("--ingress", f"0.0.0.0:{INGRESS_PORT}", "--public-url", f"http://{address}:{INGRESS_PORT}")
    done = hub.up(*(public if gateway else ("--listen", f"{address}:{MESH_PORT}")))
    assert done.status == 0, done.err
    return hub


def join(net: Internet, machine: Machine, name: str, *flags: str, on_loopback: bool = False) -> Node:
    """Join from a machine whose packets are counted. Discovery is off, so that any mDNS would be aioice's."""
    machine.namespace.run("nft", "-f", "-", stdin=COUNTERS)
    node = net.node(machine, name)
    listen = () if on_loopback else ("--listen", f"{machine.address}:{MESH_PORT}")
    done = node.join(net.cluster.token(), "--discovery", "none", *listen, *flags)
    assert done.status == 0, done.err
    return node


def two_homes(net: Internet, kind: str = "cone", delay_ms: float = 0) -> tuple[Node, Node, Node]:
    hub = start_hub(net)
    a = join(net, net.machine("cone", delay_ms=delay_ms), "a", "--stun", net.stun)
    return hub, a, join(net, net.machine(kind), "b", "--stun", net.stun)


def packets(node: Node) -> dict[str, int]:
    listed = json.loads(node.machine.namespace.run("nft", "-j", "list", "counters"))["nftables"]
    return {one["counter"]["name"]: one["counter"]["packets"] for one in listed if "counter" in one}


def wait_for(transport: str, a: Node) -> None:
    def current() -> list[str]:
        return [link["transport"] for link in a.client.get("/v1/links")["links"] if link["peer"] == "b"]

    wait_until(f"a and b are linked by {transport}", lambda: current() == [transport])


def wait_for_reason(node: Node, peer: str, words: str) -> None:
    def is_shown() -> bool:
        shown = " ".join(node.run("nodes", "why", peer).out.split())
        assert words in shown, shown
        return True

    wait_until("`nodes why` gives the reason", is_shown, poll_s=0.5)


def children(node: Node) -> list[int]:
    daemon = node.pid
    return [one.pid for one in processes().values() if one.parent == daemon and "mesh.webrtc.child" in one.words]


def put(node: Node, key: str, content: bytes) -> None:
    node.client.send_file("PUT", f"{BUCKET}/{key}", io.BytesIO(content), timeout=4 * WAIT_S)


def get(node: Node, key: str) -> bytes:
    return b"".join(node.client.content("GET", f"{BUCKET}/{key}", timeout=4 * WAIT_S))


def without_hub(net: Internet, hub: Node, a: Node) -> None:
    """Kill the relay. The two homes remain a majority only if their link is direct."""
    net.cluster.wait_voters()
    a.client.call("PUT", BUCKET)
    hub.destroy()
    net.cluster.leader()
    wait_until("a write succeeds", lambda: put(a, "first", b"first") is None)


def test_two_cone_nats_go_direct_and_outlive_their_relay(net: Internet) -> None:
    hub, a, b = two_homes(net)
    wait_for("webrtc", a)
    assert (len(children(a)), len(children(b)), len(children(hub))) == (1, 1, 0)
    without_hub(net, hub, a)
    content = os.urandom(2_000_000)
    put(a, "photo", content)
    assert get(b, "photo") == content
    for node in (a, b):
        counted = packets(node)
        assert counted["stun_server"] and counted["stun_elsewhere"] and not counted["names"]
        assert "Traceback" not in Home(node.home).daemon_log.read_text()


@pytest.mark.nightly
def test_without_a_stun_server_a_lan_goes_direct_and_nothing_else_is_contacted(net: Internet) -> None:
    start_hub(net, gateway=True)
    home = net.machine("cone")
    a, b = join(net, home, "a", on_loopback=True), join(net, net.neighbour(home), "b", on_loopback=True)
    wait_for("webrtc", a)
    for node in (a, b):
        counted = packets(node)
        assert counted.pop("stun_lan")
        assert counted == {"names": 0, "stun_server": 0, "stun_elsewhere": 0}


@pytest.mark.nightly
def test_a_mesh_without_a_gateway_or_stun_server_does_not_try(net: Internet) -> None:
    start_hub(net)
    a, b = join(net, net.machine("cone"), "a"), join(net, net.machine("cone"), "b")
    wait_for("relay", a)
    for node, peer in ((a, "b"), (b, "a")):
        wait_for_reason(node, peer, "--stun")
        assert not children(node)
        assert not any(packets(node).values())


@pytest.mark.nightly
def test_a_symmetric_nat_stays_on_the_relay_and_the_children_end(net: Internet) -> None:
    _, a, b = two_homes(net, "symmetric")
    wait_for_reason(a, "b", "the NAT in front of b uses random ports")
    wait_for_reason(b, "a", "the NAT in front of b uses random ports")
    wait_for("relay", a)
    wait_until("both children have ended", lambda: not children(a) + children(b), limit_s=4 * WAIT_S)


@pytest.mark.nightly
def test_without_udp_no_child_is_started(net: Internet) -> None:
    start_hub(net)
    blocked = net.machine("symmetric")
    blocked.block(udp=True)
    a, b = join(net, net.machine("cone"), "a", "--stun", net.stun), join(net, blocked, "b", "--stun", net.stun)
    wait_for_reason(a, "b", "the STUN server did not answer b, so UDP is probably blocked")
    assert not children(a) + children(b)


@pytest.mark.nightly
def test_a_node_with_webrtc_turned_off_stays_on_the_relay(net: Internet) -> None:
    start_hub(net)
    a = join(net, net.machine("cone"), "a", "--stun", net.stun)
    b = join(net, net.machine("cone"), "b", "--stun", net.stun, "--webrtc", "none")
    wait_for_reason(a, "b", "WebRTC is turned off on b")
    wait_for("relay", a)
    assert (children(b), packets(b)["stun_server"]) == ([], 0)


@contextmanager
def writing(node: Node, name: str) -> Iterator[dict[str, bytes]]:
    """Store small objects without pause, and collect those that are acknowledged."""
    acknowledged: dict[str, bytes] = {}
    stop = threading.Event()

    def write() -> None:
        while not stop.wait(0.05):
            key, content = f"{name}-{os.urandom(6).hex()}", os.urandom(20_000)
            with suppress(FreecloudError):  # a write that is under way during the cut may fail
                put(node, key, content)
                acknowledged[key] = content

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield acknowledged
        finally:
            stop.set()
        writer.result()


def wait_for_writes(acknowledged: dict[str, bytes]) -> None:
    before = len(acknowledged)
    wait_until("more writes are acknowledged", lambda: len(acknowledged) >= before + 5)


@pytest.mark.nightly
@pytest.mark.parametrize("fault", ["child", "udp"])
def test_the_relay_takes_over_and_nothing_is_lost(net: Internet, fault: str) -> None:
    _, a, b = two_homes(net)
    wait_for("webrtc", a)
    a.client.call("PUT", BUCKET)
    with writing(a, fault) as acknowledged:
        wait_for_writes(acknowledged)
        if fault == "child":
            killed = children(b)
            os.kill(killed[0], signal.SIGKILL)
            wait_until("a new child has started", lambda: children(b) not in ([], killed))
        else:
            b.machine.block(udp=True)
            wait_for("relay", a)
            wait_for_writes(acknowledged)
            b.machine.unblock()
        wait_for("webrtc", a)
        wait_for_writes(acknowledged)
    assert {key: get(b, key) for key in acknowledged} == acknowledged
    for node, peer in ((a, "b"), (b, "a")):
        assert "down" not in [event["kind"] for event in node.run("nodes", "why", peer, "--json").json["history"]]


@pytest.mark.nightly
@pytest.mark.parametrize("delay_ms", [0, 100])
def test_a_large_upload_causes_no_election_and_no_suspicion(net: Internet, delay_ms: int) -> None:
    hub, a, b = two_homes(net, delay_ms=delay_ms)
    wait_for("webrtc", a)
    without_hub(net, hub, a)
    content = os.urandom(sized(20, full=60) * (500_000 if delay_ms else 2_000_000))

    def health() -> list[object]:
        histories = [node.run("nodes", "why", peer, "--json").json["history"] for node, peer in ((a, "b"), (b, "a"))]
        return [a.status()["quorum"]["term"], *([event["kind"] for event in history] for history in histories)]

    before, processes_before = health(), children(a) + children(b)
    with ThreadPoolExecutor(2) as pool:  # in both directions, so that one of them shares the leader's heartbeats
        list(pool.map(lambda node: put(node, node.name, content if node is a else content[::-1]), (a, b)))
    assert health() == before
    assert children(a) + children(b) == processes_before
    assert get(b, "a") == content


@pytest.mark.nightly
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=lambda number: number.name)
def test_the_child_ends_with_its_daemon_and_a_restart_goes_direct_again(net: Internet, number: signal.Signals) -> None:
    _, a, b = two_homes(net)
    wait_for("webrtc", a)
    (child,) = children(b)
    b.signal_daemon(number)
    wait_until("the child has ended", lambda: not (found := processes().get(child)) or not found.words)
    wait_until("the daemon has ended", lambda: b.pid is None)
    assert b.up().status == 0
    wait_until("a new child has started", lambda: children(b))
    wait_for("webrtc", a)
    assert "Traceback" not in Home(b.home).daemon_log.read_text()
