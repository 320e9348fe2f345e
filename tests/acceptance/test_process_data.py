"""The processes of an app see its volumes, and one that has data of its own keeps that."""

from __future__ import annotations

import json

import pytest

from bench.meshes import scratch
from tests.acceptance.shared.test_containers import deployed, inside
from tests.acceptance.test_processes import run, shown, write
from tests.e2e import images
from tests.e2e.cluster import cluster, wait_until
from tests.tools.restic import require_restic

PROGRAM = """\
import http.server, json, os, pathlib, sqlite3, sys, time, urllib.parse

def databases():
    return [sqlite3.connect("jobs.db"), *map(sqlite3.connect, os.environ.get("HIDDEN", "").split())]

def execute(statement, *values):
    rows = []
    for database in databases():
        with database:
            database.execute("CREATE TABLE IF NOT EXISTS jobs (name, result)")
            rows += database.execute(statement, values).fetchall()
        database.close()
    return rows

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if (name := urllib.parse.urlsplit(self.path).query).isalpha():
            pathlib.Path(os.environ.get("INBOX", "."), f"{name}.pdf").write_text(name.upper())
            execute("INSERT INTO jobs VALUES (?, NULL)", name)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(execute("SELECT * FROM jobs")).encode())

if sys.argv[1] == "web":
    http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
while True:
    for (name,) in execute("SELECT name FROM jobs WHERE result IS NULL"):
        if (upload := pathlib.Path(os.environ.get("INBOX", "."), f"{name}.pdf")).exists():
            execute("UPDATE jobs SET result = ? WHERE name = ?", upload.read_text(), name)
    time.sleep(0.2)
"""
WEB, WORKER = "python3 app.py web", "python3 app.py worker"
MANIFEST = f"name: shop\ncommand: {WEB}\nprocesses: {{worker: {WORKER}}}\n"
UPLOADS = "env: {INBOX: inbox}\nvolumes: {inbox: inbox}\n"


@pytest.fixture
def mesh():
    require_restic()
    with scratch() as folder, cluster(folder) as made:
        made.start(1)
        yield made


def jobs(node, new=""):
    status, _, body = node.get("shop", f"/?{new}")
    return [tuple(row) for row in json.loads(body)] if status == 200 else []


def check_job_is_done(node, name, copies=1):
    wait_until("the app has the job", lambda: (name in dict(jobs(node))) or name in dict(jobs(node, name)))
    wait_until(f"the worker has done {name}", lambda: jobs(node).count((name, name.upper())) == copies)


def volumes(node):
    return [f"{each['app']}/{each['name']}" for each in node.client.get("/v1/volumes")["volumes"]]


def test_a_worker_works_on_the_database_and_the_uploads_of_its_app(mesh, tmp_path):
    node, shop = mesh.nodes[0], write(tmp_path / "shop", {"app.py": PROGRAM, "app.yaml": MANIFEST + UPLOADS})
    assert "shop-worker sees the volumes of shop" in run(node, "deploy", shop)
    check_job_is_done(node, "one")

    run(node, "deploy", write(shop, {"app.yaml": MANIFEST + UPLOADS.replace("{inbox:", "{mail:")}))
    check_job_is_done(node, "two")
    assert dict(jobs(node)) == {"one": "ONE", "two": "TWO"}
    assert not any(name.startswith("shop-worker/") for name in volumes(node))
    assert "one writer" in run(node, "apps", "scale", "shop-worker", "--replicas", "2", status=2)


@pytest.mark.nightly
def test_data_that_the_node_finds_is_shared_and_moves_with_the_worker(mesh, tmp_path):
    manifest = MANIFEST + "env: {HIDDEN: queue.db}\n"
    node, shop = mesh.nodes[0], write(tmp_path / "shop", {"app.py": PROGRAM, "app.yaml": manifest})
    run(node, "deploy", shop)
    jobs(node, "one")
    other = mesh.add()
    run(node, "volumes", "move", "shop", other.name)
    check_job_is_done(node, "one", copies=2)
    check_job_is_done(node, "two", copies=2)
    assert [each["node"] for each in shown(node, "shop-worker")["placed"]] == [other.name]
    assert not any(name.startswith("shop-worker/") for name in volumes(node))


@pytest.mark.nightly
def test_a_worker_joins_when_its_app_gets_a_volume_unless_it_has_data_of_its_own(mesh, tmp_path):
    files = {"web.sh": "exec python3 -m http.server $PORT", "app.yaml": "name: shop\ncommand: sh web.sh\n"}
    files["app.yaml"] += "processes: {idle: sleep 3600, busy: sleep 3601}\n"
    node, shop = mesh.nodes[0], write(tmp_path / "shop", files)
    run(node, "deploy", shop)
    run(node, "apps", "exec", "shop", "--", "sh", "-c", "mkdir photos; echo web > photos/a.jpg")
    run(node, "apps", "exec", "shop-busy", "--", "sh", "-c", "mkdir photos; echo busy > photos/a.jpg")
    run(node, "apps", "restart", "shop")
    wait_until("the idle process follows", lambda: shown(node, "shop-idle")["release"] == 2)
    wait_until("the other one is reported", lambda: "data of its own" in str(shown(node, "shop-busy")["warnings"]))
    for app, text in (("shop", "web"), ("shop-idle", "web"), ("shop-busy", "busy")):
        read = ("apps", "exec", app, "--", "cat", "photos/a.jpg")
        wait_until(f"{app} has its file", lambda read=read, text=text: node.run(*read).out.strip() == text)


@pytest.mark.nightly
@pytest.mark.skipif(bool(images.missing()), reason=str(images.missing()))
def test_the_process_of_a_container_sees_the_volume_of_their_image(mesh, tmp_path):
    [node] = mesh.nodes
    config = {"Cmd": ["httpd", "-f", "-p", "8000", "-h", "/www"], "Volumes": {"/data": {}}}
    deployed(node, tmp_path, "board", "processes: {worker: [sleep, '3600']}\n", config=config)
    inside(node, "board", "echo row > /data/rows")
    assert inside(node, "board-worker", "cat /data/rows") == "row\n"
    assert len(volumes(node)) == 1
    inside(node, "board-worker", "mkdir /uploads && echo row > /uploads/own.db")
    assert "/uploads/own.db" in run(node, "apps", "set", "board", "env.A=b", status=4)
