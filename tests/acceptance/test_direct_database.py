"""`database: {engine: NAME, direct: true}`: an app on a hosted node, and a real PostgreSQL on another machine."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

import pytest

from tests.acceptance.test_hosted import ON_HOSTED, network, ok, state_of
from tests.e2e.cluster import Done, wait_until
from tests.e2e.engine import PASSWORD
from tests.e2e.hosted import PORT, Service
from tests.e2e.internet import Node, missing
from tests.e2e.outside_database import OutsideDatabase, outside_database

pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())

APP = """
import json, os, subprocess
from http.server import BaseHTTPRequestHandler, HTTPServer

def psql(environment, *url):
    command = [os.environ["PSQL"], "-XAtqc", "INSERT INTO visits DEFAULT VALUES RETURNING 'stored'", *url]
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    return (done.stdout + done.stderr).strip()

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        results = [psql({}, os.environ["DATABASE_URL"]), psql(os.environ)] if self.path == "/sql" else []
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({**os.environ, "results": results}).encode())

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
MIGRATE = """$PSQL -Xc "CREATE TABLE IF NOT EXISTS visits (); CREATE TABLE IF NOT EXISTS hosts AS SELECT '$PGHOST'" """


@dataclass
class World:
    laptop: Node
    service: Service
    box: Node
    database: OutsideDatabase

    def attach(self, url: str, *flags: str) -> Done:
        done = self.laptop.run("db", "attach", "neon", "--database", *flags, stdin=url)
        assert done.status == 0, done.err
        return done

    def deploy(self, engine: str = "neon") -> Done:
        folder = self.service.net.folder / "source"
        folder.mkdir(exist_ok=True)
        (folder / "app.py").write_text(APP)
        (folder / "app.yaml").write_text(
            f"name: shop\ncommand: python3 app.py\npublic: true\ndatabase: {{engine: {engine}, direct: true}}\n"
            f"env: {{PSQL: {self.database.server.programs / 'psql'}}}\n"
            f"release_command: {json.dumps(MIGRATE)}\n{ON_HOSTED}"
        )
        return self.laptop.run("deploy", "--manifest", str(folder / "app.yaml"))

    def visit(self, path: str = "/sql") -> dict[str, Any]:
        status, _, body = self.service.machine.fetch(f"http://127.0.0.1:{PORT}/apps/shop{path}")
        return json.loads(body) if status == 200 else {}

    def obstacles(self) -> list[str]:
        reasons = json.loads(ok(self.laptop, "apps", "why", "shop", "--json"))
        return [each["code"] for each in reasons["survival"]["obstacles"]]

    def wait_for(self, name: str, value: str) -> None:
        """Wait until the only replica has a variable."""

        def is_replaced() -> bool:
            placed = self.laptop.client.get("/v1/apps/shop")["placed"]
            is_alone = len(placed) == self.box.status()["apps"]["replicas"] == 1  # the node follows a moment later
            return is_alone and self.visit("/").get(name) == value

        wait_until(f"the replica has a new {name}", is_replaced)


@contextmanager
def world_with(sandbox: str) -> Iterator[World]:
    with network() as net, outside_database(net) as database:
        laptop = net.node(net.machine("cone"), "laptop")
        assert laptop.up().status == 0
        with closing(Service.add(net, laptop, "box")) as service:
            service.variables["FREECLOUD_SANDBOX"] = sandbox
            box = service.start()
            wait_until("the laptop has dialled", lambda: state_of(laptop, "box") == "alive")
            yield World(laptop, service, box, database)


@pytest.mark.parametrize(
    "sandbox", ["uid", *(pytest.param(each, marks=pytest.mark.nightly) for each in ("bubblewrap", "landlock"))]
)
def test_a_hosted_app_reaches_its_database_with_no_trusted_node(sandbox: str) -> None:
    with world_with(sandbox) as world:
        query = f"sslmode=verify-full&sslrootcert={world.database.root}&channel_binding=require"
        done = world.attach(world.database.url(query), "--allow-direct")
        assert "the hosting provider can read the URL of neon" in done.err
        assert "private address" not in done.err
        done = world.deploy()
        assert done.status == 0, done.err
        assert world.database.ask("TABLE hosts") == [("127.0.0.1",)], "the release command uses the node's SQL port"
        assert world.box.status()["node"]["sandbox"] == sandbox
        assert "with all trusted nodes off, shop runs only for a while: box is not standalone" in done.err
        assert "run `freecloud nodes standalone box" in ok(world.laptop, "apps", "why", "shop")
        assert world.obstacles() == ["not-standalone"]
        world.laptop.destroy()
        assert world.visit()["results"] == ["stored", "stored"]
        assert world.database.ask("SELECT count(*) FROM visits") == [(2,)]
        for text in (world.service.log(world.box), done.out + done.err):
            assert PASSWORD not in text and quote(PASSWORD, safe="") not in text


@pytest.mark.nightly
def test_an_admin_allows_changes_and_withdraws_the_url() -> None:
    with world_with("auto") as world:
        laptop, query = world.laptop, f"sslmode=require&sslrootcert={world.database.root}"
        world.attach(world.database.url(query))
        assert "no admin has allowed that" in world.deploy().err
        assert "no database of that name is attached" in world.deploy("other").err
        assert not laptop.client.get("/v1/apps")["apps"]

        assert "direct access to neon is allowed" in ok(laptop, "db", "attach", "neon", "--allow-direct")
        assert "database, direct" in ok(laptop, "db", "instances")
        done = world.deploy()
        assert done.status == 0, done.err
        assert world.visit()["PGPASSWORD"] == PASSWORD
        ok(laptop, "apps", "set", "shop", "domains=shop.example")
        assert world.obstacles() == ["not-standalone", "domains"]
        ok(laptop, "apps", "unset", "shop", "domains")
        assert world.visit()["PGPASSWORD"] == PASSWORD

        world.database.ask("ALTER ROLE tenant PASSWORD 'second'")
        assert "restarting shop" in world.attach(world.database.url(query, "second"), "--replace").err
        world.wait_for("PGPASSWORD", "second")
        assert world.visit()["results"] == ["stored", "stored"]

        done = laptop.run("db", "attach", "neon", "--no-direct")
        assert (done.status, "change it on the server" in done.err) == (0, True), done.err
        world.wait_for("PGHOST", "127.0.0.1")
        assert world.obstacles() == ["database-not-allowed", "not-standalone"]
        through_tunnel = world.visit()
        assert through_tunnel["results"] == ["stored", "stored"]
        assert "second" not in json.dumps(through_tunnel)

        for flags in (("--size", "10MB", "--allow-direct"), ("--allow-direct", "--replace")):
            assert laptop.run("db", "attach", "cold", *flags, stdin=world.database.url(password="second")).status
        done = laptop.run("db", "attach", "cold", "--size", "10MB", stdin=world.database.url(password="second"))
        assert done.status == 0, done.err
        assert "it holds shards" in laptop.run("db", "attach", "cold", "--allow-direct").err
        assert "it holds shards" in world.deploy("cold").err

        ok(laptop, "db", "attach", "neon", "--allow-direct")
        assert "which the app had, stays valid" in ok(laptop, "apps", "remove", "shop", "--yes")
        assert "change it on the server" in laptop.run("db", "detach", "neon").err
        world.attach(world.database.url(password="second"))
        assert "direct" not in ok(laptop, "db", "instances")
