"""`freecloud volumes` on an app that keeps notes in SQLite. Each command's JSON is checked against its schema."""

import json
import sqlite3
import tarfile
from contextlib import closing

from tests.e2e.cluster import wait_until
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

MANIFEST = "name: notes\nsource: .\ncommand: exec python3 notes.py\nvolumes: {data: {path: data, size: 10Mi}}\n"
PROGRAM = """\
import http.server, os, sqlite3

database = sqlite3.connect("data/notes.db", isolation_level=None)
database.execute("CREATE TABLE IF NOT EXISTS notes (text)")

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/add/"):
            database.execute("INSERT INTO notes VALUES (?)", [self.path[5:]])
        self.send_response(200)
        self.end_headers()
        self.wfile.write(" ".join(text for text, in database.execute("SELECT * FROM notes")).encode())

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def test_notes_survive_a_restart_a_restore_an_import_a_move_and_the_apps_removal(mesh, node, tmp_path):
    require_restic()

    def volumes(verb, *words):
        done = node.run("volumes", verb, *map(str, words), "--json")
        assert done.status == 0, done.err
        assert not misfits_printed(f"volumes {verb}", done.out)
        return json.loads(done.out.splitlines()[-1])

    def notes(path="/"):
        wait_until("the app answers", lambda: node.get("notes")[0] == 200)
        return node.get("notes", path)[2].decode()

    (source := tmp_path / "source").mkdir()
    (source / "app.yaml").write_text(MANIFEST)
    (source / "notes.py").write_text(PROGRAM)
    deployed = node.run("deploy", "--manifest", str(source / "app.yaml"))
    assert deployed.status == 0, deployed.err
    assert notes("/add/one") == "one"
    assert node.client.post("/v1/apps/notes/restart")["outcome"] == "restarted"
    first = volumes("snapshot", "notes")["snapshot"]
    assert notes("/add/two") == "one two"

    replaced = volumes("restore", "notes", first)["replaced"]
    assert notes() == "one"
    volumes("export", "notes/data", "--snapshot", replaced, "-o", tmp_path / "notes.tar")
    with tarfile.open(tmp_path / "notes.tar") as archive:
        archive.extract("notes.db", tmp_path / "copy")
    with closing(sqlite3.connect(tmp_path / "copy" / "notes.db", isolation_level=None)) as database:
        database.execute("INSERT INTO notes VALUES ('three')")
    imported = volumes("import", "notes", tmp_path / "copy")
    assert (notes(), imported["warnings"]) == ("one two three", [])
    reasons = {each["number"]: each["reason"] for each in volumes("snapshots", "notes")["snapshots"]}
    assert [reasons[each] for each in (first, replaced, imported["snapshot"])] == ["manual", "restore", "manual"]

    assert notes("/add/four") == "one two three four"
    moved = volumes("move", "notes")
    assert moved["node"] != imported["node"]
    assert moved["downtime_s"] is not None
    assert notes() == "one two three four"
    changed = node.run("apps", "set", "notes", "env.MODE=live")
    assert "holds the volumes as they are now" in changed.err

    other = next(each for each in mesh.nodes if each.name != moved["node"])
    assert "has the volumes of notes" in other.run("nodes", "remove", moved["node"]).err
    assert "the app uses it" in node.run("volumes", "rm", "notes", "--yes").err
    assert "kept the volume notes/data" in node.run("apps", "remove", "notes").out
    assert [(each["node"], each["state"]) for each in volumes("list")["volumes"]] == [(moved["node"], "unused")]
    wait_until("the replica is unassigned", lambda: not node.client.get(f"/v1/nodes/{moved['node']}")["replicas"])
    assert "add --yes" in node.run("volumes", "rm", "notes").err
    assert volumes("rm", "notes", "--yes")["done"]
    assert volumes("list")["volumes"] == []
