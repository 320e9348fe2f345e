"""An unexpected exception in one build, run, request or untrusted node's orders fails only that, and is reported."""

import shutil
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from daemon.config.home import Home
from mesh.errors import FreecloudError
from tests.e2e import app_faults, task_faults
from tests.e2e.cluster import WAIT_S, Daemon, cluster, wait_until

SITE = "runtime: static\n"


@pytest.fixture(scope="module")
def mesh():
    """Start one node with the app `sound`. The node must not have restarted when the tests end."""
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        made.environment = task_faults.environment(folder / "faults", app_faults.__file__)
        node = made.add()
        assert deploy(node, "sound", SITE).status == 0
        pid = node.pid
        yield made
        assert node.pid == pid
    shutil.rmtree(folder, ignore_errors=True)


def write_app(node, name, lines):
    (app := node.home.parent / name).mkdir(exist_ok=True)
    (app / "app.yaml").write_text(f"name: {name}\n{lines}")
    (app / "index.html").write_text(name)
    return str(app)


def deploy(node, name, lines):
    return node.run("deploy", write_app(node, name, lines))


def check_deployed(process):
    printed = process.communicate(timeout=WAIT_S)
    assert process.returncode == 0, printed


@contextmanager
def failing(mesh, fault, node, subject):
    """Inject a fault during the block. Then check its report on `node`, and that the other app still responds."""
    (flag := mesh.folder / "faults" / fault).touch()
    try:
        yield
        warning = f"{subject} failed with InjectedFault at sitecustomize.py"
        wait_until("status warns", lambda: any(warning in each for each in node.status()["warnings"]))
        assert "raise InjectedFault" in Home(node.home).daemon_log.read_text()
        assert mesh.nodes[0].get("sound")[::2] == (200, b"sound")
    finally:
        flag.unlink()


def test_a_fault_in_a_build_fails_its_deploy_and_the_next_one_works(mesh):
    node, manifest = mesh.nodes[0], f"{SITE}build: 'true'\nrestart: {{backoff: 100ms..1s}}\n"
    with failing(mesh, "build", node, "a replica of faulty"):
        done = deploy(node, "faulty", manifest)
        assert done.status != 0 and "internal error on its node: InjectedFault" in done.err, done
    assert deploy(node, "faulty", manifest).status == 0


@pytest.mark.nightly
def test_a_fault_in_a_release_command_fails_its_deploy(mesh):
    with failing(mesh, "run", node := mesh.nodes[0], "the release command of faulty"):
        done = deploy(node, "faulty", f"{SITE}release_command: sleep 600\n")
        assert done.status != 0 and "internal error on its node: InjectedFault" in done.err, done


def test_a_fault_in_a_request_fails_that_request(mesh):
    with failing(mesh, "ingress", node := mesh.nodes[0], "an HTTP request"):
        assert node.get("sound", "/bug")[0] == 500
    with failing(mesh, "api", node, "an HTTP request"), pytest.raises(FreecloudError):
        node.client.get("/v1/secrets")
    assert node.client.get("/v1/secrets")["secrets"] == []


@pytest.mark.nightly
def test_apps_keep_running_through_a_fault_in_the_planner(mesh):
    with failing(mesh, "planner", node := mesh.nodes[0], "the background task 'scheduler'"):
        waiting = node.begin("deploy", write_app(node, "later", SITE))
    check_deployed(waiting)


@pytest.mark.nightly
def test_orders_arrive_after_faults_on_the_trusted_and_on_the_untrusted_node(mesh):
    first = mesh.nodes[0]
    other = Daemon("visitor", mesh.folder / "visitor", environment=dict(mesh.environment))
    mesh.nodes.append(other)
    done = other.join(first.run("invite", "--untrusted").out.strip())
    assert done.status == 0, done.err
    node_id, pid = done.json["id"], other.pid
    with (
        failing(mesh, "orders taken", other, "a request from another node"),
        failing(mesh, "orders sent", first, f"sending the orders of untrusted node {node_id}"),
    ):
        assert first.run("nodes", "label", "visitor", "place=far").status == 0
        app = write_app(first, "remote", f"{SITE}untrusted: true\nconstraints: {{place: far}}\n")
        waiting = first.begin("deploy", app)
    check_deployed(waiting)
    wait_until("the app responds", lambda: first.get("remote")[0] == 200)
    assert [each["node"] for each in first.client.get("/v1/apps/remote")["placed"]] == ["visitor"]
    assert other.pid == pid
