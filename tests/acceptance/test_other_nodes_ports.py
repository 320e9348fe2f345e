"""Apps at the ports of a node on another machine, and their datagrams to their own. Each machine is a namespace."""

from __future__ import annotations

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing

import httpx
import pytest

from bench.meshes import scratch
from tests.e2e import images, registry, udp_programs
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until
from tests.e2e.front import deploy_app
from tests.e2e.namespaces import Namespace
from tests.unit.scheduler_runtime.targets import require_own_network

MISSING = udp_programs.missing() or registry.missing()
pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

HERE, THERE, THERE_TOO, THERE_V6 = "10.77.0.1", "10.77.0.2", "10.77.0.3", "fd77::2"
INGRESS, LISTED, CLOSED, OTHER_PROGRAM = 18780, 18781, 18782, 18783
PUBLIC, PRIVATE, PUBLIC_UDP, PRIVATE_UDP, LOCAL_UDP = 18090, 18091, 18092, 18093, 18094

CLIENT = """
import http.client, json, sys

def get(host, port, app):
    connection = http.client.HTTPConnection(host, port, timeout=20)
    try:
        connection.request("GET", "/", headers={"Host": f"{app}.localhost", "X-Forwarded-For": "192.168.1.2"})
    except ConnectionRefusedError:
        return "refused"
    response = connection.getresponse()
    return json.load(response).get("x-forwarded-for", "")[:7] if response.status == 200 else response.status

print(json.dumps([get(*each) for each in json.loads(sys.argv[1])]))
"""


@pytest.fixture(scope="module")
def machine() -> Iterator[Namespace]:
    require_own_network()
    with closing(Namespace()) as made:
        here = f"link add lan type veth peer name eth0 netns {made.pid}\naddress add {HERE}/24 dev lan\n"
        here += "address add fd77::1/64 dev lan nodad\nlink set lan up\n"
        subprocess.run(["ip", "-batch", "-"], input=here, text=True, check=True)
        there = "".join(f"address add {each}/24 dev eth0\n" for each in (THERE, THERE_TOO))
        there += f"address add {THERE_V6}/64 dev eth0 nodad\nlink set eth0 up\nlink set lo up\n"
        made.run("ip", "-batch", "-", stdin=there)
        yield made


@pytest.fixture(scope="module")
def mesh(machine: Namespace) -> Iterator[Cluster]:
    with scratch() as folder, registry.registry(folder / "registry", password=False) as server, cluster(folder) as made:
        files = {path: images.Entry(source, 0o755) for path, source in udp_programs.dnsmasq_files().items()}
        images.make_image(folder / "box", files=files)
        server.push(folder / "box", "library/box:1")
        made.environment |= server.environment
        node = made.add("--listen", f"{HERE}:18700", "--local-ports", f"{LISTED},{LOCAL_UDP}", "--label", "place=here")
        other = made.new_node("n2")
        other.prefix = ("nsenter", f"--net={machine.path}")
        flags = ("--listen", f"{THERE}:18700", "--ingress", f"[::]:{INGRESS}")
        done = other.join(made.token(), *flags, "--label", "place=there")
        made.nodes.append(other)
        assert done.status == 0, done.err
        made.settle()
        deploy_app(node, "open", public=True, publish=PUBLIC, constraints={"place": "there"})
        deploy_app(node, "shop", publish=PRIVATE, constraints={"place": "here"})
        server_keys = {"image": "box:1", "command": [*udp_programs.DNSMASQ_COMMAND, "--port=5300"]}
        services = {
            name: server_keys | {"ports": [f"{port}:5300/udp"], "x-freecloud": {"kind": "service", **keys}}
            for name, port, keys in (
                ("open", PUBLIC_UDP, {"public": True, "node": "n2"}),
                ("closed", PRIVATE_UDP, {"node": "n2"}),
                ("local", f"127.0.0.1:{LOCAL_UDP}", {"node": "n1"}),
            )
        }
        services["caller"] = {"image": "box:1", "command": "sleep 3600", "init": True, "x-freecloud": {"node": "n1"}}
        (source := folder / "source").mkdir()
        (source / "compose.yaml").write_text(json.dumps({"name": "box", "services": services}))
        done = node.run("deploy", str(source), "--compose")
        assert done.status == 0, done.out + done.err
        made.wait_applied()
        yield made


def inside(node: Daemon, app: str, *command: str) -> str:
    done = node.run("apps", "exec", app, "-n", "--", *command)
    assert done.status == 0, done.out + done.err
    return done.out


def wait_for_log(node: Daemon, app: str, *lines: str) -> None:
    def has_them() -> bool:
        log = node.run("apps", "logs", app).out
        assert all(line in log for line in lines), log
        return True

    wait_until("the log has the reasons", has_them)


