"""Deploys that fail for the usual reasons, and workers, as the user sees them on a mesh of two nodes.

A deploy that ended at its deadline says "no progress", so the absence of those words shows that it ended early.
"""

from __future__ import annotations

import json
import re
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.tiers import MISSING_IN_KERNEL
from tests.unit.scheduler_runtime.rungs import GROUPS

OUT_OF_MEMORY = "killed: out of memory (limit 128Mi); raise resources.memory in app.yaml"

SERVER = """
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        allowed = os.environ.get("ALLOWED_HOST", self.headers["Host"]) == self.headers["Host"]
        self.send_response(400 if not allowed else 200 if self.path == "/" else 404)
        self.end_headers()
        self.wfile.write(b"hello")
http.server.HTTPServer(("127.0.0.1", int(os.environ.get("LISTEN") or os.environ["PORT"])), Handler).serve_forever()
"""

PREFORK = """
import os, socket, time
listener = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
time.sleep(0.7)
os.environ["SECRET_KEY"]
"""

WORKER = """
import os, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit(print("finished the last job")))
print("working, PORT is", os.environ.get("PORT"))
while not os.path.exists("quit"):
    time.sleep(0.1)
os.remove("quit")
"""

HUNGRY = "import time\nheld = b'x' * (200 << 20)\ntime.sleep(3600)\n"

PARENT = f"""
import subprocess, sys, time
subprocess.run([sys.executable, "-c", {HUNGRY!r}])
time.sleep(2)
{SERVER}"""


@dataclass(frozen=True)
class Site:
    """The mesh, and a place for the projects that are deployed to it."""

    mesh: Cluster
    folder: Path

    def deploy(self, name: str, files: Mapping[str, str], *flags: str, **manifest: Any) -> Done:
        project = Path(tempfile.mkdtemp(dir=self.folder))
        for path, text in files.items():
            (project / path).write_text(text)
        resources = {"cpu": 0.1} | manifest.pop("resources", {})
        defaults = {"name": name, "command": "python app.py", "resources": resources}
        (project / "app.yaml").write_text(json.dumps(defaults | manifest))
        return self.mesh.nodes[0].run("deploy", "--manifest", str(project / "app.yaml"), "--name", name, *flags)

    def run(self, *words: str) -> str:
        done = self.mesh.nodes[1].run(*words)
        assert done.status == 0, done.err
        return done.out

    def replicas(self, name: str) -> list[dict[str, Any]]:
        return list(self.mesh.nodes[1].client.get(f"/v1/apps/{name}")["placed"])


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)  # an app's own user passes through
    try:
        with cluster(folder / "mesh") as mesh:
            mesh.start(2)
            yield Site(mesh, folder)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


SLOW_CASES: dict[str, tuple[dict[str, str], dict[str, Any]]] = {
    "worker": ({"app.py": WORKER}, {"kind": "worker"}),
    "port": ({"app.py": SERVER}, {"env": {"LISTEN": "3917"}}),
    "path": ({"app.py": SERVER}, {"health": {"path": "/healthz"}}),
    "hungry": ({"app.py": HUNGRY}, {"resources": {"cpu": 0.5, "memory": "128Mi"}}),
    "parent": ({"app.py": PARENT}, {"resources": {"cpu": 0.5, "memory": "128Mi"}}),
    "prefork": ({"app.py": PREFORK}, {}),
    "task": ({"app.py": "print('migrated')"}, {}),
}


@pytest.fixture(scope="module", autouse=True)
def slow(site: Site) -> Iterator[dict[str, Future[Done]]]:
    """Deploys that take several seconds each. They run beside the other tests."""
    with ThreadPoolExecutor(len(SLOW_CASES)) as pool:
        yield {name: pool.submit(site.deploy, name, files, **keys) for name, (files, keys) in SLOW_CASES.items()}


def failure(done: Done) -> tuple[str, str]:
    """Return the first line of a deploy's early failure, and the log lines after it."""
    assert (done.status, done.out) == (1, ""), done.err
    first, _, log = done.err.partition("freecloud: ")[2].partition("\n")
    assert "no progress" not in first
    return first, log


def test_a_missing_command_names_the_install_line_and_the_old_release_keeps_serving(site: Site) -> None:
    visitor = {"health": {"path": "/"}, "env": {"ALLOWED_HOST": "flask.localhost"}}
    assert site.deploy("flask", {"app.py": SERVER}, **visitor).status == 0
    before = wait_until("the other node knows the replica", lambda: site.replicas("flask"))[0]["id"]
    files = {"requirements.txt": "flask\ngunicorn\n", "Procfile": "web: gunicorn app:app\n"}
    first, log = failure(site.deploy("flask", files, command="gunicorn app:app"))
    assert "release 2 failed: command not found: gunicorn; add `install: requirements.txt` to app.yaml" in first
    assert first.endswith("rolled back to release 1")
    assert re.search(r"\| \d\d:\d\d:\d\d .*gunicorn: not found", log)
    assert "GET /" not in log
    assert [each["id"] for each in site.replicas("flask") if each["health"] == "healthy"] == [before]


