"""Published UDP ports of a real container, with a double of the node. The clients are in a second network namespace."""

import json
import socket
import subprocess
from contextlib import asynccontextmanager, closing
from dataclasses import replace

import pytest
import trio

from daemon.apps.ports import flows, listeners
from daemon.apps.ports.publications import Publication
from mesh.port_keys import UDP
from scheduler.agent.container_checks import ListeningProbe
from scheduler.containers.client_addresses import seen_address
from scheduler.containers.model import CONTAINER_ADDRESS
from tests.e2e.namespaces import Namespace
from tests.unit.apps.test_port_listeners import NodeDouble
from tests.unit.scheduler_runtime.containers import SYSTEM_PYTHON, open_containers
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = pytest.mark.nightly

PORT, INNER = 4500, 4501
NODE, NODE_TOO, NODE_V6 = "192.168.7.1", "192.168.7.2", "2001:db8:7::1"
NEIGHBOUR, OUTSIDER, OUTSIDER_V6 = "192.168.7.9", "203.0.113.9", "2001:db8:7::9"

SERVER = f"""
import json, socket
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.bind(("", {INNER}))
print("up", flush=True)
while True:
    data, client = sock.recvfrom(65535)
    if data.startswith(b"call "):
        sock.sendto(b"calling", (client[0], int(data[5:])))
    sock.sendto(json.dumps(client).encode() if data == b"who" else data, client)
"""


@pytest.fixture
def lan():
    require_own_network()
    with closing(Namespace()) as far:
        near = [f"link add lan type veth peer name eth0 netns {far.pid}", "link set lan up"]
        near += [f"address add {each} dev lan" for each in (f"{NODE}/24", f"{NODE_TOO}/24")]
        near += [f"address add {NODE_V6}/64 dev lan nodad", f"route add {OUTSIDER} dev lan"]
        subprocess.run(["ip", "-batch", "-"], input="\n".join(near), text=True, check=True)
        remote = [f"address add {each} dev eth0" for each in (f"{NEIGHBOUR}/24", OUTSIDER)]
        remote += [f"address add {OUTSIDER_V6}/64 dev eth0 nodad", "link set eth0 up"]
        far.run("ip", "-batch", "-", stdin="\n".join(remote))
        yield far
        subprocess.run(["ip", "link", "delete", "lan"], check=True)


class Served(NodeDouble):
    def __init__(self, monkeypatch, lan, containers, **options):
        super().__init__(monkeypatch, ingress="[::]:6781", **options)
        self.lan, self.containers, self.folders, self.sockets = lan, containers, [], []

    def local_containers(self, app):
        return self.folders

    async def start_container(self):
        launch = self.containers.launch("", await self.containers.with_system(), command=(SYSTEM_PYTHON, "-c", SERVER))
        self.run, self.folders = await self.containers.start(launch, "up"), [launch.run_folder]

    async def publish_udp(self, port=PORT, **fields):
        listed = Publication("a", INNER, False, is_dns=port == 53, udp_ports=frozenset([INNER]))
        self.published = {UDP + port: replace(listed, **fields)}
        self.change_signal.notify()
        await trio.sleep(0.1)

    async def client(self, source=NEIGHBOUR, port=0):
        family = socket.AF_INET6 if ":" in source else socket.AF_INET
        plain = self.lan.call(lambda: socket.socket(family, socket.SOCK_DGRAM))
        self.sockets.append(sock := trio.socket.from_stdlib_socket(plain))
        await sock.bind((source, port))
        return sock

    def routes(self):
        """Count the container's routing rules for single clients."""
        command = ["nsenter", f"--net=/proc/{self.run.facts.pid}/ns/net", "ip", "rule"]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.count("ipproto")


@asynccontextmanager
async def served(monkeypatch, lan, home, port=PORT, **options):
    async with open_containers(home) as containers, Served(monkeypatch, lan, containers, **options).running() as node:
        await node.start_container()
        await node.publish_udp(port)
        assert not node.failures
        try:
            yield node
        finally:
            for sock in node.sockets:
                sock.close()


async def ask(sock, data=b"who", host=NODE, port=PORT):
    await sock.sendto(data, (host, port))
    answer, sender = await sock.recvfrom(65535)
    assert sender[:2] == (host, port)
    return json.loads(answer) if data == b"who" else answer


