"""examples/valkey and examples/queue, with Valkey behind one NAT and the rq worker behind another."""

import json
import shutil
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.acceptance.test_path_failover import start_gateway, succeed
from tests.e2e.cluster import wait_until
from tests.e2e.internet import internet, missing
from tests.e2e.offline_packages import conda_mirror, wheelhouse
from tests.e2e.ports import proxy
from tests.e2e.uplink import in_the_machines_network

MISSING = missing()
pytestmark = [
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.skipif(bool(MISSING), reason=f"the test internet: {MISSING}"),
]

EXAMPLES = Path(__file__).parents[2] / "examples"


@pytest.fixture
def homes():
    """Two nodes behind different NATs, labelled `site=a` and `site=b`, in a mesh with a gateway."""
    with scratch() as folder:
        with in_the_machines_network():
            variables = conda_mirror(folder / "conda", "valkey-server", "restic")
            variables |= wheelhouse(folder / "wheels", EXAMPLES / "queue" / "requirements.txt")
        with internet(folder) as net:
            start_gateway(net)
            token = net.cluster.token(uses=2)
            nodes = [net.node(net.machine(kind), name) for name, kind in (("a", "cone"), ("b", "symmetric"))]
            for node in nodes:
                node.environment |= variables
                succeed(node.join(token, "--label", f"site={node.name}"))
            net.cluster.settle()
            yield nodes


def deploy_at(node, folder, manifest):
    """Deploy an example as it is, except that it must run on this node."""
    copy = shutil.copytree((EXAMPLES / manifest).parent, folder / manifest.replace("/", "-")) / Path(manifest).name
    copy.write_text(f"{copy.read_text()}constraints: {{site: {node.name}}}\n")
    succeed(node.run("deploy", "--manifest", str(copy)))


def test_a_worker_behind_one_nat_takes_jobs_from_valkey_behind_another(homes, tmp_path):
    a, b = homes

    def enqueue(text):
        url = f"http://{a.addresses['ingress']}/apps/queue/jobs"
        status, _, body = a.machine.fetch(url, method="POST", body=text)
        return status == 202 and json.loads(body)["id"]

    def result_of(job):
        status, _, body = a.get("queue", f"/jobs/{job}")
        return status == 200 and json.loads(body)["result"]

    succeed(a.run("secrets", "set", 'VALKEY_PASSWORD=it\'s a "long" one'))
    deploy_at(a, tmp_path, "valkey/app.yaml")
    deploy_at(a, tmp_path, "queue/app.yaml")
    first = enqueue(b"one two three")
    succeed(a.run("apps", "restart", "valkey"))  # the job must survive on the volume
    deploy_at(b, tmp_path, "queue/worker.yaml")
    assert wait_until("the first job is done", lambda: result_of(first)) == {"words": 3, "node": "b"}

    succeed(a.run("apps", "restart", "valkey"))  # the worker must connect again
    second = wait_until("the web app connects again", lambda: enqueue(b"four five"))
    assert wait_until("the second job is done", lambda: result_of(second), limit_s=120) == {"words": 2, "node": "b"}

    with proxy(b, "valkey") as opened, b.machine.connect("127.0.0.1", 6379) as connection:
        connection.sendall(b"PING\r\n")
        assert (opened["address"], connection.recv(7)) == ("127.0.0.1:6379", b"-NOAUTH")
