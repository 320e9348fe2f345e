"""Visitors of a LAN reach the apps at one address, which the real keepalived moves between the nodes."""

from __future__ import annotations

import http.client
import socket
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e import keepalived, namespaces
from tests.e2e.cluster import wait_until
from tests.e2e.keepalived import FLOATING, Keepalived
from tests.e2e.namespaces import MESH_PORT, SUBNET, Host, NetworkCluster, Resident, network
from tests.tools.schema_check import misfits_printed

MISSING = namespaces.missing() or keepalived.missing()
pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(MISSING), reason=f"keepalived on a LAN: {MISSING}")]

APP = Path(__file__).parents[1] / "e2e" / "steady_app" / "app.yaml"
DOMAIN = "shop.example.com"


class Lan:
    def __init__(self, mesh: NetworkCluster, visitor: Host) -> None:
        self.mesh, self.visitor = mesh, visitor
        self.keepers = [Keepalived(node) for node in mesh.nodes]

    def get(self, address: str = FLOATING, path: str = "/fast", timeout: float = 10.0) -> int:
        with closing(http.client.HTTPConnection(DOMAIN)) as connection:
            dial = lambda: socket.create_connection((address, 80), timeout)  # noqa: E731
            connection.sock = self.visitor.namespace.call(dial)
            connection.request("GET", path)
            response = connection.getresponse()
            response.read()
            return response.status

    def holder(self) -> Keepalived:
        def only_one() -> Keepalived | None:
            holders = [each for each in self.keepers if each.holds_address]
            return holders[0] if len(holders) == 1 else None

        return wait_until("one node has the address", only_one)


@contextmanager
def lan_of(count: int) -> Iterator[Lan]:
    """Start nodes with an app and a keepalived each, as the guide says."""
    with scratch() as folder, network() as wires:
        mesh = NetworkCluster(folder, wires)
        keepers: list[Keepalived] = []
        try:
            first, *_ = mesh.start(count, "--ingress", "[::]:80")
            for words in (("deploy", "--manifest", str(APP)), ("domains", "add", DOMAIN, "--app", "steady")):
                done = first.run(*words)
                assert done.status == 0, done.err
            mesh.wait_applied()
            lan = Lan(mesh, wires.add())
            keepers = lan.keepers
            for each in keepers:
                each.start()
            wait_until("the app answers at the floating address", lambda: lan.get() == 200)
            yield lan
        except Exception as error:
            for each in keepers:
                error.add_note(f"keepalived's log on {each.node.name} ends:\n{each.log()}")
            raise
        finally:
            for each in keepers:
                each.kill()
            mesh.stop()


def findings(keeper: Keepalived) -> dict[str, bool]:
    done = keeper.node.run("doctor", "--json", "--keepalived-config", str(keeper.config))
    found = {each["text"]: each["ok"] for each in done.json["findings"]}
    return {text: ok for text, ok in found.items() if "keepalived" in text or "floating" in text}


def refusal(node: Resident, address: str) -> str:
    done = node.run("nodes", "keepalived", address)
    assert (done.status, done.out) == (2, "")
    return done.err


def test_the_address_follows_the_ingress_and_doctor_checks_it() -> None:
    with lan_of(2) as lan:
        holder = lan.holder()
        (other,) = (each for each in lan.keepers if each is not holder)
        healthy = {f"the floating address {FLOATING} is on {holder.node.name}, and serves": True}
        assert findings(holder) == findings(other) == {"keepalived is running": True} | healthy
        done = holder.node.run("nodes", "keepalived", FLOATING, "--json")
        assert not misfits_printed("nodes keepalived", done.out)
        assert done.json["text"] == holder.config.read_text() != other.config.read_text()
        assert f"address of node {other.node.name}" in refusal(holder.node, other.node.host.address)
        holder.node.host.namespace.run("ip", "route", "add", "default", "via", f"{SUBNET}254")
        assert "address of the router" in refusal(holder.node, f"{SUBNET}254")

        for host, address in ((other.node.host, "fd77::1"), (lan.visitor, "fd77::2")):
            host.namespace.run("ip", "address", "add", f"{address}/64", "dev", "eth0", "nodad")
        assert lan.get("fd77::1") == 200

        holder.node.kill_daemon()  # the other node has no quorum now, and must serve all the same
        wait_until("the address moves", lambda: lan.holder() is other)
        wait_until("the app answers there", lambda: lan.get() == 200)

        other.stop()
        other.config.write_text(other.config.read_text().replace("127.0.0.1:80/", "127.0.0.1:6781/"))
        stale, stopped, absent = findings(other).items()
        assert "does not check this node's ingress" in stale[0] and "is on none of the nodes" in absent[0]
        assert (stale[1], stopped, absent[1]) == (False, ("keepalived is not running", False), False)


@pytest.mark.nightly
def test_doctor_finds_filtered_vrrp_and_a_node_never_takes_the_floating_address() -> None:
    with lan_of(2) as lan:
        first, second = lan.keepers
        for each in lan.keepers:
            each.node.host.namespace.run("nft", "add rule inet cut arriving ip protocol 112 drop")
        wait_until("both take the address", lambda: first.holds_address and second.holds_address)
        assert findings(first)[f"the floating address {FLOATING} is on several nodes: n1, n2"] is False
        lan.mesh.heal()
        node = lan.holder().node
        wait_until("the app answers", lambda: lan.get() == 200)

        node.kill_daemon()
        ip = node.host.namespace.run
        for each in lan.keepers:
            each.kill()
        ip("ip", "address", "add", f"{FLOATING}/32", "dev", "eth0")  # as on an interface that is too long for the label
        ip("ip", "address", "delete", f"{node.host.address}/24", "dev", "eth0")
        assert f"cannot listen on {node.host.address}" in node.up().err
        ip("ip", "address", "add", f"{SUBNET}77/24", "dev", "eth0")
        assert node.up().status == 0
        assert node.addresses["mesh"] == f"{SUBNET}77:{MESH_PORT}"