async def is_ignored(sock, inside, port):
    """Check for an answer once a later request, which takes the same way, has got its own."""
    await sock.sendto(b"who", (NODE, port))
    await ask(inside, port=port)
    return not sock.is_readable()


async def test_the_container_sees_each_client_and_answers_from_the_address_that_was_asked(monkeypatch, lan, home):
    async with served(monkeypatch, lan, home) as node:
        client = await node.client(port=40000)
        assert await ask(client) == [NEIGHBOUR, 40000]
        assert (await ask(client, host=NODE_TOO))[0] == NEIGHBOUR
        assert (await ask(await node.client(port=INNER)))[0] == NEIGHBOUR, "a peer that uses the server's own port"
        await node.publish_udp(is_public=True)
        assert (await ask(await node.client(OUTSIDER_V6), host=NODE_V6))[0] == seen_address(OUTSIDER_V6)
        with trio.socket.socket(type=socket.SOCK_DGRAM) as local:
            assert (await ask(local, host="127.0.0.5"))[0] == CONTAINER_ADDRESS
        for data in (b"", bytes(65_000)):
            assert await ask(client, data) == data
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        await client.sendto(b"anybody?", ("192.168.7.255", PORT))
        assert await client.recvfrom(99) == (b"anybody?", (NODE, PORT))
        other = await node.client()
        await ask(client, b"call %d" % other.getsockname()[1])
        assert await other.recv(99) == b"calling", "the port also sends to hosts and ports that are not its clients"
        assert await ListeningProbe(node.folders[0], INNER, [INNER]).check() is None
        assert await ListeningProbe(node.folders[0], INNER).check() is not None


async def test_flows_are_bounded_and_end_with_their_routes(monkeypatch, lan, home):
    monkeypatch.setattr(listeners, "FLOWS_MAX", 8)
    async with served(monkeypatch, lan, home) as node:
        call = await node.client(port=INNER)
        seen = [await ask(call), await ask(call)]
        for _ in range(40):
            await ask(await node.client())
        assert node.routes() == 8
        assert seen == [await ask(call)] * 2
        monkeypatch.setattr(flows, "BRIEF_IDLE_S", 0.1)
        while node.routes() != 1:  # noqa: ASYNC110
            await trio.sleep(0.1)
        await node.publish([])
        while node.routes():  # noqa: ASYNC110
            await trio.sleep(0.1)


async def test_a_client_reaches_the_next_container(monkeypatch, lan, home):
    async with served(monkeypatch, lan, home) as node:
        client = await node.client()
        await ask(client)
        await node.run.stop(0)
        await node.start_container()
        while not client.is_readable():
            await client.sendto(b"again", (NODE, PORT))
            await trio.sleep(0.1)
        assert await client.recv(99) == b"again"


async def test_the_dns_port_ignores_outsiders_even_for_a_public_app(monkeypatch, lan, home):
    async with served(monkeypatch, lan, home, 53, settings={"expose": "all"}) as node:
        await node.publish_udp(53, is_public=True)
        assert await is_ignored(await node.client(OUTSIDER), await node.client(), 53)
        assert [kind for kind, _ in node.events] == ["publish.refused"]


async def test_an_outsider_loses_its_flow_when_the_app_becomes_private(monkeypatch, lan, home):
    async with served(monkeypatch, lan, home) as node:
        outsider = await node.client(OUTSIDER)
        await node.publish_udp(is_public=True)
        assert (await ask(outsider))[0] == OUTSIDER
        await node.publish_udp()
        assert await is_ignored(outsider, await node.client(), PORT)


async def test_the_reasons_why_a_port_stays_closed(monkeypatch, lan):
    node = Served(monkeypatch, lan, None)
    async with node.running():
        with socket.socket(type=socket.SOCK_DGRAM) as stub:
            stub.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            stub.bind(("127.0.0.53", 53))
            await node.publish_udp(53)
            assert "DNSStubListener=no" in node.failures[UDP + 53]
            await node.publish_udp(53, host=NODE)
            assert not node.failures
        await node.publish_udp(host="192.168.7.77")
        assert node.failures[UDP + PORT].startswith("its machine has no address 192.168.7.77")
        await node.publish_udp(host="192.168.7.77", nodes=frozenset(["n2"]))
        assert not node.failures
