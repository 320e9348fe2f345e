"""Published ports on machines of their own: a gateway and two other nodes, each with its ingress on all addresses."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.meshes import scratch
from tests.acceptance.test_path_failover import succeed
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.internet import INGRESS_PORT, internet, missing
from tests.e2e.ports import deploy_echo, exchange, is_open

MISSING = missing()
pytestmark = [
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.skipif(bool(MISSING), reason=f"the test internet: {MISSING}"),
]


@pytest.fixture(scope="module")
def net():
    with scratch() as folder, internet(folder) as net:
        for name in ("a", "b", "gateway"):
            node = net.node(net.machine("open"), name)
            flags = ["--listen", f"{node.machine.address}:6700", "--ingress", f"0.0.0.0:{INGRESS_PORT}"]
            flags += ["--public-url", f"http://{node.machine.address}:{INGRESS_PORT}"] * (name == "gateway")
            flags += ["--expose", "all"]  # which a gateway ignores
            succeed(node.up(*flags) if name == "a" else node.join(net.cluster.token(), *flags))
        net.cluster.settle()
        yield net


@pytest.fixture
def open_on(net):
    """Wait until exactly these nodes echo at a port, for a visitor from another machine."""
    visitor = net.machine("cone")

    def echoes(node, port):
        try:
            with visitor.connect(node.machine.address, port) as connection:
                connection.sendall(b"a")
                return connection.recv(1) == b"a"
        except ConnectionError:
            return False

    def wait(port, *names):
        nodes = net.cluster.nodes
        wait_until(f"{port} is open on {names}", lambda: tuple(n.name for n in nodes if echoes(n, port)) == names)

    return wait


def test_a_port_follows_the_releases_and_gateways_need_public(net, open_on, tmp_path):
    a, b, _ = net.cluster.nodes
    assert "a gateway opens it only with `public: true`" in succeed(deploy_echo(a, tmp_path, "one", "publish: 7001"))
    open_on(7001, "a", "b")
    succeed(deploy_echo(b, tmp_path, "one", "publish: {7002: 7}\npublic: true"))
    open_on(7002, "a", "b", "gateway")
    open_on(7001)
    succeed(deploy_echo(b, tmp_path, "two", "publish: 7001"))
    refused = a.run("apps", "rollback", "one")
    assert (refused.status, "app two publishes it" in refused.err) == (4, True), refused.err
    succeed(a.run("apps", "remove", "two", "--yes"))
    succeed(a.run("apps", "rollback", "one"))
    open_on(7001, "a", "b")
    open_on(7002)


def test_one_of_three_simultaneous_deploys_gets_the_port(net, tmp_path):
    def deploy(node):
        return deploy_echo(node, tmp_path, f"race-{node.name}", "publish: 7003").status

    with ThreadPoolExecutor() as pool:
        assert sorted(pool.map(deploy, net.cluster.nodes)) == [0, 4, 4]


def test_a_nodes_own_port_is_not_published(net, tmp_path):
    done = deploy_echo(net.cluster.nodes[0], tmp_path, "greedy", f"publish: {INGRESS_PORT}")
    assert "it is the node's ingress port" in done.err


def test_an_app_without_uses_cannot_reach_a_private_port_on_any_node(net, open_on, tmp_path):
    a, b, _ = net.cluster.nodes
    succeed(a.run("nodes", "label", "a", "side=a"))
    succeed(deploy_echo(a, tmp_path, "private", "publish: 7004"))
    succeed(deploy_echo(a, tmp_path, "stranger", "constraints: {side: a}"))
    open_on(7004, "a", "b")

    def reaches(host):
        code = f"import socket; print(socket.socket().connect_ex(({host!r}, 7004)) == 0)"
        code = code.replace("print", "socket.setdefaulttimeout(2); print")
        return succeed(a.run("apps", "exec", "stranger", "-n", "--", "python3", "-c", code)).strip()

    hosts = ("127.0.0.1", a.machine.address, b.machine.address)
    assert list(map(reaches, hosts)) == ["False"] * 3


def test_a_restore_opens_the_port_again(tmp_path):
    archive, passphrase = tmp_path / "mesh.backup", {"FREECLOUD_BACKUP_PASSPHRASE": "correct horse battery"}
    with scratch() as folder, cluster(folder) as old:
        old.environment = passphrase
        node = old.start(1)[0]
        succeed(deploy_echo(node, tmp_path, "echo", "publish: 7005"))
        succeed(node.run("backup", "create", str(archive)))
    assert not is_open("127.0.0.1:7005")
    with scratch() as folder, cluster(folder) as new:
        new.environment = passphrase
        node = new.start(1)[0]
        succeed(node.run("backup", "restore", str(archive)))
        wait_until("the replica is healthy", lambda: node.client.get("/v1/apps/echo")["healthy"])
        assert exchange("127.0.0.1:7005", b"") == b"bye"
