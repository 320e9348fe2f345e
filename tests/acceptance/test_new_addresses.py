"""A router hands out new addresses: the nodes follow their machines, and find each other again."""

from __future__ import annotations

import shutil
import signal
import socket
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e.cluster import WAIT_S, Daemon, wait_until
from tests.e2e.namespaces import MESH_PORT, Namespace, NetworkCluster, Resident, missing, network_cluster

MISSING = missing()
pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(MISSING), reason=f"a LAN of network namespaces: {MISSING}")]

MDNS_GROUP, MDNS_PORT = "224.0.0.251", 5353


@pytest.fixture
def lan() -> Iterator[NetworkCluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with network_cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def start(lan: NetworkCluster, count: int, *flags: str) -> list[Resident]:
    lan.start(count, *flags)
    return lan.nodes


def renumber(node: Resident, network: str) -> None:
    """Give the machine a new address in this /24, as a DHCP client would."""
    old, node.host.address = node.host.address, f"{network}.{100 + int(node.name[1:])}"
    node.host.namespace.run("ip", "address", "delete", f"{old}/24", "dev", "eth0")
    node.host.namespace.run("ip", "address", "add", f"{node.host.address}/24", "dev", "eth0")


def restart_at_new_addresses(nodes: list[Resident], network: str) -> None:
    for node in nodes:
        node.kill_daemon()
    for node in nodes:
        renumber(node, network)
    with ThreadPoolExecutor(len(nodes)) as pool:
        for node, done in zip(nodes, pool.map(Resident.up, nodes), strict=True):
            assert done.status == 0, done.err
            assert f"this node uses {node.host.address} on eth0" in done.json["notices"][0]
            assert node.addresses["mesh"] == f"{node.host.address}:{MESH_PORT}"


def wait_until_whole(lan: NetworkCluster) -> None:
    addresses = sorted(f"{node.host.address}:{MESH_PORT}" for node in lan.nodes)

    def is_whole(node: Resident) -> bool:
        rows = node.client.get("/v1/nodes")["nodes"]
        listed = sorted(row["addresses"]["mesh"] for row in rows if row["state"] == "alive")
        return listed == addresses and node.status()["quorum"]["has_quorum"]

    wait_until("all see all at their new addresses", lambda: all(map(is_whole, lan.nodes)))
    done = lan.nodes[0].run("nodes", "label", "n2", "moved=yes")
    assert done.status == 0, done.err


def is_searching(node: Resident) -> bool:
    """Return whether anything on the node's machine has the mDNS port open."""
    sockets = Path(f"/proc/{node.host.namespace.pid}/net/udp").read_text().splitlines()[1:]
    return any(line.split()[1].endswith(f":{MDNS_PORT:04X}") for line in sockets)


def mdns_listener(machine: Resident) -> socket.socket:
    listener = machine.host.namespace.call(lambda: socket.socket(type=socket.SOCK_DGRAM))
    listener.bind((MDNS_GROUP, MDNS_PORT))
    membership = socket.inet_aton(MDNS_GROUP) + socket.inet_aton(machine.host.address)
    listener.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
    listener.setblocking(False)
    return listener


def heard_by(listener: socket.socket) -> bytes:
    heard = b""
    try:
        while True:
            heard += listener.recv(65536)
    except BlockingIOError:
        return heard


def test_three_nodes_restart_at_new_addresses_and_regain_their_quorum(lan: NetworkCluster) -> None:
    nodes = start(lan, 3)
    assert not any(map(is_searching, nodes))
    ids = [nodes[0].status()["mesh"]["id"], *(node.status()["node"]["id"] for node in nodes)]
    (neighbour,) = lan.strangers(1)
    lan.nodes.remove(neighbour)
    renumber(neighbour, "192.168.7")
    with mdns_listener(neighbour) as listener:
        restart_at_new_addresses(nodes, "192.168.7")
        wait_until_whole(lan)
        heard = heard_by(listener)
    assert b"_freecloud" in heard
    assert not [text for text in ids if text.encode() in heard]
    wait_until("the searches end", lambda: not any(map(is_searching, nodes)))


@pytest.mark.nightly
def test_running_nodes_follow_their_machines_to_new_addresses(lan: NetworkCluster) -> None:
    nodes = start(lan, 3)
    pids = [node.pid for node in nodes]
    for network in ("192.168.7", "192.168.8"):
        for node in nodes:
            renumber(node, network)
        wait_until_whole(lan)
    assert [node.pid for node in nodes] == pids


@pytest.mark.nightly
def test_a_node_that_had_left_finds_the_others_after_all_have_moved(lan: NetworkCluster) -> None:
    *stayed, left = start(lan, 3)
    assert left.run("down").status == 0
    for node in lan.nodes:
        renumber(node, "192.168.7")
    wait_until("two have a quorum again", lambda: all(listens_anew(node) for node in stayed))
    assert left.up().status == 0
    wait_until_whole(lan)


def listens_anew(node: Resident) -> bool:
    status = node.status()
    return status["node"]["addresses"]["mesh"].startswith(node.host.address) and status["quorum"]["has_quorum"]


@pytest.mark.nightly
def test_the_search_ends_with_a_killed_daemon(lan: NetworkCluster) -> None:
    first, second = start(lan, 2)
    second.kill_daemon()
    wait_until("the first node searches", lambda: is_searching(first))
    first.signal_daemon(signal.SIGKILL)
    wait_until("the search ends", lambda: not is_searching(first))


@pytest.mark.nightly
def test_without_discovery_the_advice_is_nodes_reach_and_it_works(lan: NetworkCluster) -> None:
    first, second = nodes = start(lan, 2, "--discovery", "none")
    restart_at_new_addresses(nodes, "192.168.7")
    for command in ("status", "doctor"):
        done = first.run(command)
        assert "freecloud nodes reach" in done.out + done.err
        assert "recover" not in done.out + done.err
    assert not any(map(is_searching, nodes))
    done = first.run("nodes", "reach", second.name, second.addresses["mesh"])
    assert done.status == 0, done.err
    wait_until_whole(lan)


def test_the_daemon_of_a_service_waits_for_its_address_and_says_so(lan: NetworkCluster) -> None:
    as_systemd_does = ("sh", "-c", 'SYSTEMD_EXEC_PID=$$ exec "$@"', "sh")
    with closing(Namespace()) as machine:
        machine.run("ip", "link", "set", "lo", "up")
        node = Daemon("late", lan.folder / "late", prefix=("nsenter", f"--net={machine.path}", *as_systemd_does))
        process = node.begin("up", "--listen", "10.9.9.9:6700")
        try:
            assert "waiting for its address" in process.stderr.readline()
            done = node.run("status")
            assert (done.status, "cannot listen on 10.9.9.9:6700" in done.err) == (5, True), done
            machine.run("ip", "address", "add", "10.9.9.9/32", "dev", "lo")
            assert wait_until("the node serves", node.status)["node"]["addresses"]["mesh"] == "10.9.9.9:6700"
        finally:
            node.destroy()
            process.communicate(timeout=WAIT_S)