@pytest.mark.nightly
def test_the_log_has_times_and_no_lines_of_a_removed_app_of_the_same_name(site: Site) -> None:
    def has_ended(count: int) -> bool:
        events = map(json.loads, site.mesh.nodes[0].run("events", "--json").out.splitlines())
        return sum(each["kind"] == "replica.ended" and each["text"].startswith("again-") for each in events) == count

    for deploys, word in enumerate(("earlier", "later"), start=1):
        done = site.deploy("again", {"a": ""}, "--json", command=f"echo {word}; missing", replicas=2)
        site.run("apps", "remove", "again")
        wait_until("its replicas to go", partial(has_ended, 2 * deploys))
    last = json.loads(done.out.splitlines()[-1])
    assert "later" in last["log"]
    assert "earlier" not in last["log"]
    assert len(last["log_at"]) == len(last["log"])
    assert f"{last['log_at'][last['log'].index('later')]} again-" in site.run("apps", "logs", "again")


@pytest.mark.nightly
@pytest.mark.skipif(not shutil.which("node", path="/usr/local/bin:/usr/bin"), reason="needs Node.js")
def test_a_missing_node_module_names_the_install_line(site: Site) -> None:
    files = {"package.json": '{"dependencies": {"express": "^4"}}', "server.js": 'require("express");'}
    first, _ = failure(site.deploy("express", files, command="node server.js", resources={"cpu": 0.5}))
    assert "module not found: express; add `install: package.json` to app.yaml" in first


def test_build_output_is_streamed_from_one_node_and_a_failed_build_ends_the_deploy(site: Site) -> None:
    build = "echo compiling; echo 'SyntaxError: bad token' >&2; exit 3"
    done = site.deploy("built", {"app.py": SERVER}, "--json", build=build, replicas=2)
    lines = [json.loads(line) for line in done.out.splitlines()]
    assert [text for line in lines for text in line["output"]].count("compiling") == 1
    assert (done.status, lines[-1]["outcome"]) == (1, "failed")
    assert lines[-1]["text"].startswith("built: release 1 failed: build failed: SyntaxError: bad token")


def test_a_failed_release_command_is_streamed_and_is_the_deploys_log(site: Site) -> None:
    assert site.deploy("migrate", {"app.py": SERVER}).status == 0
    done = site.deploy("migrate", {"app.py": SERVER}, release_command="echo applying; echo 'Error: no table'; exit 4")
    first, log = failure(done)
    assert "  applying\n" in done.err.partition("freecloud: ")[0]
    assert first.endswith("exited with status 4; last error: Error: no table; release 1 keeps serving")
    assert "applying" not in log  # it is not printed again
    assert "exit status 4" in log


def test_an_app_that_fits_on_no_node_fails_at_once(site: Site) -> None:
    first, _ = failure(site.deploy("huge", {"app.py": SERVER}, resources={"memory": "900Gi"}))
    assert "no node can run it" in first
    assert "but the app needs 900Gi" in first


@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("task", "exit status 0 without listening on $PORT; use `kind: worker`, or `release_command`"),
        ("prefork", "crashed 3 times in a row: exit status 1"),
        ("prefork", "last error: KeyError: 'SECRET_KEY'"),
        ("hungry", OUT_OF_MEMORY),
        ("port", "the app uses port 3917 instead of $PORT"),
        ("path", "GET /healthz returned 404; set health.path"),
    ],
)
def test_the_first_line_has_the_cause(slow: dict[str, Future[Done]], name: str, cause: str) -> None:
    assert cause in failure(slow[name].result())[0]


def test_running_out_of_memory_is_in_the_log_and_in_every_nodes_events(
    site: Site, slow: dict[str, Future[Done]]
) -> None:
    assert OUT_OF_MEMORY in failure(slow["hungry"].result())[1]

    def has_event(node: Daemon) -> bool:
        events = [json.loads(line) for line in node.run("events", "--json").out.splitlines()]
        kills = [event["text"] for event in events if event["kind"] == "replica.out-of-memory"]
        return any(text.startswith("hungry-1 on ") and text.endswith(OUT_OF_MEMORY) for text in kills)

    wait_until("every node has the event", lambda: all(map(has_event, site.mesh.nodes)))


@pytest.mark.skipif(not GROUPS.controls("memory"), reason=MISSING_IN_KERNEL + "the memory controller")
def test_a_killed_child_process_is_reported_although_the_app_is_healthy(
    site: Site, slow: dict[str, Future[Done]]
) -> None:
    done, text = slow["parent"].result(), f"a child process was {OUT_OF_MEMORY}"
    assert done.status == 0, done.err
    assert f"warning: parent-1: {text}" in done.err
    assert text in site.run("apps", "logs", "parent")
    wait_until("the event", lambda: text in site.run("events"))


def test_a_worker_has_no_port_is_restarted_and_stops_gracefully(site: Site, slow: dict[str, Future[Done]]) -> None:
    done = slow["worker"].result()
    assert (done.status, done.out) == (0, "worker release 1 is running\n"), done.err
    assert site.mesh.nodes[1].get("worker")[0] == 404
    assert "working, PORT is None" in site.run("apps", "logs", "worker")
    site.run("apps", "exec", "worker", "--", "touch", "quit")
    wait_until("a second run", lambda: site.run("apps", "logs", "worker").count("working") == 2)
    assert wait_until("the restart is reported", lambda: site.replicas("worker")[0]["restarts"]) == 1
    site.run("apps", "remove", "worker")
    wait_until("a graceful end", lambda: "finished the last job" in site.run("apps", "logs", "worker"))
