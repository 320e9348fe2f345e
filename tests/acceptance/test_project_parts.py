"""Projects with several parts, or without a start command, deployed without a manifest on a real node."""

from __future__ import annotations

import http.client
import json
import os
import re
import shutil
import signal
from contextlib import closing
from pathlib import Path

import pytest

from bench.meshes import scratch
from scheduler.runtimes.process import read_record
from scheduler.runtimes.procfs import is_running
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.uplink import uplink  # noqa: F401
from tests.unit.apps.source.test_pack import write
from tests.unit.daemon.test_detection import package
from tests.unit.daemon.test_detection_parts import inside

pytestmark = [
    pytest.mark.skipif(shutil.which("npm") is None, reason="npm is not installed"),
    pytest.mark.usefixtures("uplink"),
]

API = """
const express = require("express"), app = express();
app.get("/api/version", (request, response) => response.send(process.version));
app.post("/api/notes", express.text(), (request, response) => response.send("saved " + request.body));
app.listen(process.env.PORT);
"""
FLASK = "import flask\napp = flask.Flask(__name__)\n"
PAGE = "<!doctype html><title>Notes</title>"


@pytest.fixture(scope="module")
def node(uplink):  # noqa: F811
    with scratch() as folder, cluster(folder) as made:
        yield made.start(1)[0]


def deploy(node: Daemon, folder: Path, files: dict[str, str], *flags: str) -> str:
    write(folder, files)
    done = node.run("deploy", str(folder), *flags)
    assert done.status == 0, done.err
    return done.err