def test_an_app_is_an_outside_visitor_of_another_node_and_its_owner_is_not(mesh: Cluster, machine: Namespace) -> None:
    node = mesh.nodes[0]
    goals = [(INGRESS, "open"), (INGRESS, "shop"), (PUBLIC, "any"), (PRIVATE, "any")]
    for host in (THERE, THERE_TOO, THERE_V6):
        seen = inside(node, "shop", "python3", "-c", CLIENT, json.dumps([(host, *each) for each in goals]))
        assert json.loads(seen) == ["198.18.", 404, "", "refused"], host
    for url in (f"http://{THERE}:{INGRESS}/apps/shop/", f"http://{THERE}:{PRIVATE}/"):
        assert httpx.get(url, trust_env=False).status_code == 200

    script = 'get() { wget -qO- "$@" 2>&1 | sed "s/.*: //"; }; '
    script += f"get {THERE}:{INGRESS}/apps/shop/; get {THERE}:{PRIVATE}; nc {THERE} {OTHER_PROGRAM} -e echo hello"
    with machine.call(lambda: socket.create_server(("", OTHER_PROGRAM))) as program:
        answers = inside(node, "box-caller", "sh", "-c", script).splitlines()
        arrived, (source, _) = program.accept()
        with arrived:
            assert (arrived.recv(100), source) == (b"hello\n", HERE)
    assert answers == ["HTTP/1.1 404 Not Found", "Connection refused"]
    wait_for_log(node, "box-caller", f"{THERE}:{PRIVATE}: apps count as outside visitors, and shop is not public")


def test_only_the_udp_port_of_a_public_app_takes_the_datagrams_of_another_nodes_app(mesh: Cluster) -> None:
    node = mesh.nodes[0]

    def lookup(port: int, name: str) -> list[str]:
        return ["sh", "-c", f"timeout 2 busybox nslookup -type=a {name}.{udp_programs.ZONE} {THERE}:{port}; true"]

    assert udp_programs.ANSWER not in inside(node, "box-caller", *lookup(PRIVATE_UDP, "from-app"))
    inside(node, "box-caller", "sh", "-c", "timeout 1 busybox nslookup -type=a a.test open; true")
    wait_for_log(node, "box-caller", ":53: services reach each other by name only over TCP")
    assert udp_programs.ANSWER in inside(node, "box-caller", *lookup(PUBLIC_UDP, "from-app"))
    assert udp_programs.ANSWER in subprocess.check_output(lookup(PRIVATE_UDP, "from-owner"), text=True)
    wait_for_log(node, "box-closed", "from-owner")
    assert "from-app" not in node.run("apps", "logs", "box-closed").out
    wait_for_log(node, "box-caller", f"dropped a datagram to {THERE}:{PRIVATE_UDP}: apps count as outside visitors")


def test_a_container_reaches_a_listed_udp_port_that_another_publishes_on_loopback(mesh: Cluster) -> None:
    lookup = ("busybox", "nslookup", "-type=a", udp_programs.ZONE, f"10.0.2.2:{LOCAL_UDP}")
    assert udp_programs.ANSWER in inside(mesh.nodes[0], "box-caller", *lookup)


@pytest.mark.parametrize("app", ["shop", "box-caller"])
def test_datagrams_reach_only_the_name_server_and_the_listed_ports_of_the_machine(mesh: Cluster, app: str) -> None:
    node, ports = mesh.nodes[0], (CLOSED, LISTED, 53)
    with ExitStack() as stack:
        closed, *others = sockets = [stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in ports]
        for sock, port in zip(sockets, ports, strict=True):
            sock.bind(("", port))
            sock.settimeout(20)
        goals = [(host, port) for host in (HERE, "127.0.0.1" if app == "shop" else "10.0.2.2") for port in ports]
        if app == "shop":
            code = f"import socket\nfor goal in {goals}: socket.socket(type=socket.SOCK_DGRAM).sendto(b'?', goal)"
            inside(node, app, "python3", "-c", code)
        else:
            lookups = (f"timeout 1 busybox nslookup -type=a a.test {host}:{port} &" for host, port in goals)
            inside(node, app, "sh", "-c", f"{' '.join(lookups)} wait")
        assert all(sock.recv(100) and sock.recv(100) for sock in others)
        closed.setblocking(False)
        with pytest.raises(BlockingIOError):
            closed.recv(100)
    if app != "shop":  # the notes about a command's own sockets are not in the app's log
        wait_for_log(node, app, f"dropped a datagram to port {CLOSED} of the node: it is closed to apps")
