"""The example projects deploy unmodified on three nodes, with their packages from the real package index."""

import json
import re
import shutil
import subprocess
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.e2e.cluster import cluster, wait_until

EXAMPLES = Path(__file__).parents[2] / "examples"

needs_npm = pytest.mark.skipif(not shutil.which("npm"), reason="npm is not installed")


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, uplink):
    with cluster(tmp_path_factory.mktemp("examples")) as mesh:
        yield mesh.start(3)


def deploy(node, *words):
    done = node.run("deploy", *map(str, words))
    assert done.status == 0, done.out + done.err
    return done


def page_on_all(nodes, app, path="/"):
    """Return the page once every node serves the same one."""

    def served():
        answers = {(status, body) for status, _, body in (node.get(app, path) for node in nodes)}
        assert [status for status, _ in answers] == [200], answers
        return answers.pop()[1]

    return wait_until(f"every node serves {app}{path}", served)


def test_flask_with_a_procfile(nodes):
    deploy(nodes[0], EXAMPLES / "flask")
    assert page_on_all(nodes, "flask") == b"Hello from Flask\n"


@pytest.mark.nightly
def test_notes_keeps_its_sqlite_database_in_the_next_release(nodes):
    assert "warning" not in deploy(nodes[0], EXAMPLES / "notes").err
    assert b"No notes yet" in page_on_all(nodes, "notes")
    for text, status in (("milk+%3Cb%3E", 303), ("+", 400)):
        with closing(HTTPConnection(nodes[1].addresses["ingress"], timeout=10)) as connection:
            connection.request("POST", "/", f"text={text}", {"Host": "notes.localhost"})
            assert connection.getresponse().status == status
    assert nodes[2].run("apps", "set", "notes", "env.TITLE=Shopping").status == 0
    page = page_on_all(nodes, "notes")
    assert (b"<h1>Shopping" in page, page.count(b"milk &lt;b&gt;")) == (True, 1)


@pytest.mark.nightly
def test_fastapi_with_pyproject(nodes):
    deploy(nodes[1], EXAMPLES / "fastapi")
    assert json.loads(page_on_all(nodes, "fastapi")) == {"message": "Hello from FastAPI"}


@needs_npm
@pytest.mark.nightly_except("unlocked")
@pytest.mark.parametrize("name", ["unlocked", "locked"])
def test_express(nodes, tmp_path, name):
    source = shutil.copytree(EXAMPLES / "express", tmp_path / name)
    if name == "locked":
        quiet = ["--no-audit", "--no-fund", "--no-update-notifier"]
        subprocess.run(["npm", "install", "--package-lock-only", *quiet], cwd=source, check=True, capture_output=True)
    deploy(nodes[2], source)
    assert page_on_all(nodes, name) == b"Hello from Express\n"


@needs_npm
@pytest.mark.nightly
def test_a_vite_single_page_app(nodes):
    deploy(nodes[0], EXAMPLES / "vite")
    page = page_on_all(nodes, "vite", "/about/team")
    assert page == page_on_all(nodes, "vite")
    script = re.search(rb'src="(/assets/[^"]+\.js)"', page)[1].decode()
    assert b"You are at" in page_on_all(nodes, "vite", script)
    assert nodes[0].get("vite", "/package.json")[0] == 404


@pytest.mark.nightly
def test_django_with_migrations_a_worker_and_a_cron_job(nodes):
    node = nodes[0]
    assert node.run("secrets", "set", "DJANGO_SECRET_KEY", stdin="for this test").status == 0
    done = deploy(node, EXAMPLES / "django")
    assert (done.out + done.err).count("Applying tasks.0001_initial") == 1
    placed = node.client.get("/v1/apps/tasks")["placed"]
    assert [(replica["health"], replica["restarts"]) for replica in placed] == [("healthy", 0)] * 3
    assert b"body" in page_on_all(nodes, "tasks", "/static/admin/css/base.css")

    deploy(node, "--manifest", EXAMPLES / "django" / "worker.yaml")
    wait_until(
        "the worker completes the task that the cron job added",
        lambda: {"title": "Water the plants", "done": True} in json.loads(node.get("tasks")[2])["tasks"],
        limit_s=150,
    )
