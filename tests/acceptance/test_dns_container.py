"""A real DNS server from an image, on port 53 of one node."""

from __future__ import annotations

import socket
import subprocess

import pytest

from bench.meshes import scratch
from tests.e2e import udp_programs
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.isolation import ADDRESS, is_apart
from tests.e2e.reference.commands import run
from tests.e2e.udp_programs import answers, logged_clients

pytestmark = pytest.mark.root

OUTSIDER = "203.0.113.53"


@pytest.fixture
def outsider():
    if why := udp_programs.missing() or (not is_apart() and "needs its own network namespace: run pytest with -n"):
        pytest.skip(why)
    subprocess.run(["ip", "address", "add", OUTSIDER, "dev", "lo"], check=True)
    yield OUTSIDER
    subprocess.run(["ip", "address", "delete", f"{OUTSIDER}/32", "dev", "lo"], check=True)


def test_a_dns_server_answers_the_lan_and_outsiders_only_if_the_owner_says_so(outsider):
    with scratch() as folder, cluster(folder) as mesh:
        [node] = mesh.start(1, "--ingress", "0.0.0.0:0", "--expose", "all")
        flags = ("--publish", "53:53/udp", "--publish", "53:53")
        command = ("deploy", "--image-archive", udp_programs.dnsmasq_archive(folder), *flags)
        assert "ports: 53:53, 53:53/udp" in run(node, *command, "--plan").err
        with socket.socket(type=socket.SOCK_DGRAM) as stub:  # a double of systemd-resolved
            stub.bind(("127.0.0.53", 53))
            deployed = run(node, *command)
            assert "0.0.0.0:53/udp" in deployed.out and "only for inside visitors (see --expose-dns)" in deployed.out
            assert "it runs only on n1, because clients use that node's address" in deployed.err
            status = node.run("status")
            assert "cannot open port 53/udp on n1: systemd-resolved uses the port" in status.out + status.err
        wait_until("the node opens the port", lambda: answers("first", ADDRESS))
        wait_until("it answers over TCP", lambda: answers("stream", ADDRESS, tcp=True))
        assert not answers("far", ADDRESS, source=outsider, tcp=True) and not answers("far", ADDRESS, source=outsider)
        for label in ("first", "stream"):
            assert wait_until("dnsmasq logs", lambda name=label: logged_clients(node, "dns", name)) == {ADDRESS}
        assert not logged_clients(node, "dns", "far")

        node.kill_daemon()
        assert node.up("--expose-dns", "all").status == 0
        wait_until("the outsider gets an answer", lambda: answers("far", ADDRESS, source=outsider))
        assert wait_until("dnsmasq logs", lambda: logged_clients(node, "dns", "far")) == {outsider}
        ports = node.client.get("/v1/apps/dns")["published"]
        assert [(each["port"], each.get("protocol"), each["state"], "inside_only" in each) for each in ports] == [
            (53, None, "open", False), (53, "udp", "open", False)
        ]  # fmt: skip
