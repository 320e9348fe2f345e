"""A deploy is a job of its node. It outlives its client, Ctrl-C cancels it, and an event reports its node's death."""

from __future__ import annotations

import json
import re
import signal
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest

from bench.meshes import scratch
from daemon.client import Client
from mesh.errors import ConflictError, MissingError, RefusedError, UsageError
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.git_server import git_server
from tests.tools.schema_check import misfits_printed


@pytest.fixture(scope="module")
def server():
    with scratch() as folder, git_server(folder) as made:
        yield made


@pytest.fixture(scope="module")
def node(server):
    with scratch() as folder, cluster(folder) as mesh:
        yield mesh.start(1, "--local-git-hosts", server.host)[0]


def site(server, name):
    repository = server.repository(name)
    repository.commit({"app.yaml": f"name: {name}\nruntime: static\n", "index.html": name})
    return repository.url


def deploys(node):
    return [job for job in node.client.get("/v1/jobs")["jobs"] if job["name"].startswith("deploy.")]


def events(node, kind):
    return [each["text"] for each in node.client.lines("GET", "/v1/events") if each["kind"] == kind]


def apps(node):
    return [app["name"] for app in node.client.get("/v1/apps")["apps"]]


@contextmanager
def fetching(node, url, *flags):
    """Run `freecloud deploy URL` until its job waits for the paused server. Kill the command afterwards."""
    with node.begin("deploy", url, *flags) as command:
        try:
            yield command, wait_until("the job fetches", lambda: [j for j in deploys(node) if url in j["text"]])[0]
        finally:
            command.kill()


def test_a_deploy_outlives_its_client_unless_that_is_interrupted(node, server):
    kept, dropped = site(server, "kept"), site(server, "dropped")
    with server.paused():
        with fetching(node, kept, "--follow") as (_, job):
            assert (job["name"], job["progress"]) == ("deploy.git", "0 of 2")
        with fetching(node, dropped) as (command, _):
            command.send_signal(signal.SIGINT)
            assert command.wait() == 130
        wait_until("the interrupted deploy has ended", lambda: deploys(node) == [job])
        assert job["id"] in node.run("jobs").out
    wait_until("the other deploy has ended", lambda: not deploys(node))
    assert apps(node) == ["kept"]
    wait_until("the app serves", lambda: node.get("kept")[2] == b"kept")
    assert node.client.get("/v1/apps/kept/follow")["branch"] == "main"
    assert events(node, "deploy.cancelled") == ["the deploy of dropped was cancelled by the local owner"]
    node.client.delete("/v1/apps/kept")


def test_another_client_cancels_a_deploy_and_a_restart_reports_an_interrupted_one(node, server):
    cancelled, lost = site(server, "cancelled"), site(server, "lost")
    with server.paused():
        with fetching(node, cancelled) as (command, job):
            done = node.run("jobs", "--cancel", job["id"], "--json")
            assert not misfits_printed("jobs", done.out)
            assert json.loads(done.out)["jobs"] == [job | {"state": "cancelling"}]
            assert command.wait() == 1
        assert node.run("jobs", "--cancel", job["id"]).status == 3
        with fetching(node, lost):
            node.kill_daemon()
    assert node.up("--local-git-hosts", server.host).status == 0
    (text,) = wait_until("the event appears", lambda: events(node, "deploy.interrupted"))
    assert text.startswith("the deploy of lost was interrupted, because n1 stopped")
    assert not apps(node)


def deploy_folder(node, folder, name):
    (folder / "app.yaml").write_text(f"name: {name}\nruntime: static\n")
    (folder / "index.html").write_text("from the folder")
    assert node.run("deploy", str(folder)).status == 0


def test_a_slow_deploy_undoes_neither_a_later_deploy_nor_a_removal(node, server, tmp_path):
    with server.paused():
        for name in ("overtaken", "removed"):
            with fetching(node, site(server, name), "--name", name):
                deploy_folder(node, tmp_path, name)
        node.client.delete("/v1/apps/removed")
    wait_until("the slow deploys have ended", lambda: not deploys(node))
    assert apps(node) == ["overtaken"]
    assert node.get("overtaken")[2] == b"from the folder"
    assert sorted(text.split(": ")[1] for text in events(node, "deploy.failed")) == [
        "another deploy of overtaken replaced this one",
        "app removed was removed during the deploy",
    ]
    node.client.delete("/v1/apps/overtaken")


