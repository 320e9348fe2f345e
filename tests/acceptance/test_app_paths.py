"""A process app sees its folder and its volumes at the same paths in every run, at every sandbox level."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from bench.meshes import scratch
from tests.acceptance.test_postgres_sandboxes import ROOT_WITHOUT_MOUNTS, USER
from tests.e2e.cluster import Daemon, cluster
from tests.e2e.notes_app import ask

pytestmark = pytest.mark.deadline(600)

APP = """
import http.server, json, os, sqlite3, sys

def surroundings():
    names = ("HOME", "PATH", "FREECLOUD_VOLUME_MEDIA", "FREECLOUD_VOLUME_DB")
    paths = {path: os.path.realpath(path) for path in (".", "public/media", "notes.db")}
    return {"built": open("built").read().split(), **paths, **{name: os.environ[name] for name in names}}

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with sqlite3.connect("notes.db") as db:
            db.execute("CREATE TABLE IF NOT EXISTS files (path)")
            if self.path == "/upload":
                with open(os.environ["FREECLOUD_VOLUME_MEDIA"] + "/new", "w") as file:
                    file.write("42")
                os.rename(file.name, "public/media/bill.json")
                db.execute("INSERT INTO files VALUES (?)", [os.path.realpath("public/media/bill.json")])
            files = [open(path).read() for (path,) in db.execute("SELECT path FROM files")]
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"files": files, **surroundings()}).encode())

if sys.argv[1:]:
    with open("public/media/" + sys.argv[1], "w") as file:
        json.dump(surroundings(), file)
else:
    http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""

MANIFEST = """
name: bills
command: exec python app.py
build: echo "$PWD $HOME" > built
release_command: python app.py release.json
root: public
volumes: {media: public/media, db: {file: notes.db}}
"""


def run(node, *words):
    done = node.run(*map(str, words))
    assert done.status == 0, done.err + done.out
    return done.out


def start(mesh, level, prefix):
    """Start a node, and deploy the app."""
    if os.geteuid() or subprocess.run([*prefix, sys.executable, "-I", "-c", "import cli.main"]).returncode:
        pytest.skip("needs root, and a checkout that other users can read")
    homes, source = mesh.folder / "homes", mesh.folder / "source"
    (source / "public/media").mkdir(parents=True)
    (source / "public/media/shipped.json").write_text("1")
    (source / "app.py").write_text(APP)
    (source / "app.yaml").write_text(MANIFEST)
    homes.mkdir()
    homes.chmod(0o1777)
    node = Daemon("n1", homes / "n1", prefix=prefix, environment={"FREECLOUD_SANDBOX": level, "HOME": str(homes)})
    done = node.up()
    mesh.nodes.append(node)
    assert done.status == 0, done.err
    run(node, "deploy", source)
    return node


@pytest.mark.nightly_except("root, bubblewrap", "user, landlock")
@pytest.mark.parametrize(
    ("level", "prefix"),
    [
        pytest.param("bubblewrap", (), id="root, bubblewrap"),
        pytest.param("uid", (), id="root, uid"),
        pytest.param("bubblewrap", USER, id="user, bubblewrap"),
        pytest.param("landlock", USER, id="user, landlock"),
    ],
)
def test_stored_paths_stay_valid_and_a_volume_is_a_real_folder(level, prefix):
    with scratch() as folder, cluster(folder) as mesh:
        node = start(mesh, level, prefix)
        seen = ask(node, "bills", "/upload")
        assert seen.pop("files") == ["42"]
        assert (seen["."], seen["HOME"], seen["built"]) == ("/app", "/app", ["/app", "/app"])
        assert seen["public/media"] == seen["FREECLOUD_VOLUME_MEDIA"] == "/app/public/media"
        assert (seen["notes.db"], seen["FREECLOUD_VOLUME_DB"]) == ("/app-volumes/db/notes.db", "/app-volumes/db")

        run(node, "apps", "restart", "bills")
        assert ask(node, "bills", "/files") == {"files": ["42"], **seen}
        run(node, "apps", "exec", "bills", "-n", "--", "python", "app.py", "exec.json")
        # The front end serves these, and it refuses links that lead out of `root`.
        assert [ask(node, "bills", f"/media/{name}.json") for name in ("shipped", "bill")] == [1, 42]
        assert [ask(node, "bills", f"/media/{name}.json") for name in ("release", "exec")] == [seen, seen]
        assert "link" not in json.dumps(node.status()["warnings"]) + run(node, "events")


@pytest.mark.nightly
def test_a_volume_is_a_link_without_a_mount_namespace():
    with scratch() as folder, cluster(folder) as mesh:
        node = start(mesh, "uid", ROOT_WITHOUT_MOUNTS)
        seen = ask(node, "bills", "/upload")
        assert seen["public/media"] == seen["FREECLOUD_VOLUME_MEDIA"]
        assert seen["public/media"].startswith(f"{node.home}/volumes/bills/media.")
        run(node, "apps", "restart", "bills")
        assert ask(node, "bills", "/files")["files"] == ["42"]
