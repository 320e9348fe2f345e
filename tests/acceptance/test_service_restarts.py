"""Connections to private services while a daemon restarts and a service is replaced."""

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.ports import deploy_echo
from tests.e2e.services import ask, deploy_client
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = pytest.mark.nightly


def test_adopted_replicas_connect_again_and_open_connections_delay_no_stop(tmp_path):
    require_own_network()
    with scratch() as folder, cluster(folder) as mesh:
        first, second = mesh.start(2)
        for node in mesh.nodes:
            node.client.post(f"/v1/nodes/{node.name}/labels", {"labels": [f"name={node.name}"]})
        assert deploy_echo(first, tmp_path, "near", "constraints: {name: n1}\n").status == 0
        assert deploy_echo(first, tmp_path, "far", "constraints: {name: n2}\n").status == 0
        assert deploy_client(first, tmp_path, "web", "uses: [near, far]\nconstraints: {name: n1}\n").status == 0
        assert ask(first, "web", "near", 7, keep=True) == "kept"

        first.kill_daemon()
        assert first.up().status == 0
        wait_until("the app connects again", lambda: ask(first, "web", "far", 7) == "hello bye")
        wait_until("also on its own node", lambda: ask(first, "web", "near", 7) == "hello bye")
        assert first.client.get("/v1/apps/web")["placed"][0]["restarts"] == 0
        assert ask(first, "web", "near", 7, keep=True) == "kept", "a direct connection needs no daemon"

        assert ask(first, "web", "far", 7, keep=True) == "kept"
        assert second.run("apps", "stop", "far", "--json").json["stopping"] == 0
        assert ask(first, "web", "far", 7, keep=True) != "kept"