@pytest.mark.nightly
def test_a_slow_deploy_keeps_a_setting_that_was_changed_meanwhile(node, server, tmp_path):
    deploy_folder(node, tmp_path, "changed")
    with server.paused(), fetching(node, site(server, "changed"), "--name", "changed"):
        assert node.run("apps", "set", "changed", "sticky=true").status == 0
    wait_until("the slow deploy has ended", lambda: not deploys(node))
    wait_until("its release serves", lambda: node.get("changed")[2] == b"changed")
    assert re.search(r"sticky +stored +true", node.run("apps", "show", "changed").out)
    node.client.delete("/v1/apps/changed")


@pytest.mark.nightly
@pytest.mark.parametrize("headers", [{}, {"Freecloud-On-Disconnect": "cancel"}], ids=["plain", "asked"])
def test_a_disconnect_cancels_a_deploy_only_if_the_client_asked_for_that(node, server, headers):
    name = "asked" if headers else "plain"
    token = node.client.post("/v1/tokens", {"name": name, "scopes": ["deploy"], "life_ms": 3_600_000})["token"]
    headers = {**headers, "Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    with server.paused(), closing(HTTPConnection(node.addresses["http"], timeout=60)) as connection:
        connection.request("POST", "/v1/git/deploys", json.dumps({"url": site(server, name)}), headers)
        with connection.getresponse() as response:
            assert b"fetching" in response.readline()
    wait_until("the deploy has ended", lambda: not deploys(node))
    if name == "plain":
        assert node.client.delete("/v1/apps/plain")["done"]
    else:
        assert "the deploy of asked was cancelled because its client disconnected" in events(node, "deploy.cancelled")
        assert name not in apps(node)


@pytest.mark.nightly
def test_a_client_may_ask_that_its_disconnect_cancels_the_deploy(node, server):
    body = {"url": site(server, "bound")}
    with pytest.raises(UsageError, match="Freecloud-Job"):
        node.client.call("POST", "/v1/git/deploys", body=body, headers={"Freecloud-Job": "../x"})
    with server.paused():
        headers = {"Freecloud-On-Disconnect": "cancel"}
        with closing(node.client.lines("POST", "/v1/git/deploys", body=body, headers=headers)) as lines:
            next(lines)
        wait_until("the deploy has ended", lambda: not deploys(node))
    assert "the deploy of bound was cancelled because its client disconnected" in events(node, "deploy.cancelled")


@pytest.mark.nightly
def test_a_token_for_one_app_neither_sees_nor_cancels_the_deploys_of_others(node, server):
    own = site(server, "own")
    assert node.run("deploy", own).status == 0
    made = node.client.post("/v1/tokens", {"name": "ci", "app": "own", "life_ms": 3_600_000})
    client = Client(Path(), node=f"http://{node.addresses['http']}", token=made["token"])
    with server.paused(), fetching(node, site(server, "other")) as (_, other):
        with pytest.raises(RefusedError):
            client.get("/v1/jobs")
        with pytest.raises(MissingError):
            client.delete(f"/v1/jobs/{other['id']}")
        headers = {"Freecloud-Job": "ab" * 6}
        with closing(client.lines("POST", "/v1/git/deploys", body={"url": own}, headers=headers)) as lines:
            next(lines)
            client.delete(f"/v1/jobs/{'ab' * 6}")
            with pytest.raises(ConflictError, match="cancelled by token 'ci'"):
                next(lines)
        assert deploys(node) == [other]
    wait_until("the other deploy has ended", lambda: not deploys(node))
    for app in ("own", "other"):
        node.client.delete(f"/v1/apps/{app}")


@pytest.mark.nightly
def test_the_other_nodes_report_the_deploy_of_a_node_that_stays_down(server):
    with scratch() as folder, cluster(folder) as mesh:
        *others, dying = mesh.start(3, "--local-git-hosts", server.host)
        with server.paused(), fetching(dying, site(server, "orphan")):
            dying.kill_daemon()
        for other in others:
            (text,) = wait_until("the event appears", lambda other=other: events(other, "deploy.interrupted"))
            assert text.startswith("the deploy of orphan was interrupted, because n3 is down")
