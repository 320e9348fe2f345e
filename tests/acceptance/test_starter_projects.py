"""The first deploy, at a terminal, of projects that expect their developer to prepare variables, files and tables."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import Daemon, cluster
from tests.e2e.dialog import dialog
from tests.tools.package_cache import package_cache
from tests.unit.apps.source.test_pack import write
from tests.unit.daemon.test_detection import package

pytestmark = pytest.mark.nightly

COUNTER = """
import http.server, os, sqlite3
GREETING, KEY = os.environ["GREETING"], os.environ["PAY_KEY"]
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with sqlite3.connect("visits.db") as db:
            db.execute("create table if not exists visits (path)")
            db.execute("insert into visits values (?)", [self.path])
            count, = db.execute("select count(*) from visits where path = '/count'").fetchone()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{GREETING} {KEY[:8]} {count}".encode())
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Page).serve_forever()
"""
NOTES = """
const pool = new (require("pg").Pool)({connectionString: process.env.DATABASE_URL});
require("http").createServer(async (request, response) => {
  if (request.url == "/add") await pool.query("insert into notes values ('milk')");
  response.end((await pool.query("select body from notes")).rows.map(row => row.body).join());
}).listen(process.env.PORT);
"""
SCHEMA = 'import {pgTable, text} from "drizzle-orm/pg-core"; export const notes = pgTable("notes", {body: text()})'
CONFIG = 'export default {dialect: "postgresql", schema: "schema.ts", dbCredentials: {url: process.env.DATABASE_URL}}'


@pytest.fixture(scope="module")
def node():
    with package_cache() as cache, scratch() as folder, cluster(folder) as made:
        made.environment |= cache.environment
        yield made.start(1)[0]


def test_an_app_gets_its_volume_its_example_values_and_then_stand_ins(node: Daemon, tmp_path: Path) -> None:
    example = "GREETING=hello\nDEBUG=true\nPAY_KEY=sk_test_xxx\n"
    write(tmp_path / "counter", {"app.py": COUNTER, "Procfile": "web: python3 app.py", ".env.example": example})
    with dialog(node, "deploy", str(tmp_path / "counter"), environment={"CI": ""}) as user:
        user.answer(r"GREETING=hello\s+Use them.*\]", "")
        user.answer(r"PAY_KEY \(hidden.*:", "")
        user.answer(r"Try again with stand-in values.*\]", "y")
        assert user.finish() == 0
    assert node.get("counter", "/count")[2] == b"hello sk_test_ 1"
    assert node.run("deploy", str(tmp_path / "counter")).status == 0
    assert node.get("counter", "/count")[2] == b"hello sk_test_ 2"


@pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed")
def test_a_schema_creates_tables_only_in_an_empty_database(node: Daemon, tmp_path: Path) -> None:
    files = package(dependencies={"pg": "^8", "drizzle-orm": "0.44", "drizzle-kit": "0.31"})
    write(folder := tmp_path / "notes", files | {"server.js": NOTES, "schema.ts": SCHEMA, "drizzle.config.ts": CONFIG})
    with node.begin("deploy", str(folder)) as first:
        output = first.communicate(timeout=600)[1]
    assert first.returncode == 0, output
    assert node.get("notes", "/add")[2] == b"milk"
    write(folder, {"schema.ts": f"// The notes.\n{SCHEMA}"})
    assert node.run("deploy", str(folder)).status == 0
    write(folder, {"schema.ts": SCHEMA.replace("body", "title")})
    refused = node.run("deploy", str(folder))
    assert refused.status != 0 and "the schema in schema.ts has changed" in refused.err
    assert node.get("notes", "/")[2] == b"milk"