def request(node: Daemon, app: str, path: str, body: str | None = None, accept: str = "*/*") -> tuple[int, str]:
    headers = {"Host": f"{app}.localhost", "Accept": accept, "Content-Type": "text/plain"}
    port = int(node.addresses["ingress"].rpartition(":")[2])
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("POST" if body else "GET", path, body, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_an_api_and_a_front_end_in_one_package_share_a_host_name(node: Daemon, tmp_path: Path) -> None:
    scripts = {"dev": "vite", "build": "vite build", "server": "node server/index.cjs"}
    files = package("express", devDependencies={"vite": "^7"}, scripts=scripts)
    deploy(node, tmp_path / "notes", files | {"server/index.cjs": API, "index.html": PAGE})
    assert request(node, "notes", "/api/notes", "milk") == (200, "saved milk")
    assert request(node, "notes", "/") == request(node, "notes", "/notes/7", accept="text/html") == (200, PAGE)
    assert request(node, "notes", "/api/missing")[0] == request(node, "notes", "/server/index.cjs")[0] == 404


def test_a_python_app_gets_the_assets_that_node_builds(node: Daemon, tmp_path: Path) -> None:
    files = package(devDependencies={"esbuild": "^0.25"}, scripts={"build": "esbuild in.js --outfile=static/out.js"})
    files |= {"requirements.txt": "flask\ngunicorn", "app.py": FLASK, "in.js": "alert(  'bundled'  )"}
    deploy(node, tmp_path / "assets", files)
    assert request(node, "assets", "/static/out.js") == (200, 'alert("bundled");\n')


@pytest.mark.nightly
def test_an_outdated_lock_file_stops_only_an_app_with_a_manifest(node: Daemon, tmp_path: Path) -> None:
    lock = json.dumps({"lockfileVersion": 3, "packages": {"": {}}})
    files = package("express") | {"package-lock.json": lock, "server.js": API}
    assert "package-lock.json does not match package.json" in deploy(node, tmp_path / "stale", files)
    assert request(node, "stale", "/api/notes", "milk") == (200, "saved milk")
    write(tmp_path / "strict", files | {"app.yaml": "name: strict\ninstall: package.json\ncommand: node server.js"})
    refused = node.run("deploy", str(tmp_path / "strict"))
    assert refused.status != 0
    assert "install failed" in refused.err


@pytest.mark.nightly
def test_each_list_is_installed_by_the_version_of_pnpm_that_locked_it(node: Daemon, tmp_path: Path) -> None:
    locks = {"api": "lockfileVersion: '6.0'\n", "web": "lockfileVersion: '9.0'\nimporters:\n  .: {}\n"}
    keys = "name: two\nkind: worker\ninstall: api/package.json\nalso_install: [web/package.json]\ncommand: sleep 600"
    files = {"app.yaml": keys}
    for folder, lock in locks.items():
        files |= inside(folder, package() | {"pnpm-lock.yaml": lock})
    deploy(node, tmp_path / "two", files)
    assert node.run("apps", "exec", "two", "--", "pnpm", "--version").out.startswith("9.")


def test_an_app_gets_its_own_url_where_its_example_names_localhost(node: Daemon, tmp_path: Path) -> None:
    code = "require('http').createServer((_, out) => out.end(process.env.AUTH_URL)).listen(process.env.PORT)"
    files = package() | {"server.js": code, ".env.example": "AUTH_URL=http://localhost:3000/auth"}
    assert "has no value" not in deploy(node, tmp_path / "own", files)
    port = node.addresses["ingress"].rpartition(":")[2]
    assert request(node, "own", "/") == (200, f"http://own.localhost:{port}/auth")


@pytest.mark.nightly
def test_a_bun_server_with_only_a_dev_script_runs(node: Daemon, tmp_path: Path) -> None:
    files = package(scripts={"dev": "bun --watch src/index.ts"})
    deploy(node, tmp_path / "bun", files | {"src/index.ts": "Bun.serve({ fetch: () => new Response('from Bun') })"})
    assert request(node, "bun", "/") == (200, "from Bun")


@pytest.mark.nightly
def test_sibling_folders_keep_serving_after_the_node_restarts(node: Daemon, tmp_path: Path) -> None:
    files = inside("backend", package("express") | {"server.js": API.replace("process.env.PORT", "5000")})
    files |= inside("frontend", package("vite", scripts={"build": "vite build"}) | {"index.html": PAGE})
    deploy(node, tmp_path / "siblings", files)
    assert request(node, "siblings", "/api/notes", "milk") == (200, "saved milk")
    node.kill_daemon()
    assert node.up().status == 0
    wait_until("the page is served", lambda: request(node, "siblings", "/") == (200, PAGE))
    assert request(node, "siblings", "/api/notes", "eggs") == (200, "saved eggs")
    deploy(node, tmp_path / "siblings", {"frontend/index.html": f"{PAGE}second"})
    wait_until("the new page is served", lambda: request(node, "siblings", "/") == (200, f"{PAGE}second"))


@pytest.mark.nightly
def test_a_front_end_is_replaced_if_it_dies_and_ends_with_its_app(node: Daemon, tmp_path: Path) -> None:
    def file_servers() -> list[int]:
        records = map(read_record, node.home.glob("apps/kept-*/front"))
        return [one.shim_pid for one in records if one and is_running(one.shim_pid, one.shim_start)]

    keys = "name: kept\ncommand: python -m http.server $PORT\nvolumes: {data: {path: data}}\n"
    write(tmp_path, {"app.yaml": f"{keys}root: missing\n", "site/index.html": PAGE, "own.txt": "from the server"})
    assert "root directory 'missing' does not exist" in node.run("deploy", str(tmp_path)).err
    deploy(node, tmp_path, {"app.yaml": f"{keys}root: site\n"})
    assert (request(node, "kept", "/"), request(node, "kept", "/own.txt")) == ((200, PAGE), (200, "from the server"))
    [first] = file_servers()
    os.kill(first, signal.SIGTERM)
    wait_until("another one runs", lambda: file_servers() not in ([], [first]))
    wait_until("the page is served", lambda: request(node, "kept", "/") == (200, PAGE))
    [second] = file_servers()
    node.client.delete("/v1/apps/kept")
    wait_until("it has ended", lambda: not Path(f"/proc/{second}/exe").exists())


@pytest.mark.nightly
@pytest.mark.parametrize("manager", ["npm", "pnpm", "bun"])
def test_a_workspace_is_built_with_its_libraries(node: Daemon, tmp_path: Path, manager: str) -> None:
    link = {"shared": "*" if manager == "npm" else "workspace:*", "express": "*"}
    files = package(name="top", workspaces=["apps/*"])
    files |= {"pnpm": {"pnpm-workspace.yaml": "packages: [apps/*]"}, "bun": {"bun.lock": ""}}.get(manager, {})
    files |= inside("apps/shared", package(name="shared", version="1.0.0", scripts={"build": "echo '' > index.js"}))
    files |= inside("apps/api", package(name="api", dependencies=link) | {"index.js": f"require('shared');{API}"})
    files |= inside("apps/web", package("vite", name="web", scripts={"build": "vite build"}) | {"index.html": PAGE})
    deploy(node, tmp_path / f"with-{manager}", files)
    assert request(node, f"with-{manager}", "/api/notes", "milk") == (200, "saved milk")
    assert request(node, f"with-{manager}", "/") == (200, PAGE)


@pytest.mark.nightly
def test_a_dependency_gets_the_nodejs_that_it_needs(node: Daemon, tmp_path: Path) -> None:
    files = package(dependencies={"express": "*", "picky": "file:picky"}, scripts={"start": "node server.js"})
    files |= {"server.js": API, "picky/package.json": json.dumps({"name": "picky", "engines": {"node": ">=24"}})}
    deploy(node, tmp_path / "picky", files)
    assert int(request(node, "picky", "/api/version")[1][1:3]) >= 24
    assert "Building again" not in deploy(node, tmp_path / "picky", {"README.md": "changed"})


@pytest.mark.nightly
def test_a_dependency_gets_the_python_that_it_needs(node: Daemon, tmp_path: Path) -> None:
    code = f"{FLASK}import sys\napp.get('/')(lambda: str(sys.version_info.minor))\n"
    deploy(node, tmp_path / "recent", {"requirements.txt": "flask\ngunicorn\nsphinx==9.1.0", "app.py": code})
    assert int(request(node, "recent", "/")[1]) >= 12


@pytest.mark.nightly
def test_a_chosen_entry_point_is_kept_by_later_deploys(node: Daemon, tmp_path: Path) -> None:
    folder, loop = tmp_path / "jobs", "import time\ntime.sleep(3600)\n"
    write(folder, {"bot.py": loop, "worker.py": loop})
    refused = node.run("deploy", str(folder))
    assert (refused.status, "--entry bot.py" in refused.err) == (2, True)
    deploy(node, folder, {}, "--entry", "worker.py")
    assert "command: python worker.py" in deploy(node, folder, {})
    assert node.client.get("/v1/apps/jobs")["kind"] == "worker"


NOTES_API = """
const app = require("express")(), pool = new (require("pg").Pool)({connectionString: process.env.DATABASE_URL});
app.get("/notes", async (_, out) => out.send((await pool.query("select * from notes")).rows.map(r => r.body).join()));
app.post("/notes", require("express").text(), async (request, out) => {
  await pool.query("insert into notes values ($1)", [request.body]);
  out.send("saved");
});
app.get("/api/pid", (_, out) => out.send(process.env.FREECLOUD_REPLICA + performance.timeOrigin));
app.post("/exit", (_, out) => out.end("bye", () => process.exit(3)));
process.on("SIGTERM", () => { console.log("the API got SIGTERM"); process.exit(); });
app.listen(process.env.PORT || 4000);
"""
NOTES_PAGE = """
export const dynamic = "force-dynamic";
import Add from "./add";
export default async function Page() {
  return <main><p>{await (await fetch(`${process.env.NEXT_PUBLIC_API_URL}/notes`)).text()}</p><Add /></main>;
}
"""
NOTES_BUTTON = """"use client";
export default () => <button onClick={() => fetch(`${process.env.NEXT_PUBLIC_API_URL}/notes`)}>Load</button>;
"""


@pytest.mark.nightly
def test_a_nextjs_server_and_its_api_are_one_app(node: Daemon, tmp_path: Path) -> None:
    scripts = {"start": "node index.js", "migrate": "node migrate.js"}
    api = package("express", "pg", scripts=scripts) | {"index.js": NOTES_API}
    api["migrate.js"] = (
        "console.log('using', process.env.DATABASE_URL);"
        "new (require('pg').Pool)({connectionString: process.env.DATABASE_URL, allowExitOnIdle: true})"
        ".query('create table if not exists notes (body text primary key)')"
    )
    scripts = {"build": "NEXT_TELEMETRY_DISABLED=1 next build", "start": "NEXT_TELEMETRY_DISABLED=1 next start"}
    web = package(dependencies={"next": "^15", "react": "^19", "react-dom": "^19"}, scripts=scripts)
    web |= {"app/page.js": NOTES_PAGE, "app/add.js": NOTES_BUTTON}
    web["app/layout.js"] = "export default ({children}) => <html><body>{children}</body></html>"
    web[".env.example"] = "NEXT_PUBLIC_API_URL=http://localhost:4000"
    output = deploy(node, tmp_path / "pair", inside("backend", api) | inside("frontend", web))
    assert re.search(r"using postgres\w*://\*\*\*\*@", output)
    assert request(node, "pair", "/_api/notes", "milk") == (200, "saved")
    status, page = request(node, "pair", "/")
    assert (status, "<p>milk</p>" in page) == (200, True)
    script = request(node, "pair", re.findall(r'src="([^"]*/app/page-[^"]*)"', page)[0])[1]
    assert '"http://pair.localhost/_api' in script

    first = request(node, "pair", "/api/pid")
    assert first[0] == request(node, "pair", "/_api/exit", "now")[0] == 200
    wait_until("both run again", lambda: (now := request(node, "pair", "/api/pid"))[0] == 200 and now != first)
    assert "<p>milk</p>" in request(node, "pair", "/")[1]
    assert node.run("apps", "stop", "pair").status == 0
    wait_until("the API has stopped", lambda: "the API got SIGTERM" in node.run("apps", "logs", "pair").out)


@pytest.mark.nightly
def test_a_site_in_a_yarn_workspace_reaches_its_api_as_in_development(node: Daemon, tmp_path: Path) -> None:
    code = API.replace("/api/notes", "/notes").replace("process.env.PORT", "5000")
    api = package("express", name="api", version="1.0.0", scripts={"start": "node index.js"})
    api["index.js"] = code + 'app.get("/notes", (_, response) => response.json([]));'
    web = package(name="web", version="1.0.0", devDependencies={"vite": "^5"}, scripts={"build": "vite build"})
    web |= {"index.html": f'{PAGE}<script type="module" src="/main.js"></script>'}
    web["main.js"] = 'fetch("http://localhost:5000/notes")'
    web["vite.config.mjs"] = r'export default {server: {proxy: {"/api": {rewrite: p => p.replace(/^\/api/, "")}}}}'
    top = package(private=True, workspaces=["apps/*"]) | {"yarn.lock": "# yarn lockfile v1\n"}
    assert "with yarn" in deploy(node, tmp_path / "fixed", top | inside("apps/api", api) | inside("apps/web", web))
    status, page = request(node, "fixed", "/notes", accept="text/html")
    assert (status, "<title>Notes" in page) == (200, True)
    assert '"http://fixed.localhost/notes"' in request(node, "fixed", re.findall(r'src="([^"]*)"', page)[0])[1]
    assert request(node, "fixed", "/notes") == request(node, "fixed", "/api/notes") == (200, "[]")
    assert request(node, "fixed", "/notes", "milk") == (200, "saved milk")
