"""Private services on three nodes: `kind: service`, `port` and `uses`."""

import pytest

from tests.e2e.cluster import wait_until
from tests.e2e.ports import deploy_echo
from tests.e2e.services import ask, deploy_client
from tests.unit.scheduler_runtime.targets import require_own_network


@pytest.fixture(scope="module")
def folder(mesh, tmp_path_factory):
    require_own_network()
    for node in mesh.nodes:
        node.client.post(f"/v1/nodes/{node.name}/labels", {"labels": [f"name={node.name}"]})
    return tmp_path_factory.mktemp("services")


def test_an_app_reaches_a_service_on_another_node_whichever_is_deployed_first(mesh, node, folder):
    early = deploy_client(node, folder, "far", "uses: {cache: echo}\nconstraints: {name: n1}\n")
    assert early.status == 0, early.err
    assert "it uses echo, which does not exist" in early.err
    assert any(each.startswith("far: it uses echo") for each in node.status()["warnings"])
    assert ask(node, "far", "cache", 7) == "ConnectionRefusedError"

    done = deploy_echo(node, folder, "echo", "constraints: {name: n2}\n")
    assert done.status == 0, done.err
    assert "apps with `uses: [echo]` connect to echo:7" in done.err
    assert "http://" not in done.out
    wait_until("the warning ends", lambda: not node.client.get("/v1/apps/far")["uses"][0]["problem"])
    assert ask(node, "far", "cache", 7) == "hello bye"
    assert ask(node, "far", "cache", 80) == "ConnectionRefusedError"
    assert "cannot connect to cache:80: app echo has no port 80; its port is 7" in node.run("apps", "logs", "far").out

    echo = node.client.get("/v1/apps/echo")
    assert [echo[key] for key in ("kind", "port", "urls", "used_by")] == ["service", 7, [], ["far"]]
    assert "cache:7 (app echo)" in node.run("apps", "show", "far").out
    assert "echo:7 (private)" in node.run("apps", "list").out
    for each in mesh.nodes:
        status, _, body = each.get("echo")
        assert (status, b"private service" in body) == (404, True)


@pytest.mark.nightly
def test_an_app_is_placed_beside_its_service_and_its_commands_reach_it(node, folder):
    assert deploy_echo(node, folder, "queue", "constraints: {name: n3}\n").status == 0
    more = "uses: [queue]\nrelease_command: python3 client.py queue 7\n"
    more += 'cron: [{name: a, schedule: "* * * * *", command: python3 client.py queue 7}]'
    done = deploy_client(node, folder, "near", more)
    assert (done.status, "hello bye" in done.out + done.err) == (0, True), done.err
    [replica] = node.client.get("/v1/apps/near")["placed"]
    assert (replica["node"], "it runs queue" in replica["reason"]) == ("n3", True)
    assert ask(node, "near", "queue", 7) == "hello bye"
    assert node.run("apps", "exec", "near", "--", "python3", "client.py", "queue", "7").out == "hello bye\n"

    def cron_runs():
        return [run for run in node.client.get("/v1/apps/near/runs")["runs"] if run["job"] and run["ended_at"]]

    assert wait_until("a cron job has run", cron_runs, 90)[0]["state"] == "succeeded"
    assert node.run("apps", "stop", "queue").status == 0
    assert any(each.startswith("near: it uses queue, which is stopped") for each in node.status()["warnings"])


@pytest.mark.nightly
def test_a_connection_wakes_a_service_and_an_app_reaches_a_web_app(node, folder):
    scaling = "autoscale: {min: 0, max: 2, requests: 10, cooldown: 5s}\n"
    assert (done := deploy_echo(node, folder, "sleepy", scaling)).status == 0, done.err
    assert deploy_client(node, folder, "backend", "").status == 0
    assert deploy_client(node, folder, "caller", "uses: [sleepy, backend]\n").status == 0
    wait_until("the service is at zero", lambda: not node.client.get("/v1/apps/sleepy")["placed"], 90)
    assert node.get("sleepy")[0] == 404
    assert node.client.get("/v1/apps/sleepy")["idle"]
    assert ask(node, "caller", "sleepy", 7) == "hello bye"
    script = "import urllib.request as r; print(r.urlopen('http://backend/198.19.255.1/7').read().decode())"
    assert node.run("apps", "exec", "caller", "--", "python3", "-c", script).out == "ConnectionRefusedError\n"
