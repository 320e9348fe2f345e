"""Release commands, cron jobs, restarts, shared databases and the scale after a deploy, on three real nodes."""

from __future__ import annotations

import json
import shutil
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.e2e.sql import psql

SERVER = """
import http.server, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = os.environ.get(self.path[1:], "").encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""

TASK = """
import os, socket, sys, time, urllib.parse

print("task started in release", os.environ["FREECLOUD_RELEASE"], "mode", os.environ.get("MODE"))
if "DATABASE_URL" in os.environ:
    url = urllib.parse.urlsplit(os.environ["DATABASE_URL"])
    socket.create_connection((url.hostname, url.port)).close()
    print("reached the database as", url.username)
while "wait" in sys.argv and not os.path.exists("go"):
    time.sleep(0.05)
if "fail" in sys.argv:
    sys.exit("relation does not exist")
"""

CRON_WAIT_S = 150.0
"""Long enough for two slots of a job that runs every minute."""


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with cluster(folder / "mesh") as made:
            for name in ("n1", "n2", "n3"):
                made.add("--label", f"node={name}")
            wait_until("all nodes see each other", lambda: all(made.alive(node) == 3 for node in made.nodes))
            made.wait_voters()
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def output_of(done: Done) -> str:
    assert done.status == 0, done.out + done.err
    return done.out + done.err


class App:
    """One app of a test, with a server and a task in its source."""

    def __init__(self, mesh: Cluster, folder: Path, name: str) -> None:
        self.mesh, self.name, self.node = mesh, name, mesh.nodes[0]
        self._folder = folder / name
        self._folder.mkdir()
        (self._folder / "server.py").write_text(SERVER)
        (self._folder / "task.py").write_text(TASK)

    def deploy_words(self, **keys: Any) -> tuple[str, ...]:
        manifest = {
            "name": self.name,
            "command": "python server.py",
            "resources": {"cpu": 0.05},
            "health": {"interval": "200ms", "timeout": "5s"},
        }
        (self._folder / "app.yaml").write_text(json.dumps(manifest | keys))
        return "deploy", "--manifest", str(self._folder / "app.yaml")

    def deploy(self, *flags: str, **keys: Any) -> Done:
        return self.node.run(*self.deploy_words(**keys), *flags)

    def apps(self, verb: str, *words: str) -> Done:
        return self.node.run("apps", verb, self.name, *words)

    def show(self) -> dict[str, Any]:
        shown: dict[str, Any] = self.node.client.get(f"/v1/apps/{self.name}")
        return shown

    def runs(self, state: str = "") -> list[dict[str, Any]]:
        runs = self.node.client.get(f"/v1/apps/{self.name}/runs")["runs"]
        return [run for run in runs if state in ("", run["state"])]

    def replicas(self) -> list[str]:
        return [replica["id"] for replica in self.show()["placed"]]

    def variable(self, name: str) -> str:
        wait_until("a route to the app", lambda: self.node.get(self.name)[0] == 200)
        return self.node.get(self.name, f"/{name}")[2].decode()

    def starts(self) -> int:
        """Count the starts of the task in the log files of all nodes, whether they are up or not."""
        logs = (log for node in self.mesh.nodes for log in (node.home / "logs" / self.name).glob("*.log"))
        return sum(log.read_text().count("task started") for log in logs)

    def let_finish(self, run: dict[str, Any]) -> None:
        (node,) = (node for node in self.mesh.nodes if node.name == run["node"])
        (node.home / "apps" / ".runs" / run["id"].rpartition(".")[2] / "work" / "go").touch()


@pytest.fixture
def app(mesh: Cluster, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[App]:
    made = App(mesh, tmp_path, f"app{request.session.items.index(request.node)}")
    yield made
    for node in mesh.nodes:
        if node.pid is None:
            output_of(node.up())
    made.apps("remove")


def kill_leader(app: App, leader: Daemon) -> None:
    leader.kill_daemon()
    assert app.mesh.leader() is not leader


def restart_once_out(app: App, leader: Daemon) -> None:
    """Start a killed leader again after the new one has marked it out, so that it must adopt its run."""
    wait_until(
        "the old leader is marked out",
        lambda: any(row["out"] for row in app.node.client.get("/v1/nodes")["nodes"] if row["name"] == leader.name),
    )
    output_of(leader.up())


def test_the_release_command_runs_once_before_the_replicas_and_its_failure_changes_nothing(app: App) -> None:
    keys = {"release_command": "python task.py", "database": True, "replicas": 3, "env": {"MODE": "old"}}
    assert "the release command on n" in output_of(app.deploy("--plan", **keys))
    assert "task started in release 1" in output_of(app.deploy(**keys))
    (run,) = app.runs()
    assert (run["state"], run["exit_code"], run["release"], app.starts()) == ("succeeded", 0, 1, 1)
    logs = [json.loads(line) for line in output_of(app.apps("logs", "--json")).splitlines()]
    lines = [line["text"] for line in logs if line["replica"] == run["id"]]
    assert {"task started in release 1 mode old", f"reached the database as app_{app.name}"} <= set(lines)
    serving = app.replicas()
    assert len(serving) == 3

    broken = {"release_command": "python task.py fail", "replicas": 1, "rollout": {"rollback": False}}
    failed = app.deploy(**keys | broken | {"env": {"MODE": "new"}})
    assert failed.status == 1
    assert "release 2 failed: the release command exited with status 1" in failed.err
    assert "relation does not exist" in failed.err
    wait_until("release 1 is stable again", lambda: app.show()["state"] == "stable")
    assert (app.show()["release"], app.replicas(), app.variable("MODE"), app.starts()) == (1, serving, "old", 2)
    assert "exited with status 1" in output_of(app.apps("show"))
    refused = app.apps("rollback", "--to", "2")
    assert (refused.status, "its release command did not succeed" in refused.err) == (4, True)


def test_a_restart_drops_no_request_and_brings_the_current_secrets(app: App) -> None:
    output_of(app.node.run("secrets", "set", "GREETING", stdin="old"))
    output_of(app.deploy(replicas=2, secrets=["GREETING"]))
    before = app.replicas()
    output_of(app.node.run("secrets", "set", "GREETING", stdin="new"))
    assert app.variable("GREETING") == "old"
    statuses: list[object] = []
    finished = threading.Event()

    def visit() -> None:
        while not finished.wait(0.02):
            try:
                statuses.append(app.node.get(app.name)[0])
            except OSError as error:
                statuses.append(error)

    visitor = threading.Thread(target=visit)
    visitor.start()
    try:
        assert "restarted 2 replicas" in output_of(app.apps("restart"))
    finally:
        finished.set()
        visitor.join()
    assert set(statuses) == {200}
    assert not set(before) & set(app.replicas())
    assert ([each["release"] for each in app.show()["releases"]], app.variable("GREETING")) == ([1], "new")


@pytest.mark.nightly
def test_a_deploy_keeps_the_scale_unless_the_manifest_names_one(app: App) -> None:
    output_of(app.deploy(replicas=0))
    output_of(app.apps("scale", "--replicas", "2"))
    assert output_of(app.deploy("--plan")).count("a replica of release 2") == 2
    output_of(app.deploy())
    assert app.show()["replicas"] == 2
    assert "scaling from 2 to 0 replicas" in output_of(app.deploy(replicas=0))
    assert "stays at 0 replicas" in output_of(app.deploy())


@pytest.mark.nightly
def test_a_second_app_shares_a_database_whose_owner_cannot_be_removed(app: App, tmp_path: Path) -> None:
    worker = App(app.mesh, tmp_path, "sharer")
    assert f"release 1 of {app.name}" in output_of(app.deploy("--plan", database=True))
    early = worker.deploy(database=app.name)
    assert (early.status, f"app '{app.name}' not found" in early.err) == (3, True)
    output_of(app.deploy(database=True, replicas=0))
    output_of(worker.deploy(database=app.name, release_command="python task.py"))
    url = worker.variable("DATABASE_URL")
    refused = app.apps("remove")
    assert (refused.status, "its database is used by sharer" in refused.err) == (4, True)
    output_of(worker.apps("remove"))
    assert psql(url, "SELECT current_user, current_schema") == f"app_{app.name}|app_{app.name}\n"
    output_of(app.apps("remove"))


@pytest.mark.nightly
@pytest.mark.parametrize("where", ["follower", pytest.param("leader", marks=pytest.mark.nightly)])
def test_a_release_command_runs_once_when_the_leader_is_killed(app: App, where: str) -> None:
    leader = app.mesh.leader()
    app.node = next(node for node in app.mesh.nodes if node is not leader)
    host = leader if where == "leader" else app.node
    words = app.deploy_words(release_command="python task.py wait", constraints={"node": host.name})
    with app.node.begin(*words) as deploy:
        try:
            wait_until("the task has started", app.starts)
            kill_leader(app, leader)
            (run,) = app.runs()
            assert (run["state"], app.replicas()) == ("running", [])
            if host is leader:
                restart_once_out(app, leader)
            app.let_finish(run)
            _, errors = deploy.communicate(timeout=120)
        finally:
            deploy.kill()
    assert deploy.returncode == 0, errors
    assert ([run["state"] for run in app.runs()], app.starts()) == (["succeeded"], 1)


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_a_cron_slot_runs_once_when_the_leader_is_killed(app: App) -> None:
    leader = app.mesh.leader()
    app.node = next(node for node in app.mesh.nodes if node is not leader)
    job = {"name": "mail", "schedule": "* * * * *", "command": "python task.py wait"}
    slow = {"name": "slow", "schedule": "* * * * *", "command": "sleep 100", "timeout": "1s"}
    output_of(app.deploy(cron=[job, slow], replicas=0, constraints={"node": leader.name}))
    assert [job["name"] for job in app.show()["cron"] if job["next_at"]] == ["mail", "slow"]
    wait_until("the task has started", app.starts, CRON_WAIT_S)
    assert wait_until("the slow job has failed", lambda: app.runs("failed"))[0]["detail"] == "timed out after 1 s"
    kill_leader(app, leader)
    restart_once_out(app, leader)
    (run,) = (run for run in app.runs("running") if run["job"] == "mail")
    skipped = wait_until("the next slot is skipped", lambda: app.runs("skipped"), CRON_WAIT_S)
    assert skipped[0]["detail"] == f"run {run['id']} had not finished"
    app.let_finish(run)
    assert [each["id"] for each in wait_until("it has succeeded", lambda: app.runs("succeeded"))] == [run["id"]]
    slots = [(each["job"], each["scheduled_at"]) for each in app.runs()]
    assert (app.starts(), len(slots)) == (1, len(set(slots)))
    assert "cron job slow timed out after 1 s" in output_of(app.node.run("events"))
