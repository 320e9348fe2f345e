"""Compose projects on real daemons, with busybox containers from a registry on loopback."""

from __future__ import annotations

import io
import json
import os
import pty
import shutil
import subprocess
import tarfile
import tempfile
import textwrap
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesh.errors import FreecloudError, UsageError
from tests.e2e import images, registry
from tests.e2e.cluster import WAIT_S, Cluster, Daemon, Done, cluster, command_environment, freecloud, wait_until
from tests.e2e.removed_apps import purge_removed
from tests.tools.schema_check import misfits_printed

MISSING = images.missing() or registry.missing()
pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

SERVE = "trap 'exit 0' TERM; httpd -f -p 8000 -h /www & wait $$!"
PASSWORD = "compose-canary-51c9"

SHOP = f"""
services:
  db:
    image: box:1
    restart: always
    command: [sh, -c, "echo db is up; echo $$PASSWORD > /www/index.html; {SERVE}"]
    environment: {{PASSWORD: "${{PASSWORD}}"}}
    healthcheck: {{test: "wget -qO- http://127.0.0.1:8000/", interval: 1s}}
    volumes: [data:/data]
  migrate:
    image: box:1
    command: [sh, -c, "wget -qO /dev/null http://db:8000/ && echo migrated | tee -a /data/log"]
    volumes: [data:/data]
    depends_on: {{db: {{condition: service_healthy}}}}
  web:
    image: box:1
    command: [sh, -c, "echo web is up; wget -qO /www/db http://db:8000/ && env > /www/env || exit 1; {SERVE}"]
    environment: {{MODE: one, OLD: here}}
    volumes: [./page.html:/www/index.html:ro]
    ports: ["18080:8000"]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
volumes:
  data:
"""


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with registry.registry(folder / "registry", password=False) as server, cluster(folder) as made:
            images.make_image(folder / "box")
            server.push(folder / "box", "library/box:1")
            made.environment |= server.environment
            made.start(2)
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def node(mesh: Cluster) -> Iterator[Daemon]:
    yield mesh.nodes[0]
    for project in mesh.nodes[0].client.get("/v1/projects")["projects"]:
        assert mesh.nodes[0].run("projects", "rm", project["name"]).status == 0
    purge_removed(mesh.nodes[0])


def write(folder: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(textwrap.dedent(text))
    return folder


def deploy(node: Daemon, folder: Path, *flags: str, status: int = 0) -> dict[str, str]:
    """Deploy with --json, and return the state of each service."""
    done = node.run("deploy", str(folder), "--compose", "--json", *flags)
    assert done.status == status, done.out[-6000:] + done.err
    assert not misfits_printed("deploy --compose", done.out)
    assert PASSWORD not in done.out + done.err
    return states(json.loads(done.out.splitlines()[-1]))


def states(last: dict[str, Any]) -> dict[str, str]:
    return {each["service"]: each["state"] for each in last["services"]}


def projects(node: Daemon, verb: str, *words: str) -> Any:
    done = node.run("projects", verb, *words, "--json")
    assert done.status == 0, done.err
    assert not misfits_printed(f"projects {verb}", done.out)
    return json.loads(done.out.splitlines()[-1])


def succeeded(done: Done) -> Done:
    assert done.status == 0, done.out + done.err
    return done


def page(node: Daemon, app: str, path: str = "/") -> str:
    return wait_until(f"{app} answers", lambda: (got := node.get(app, path))[0] == 200 and got[2]).decode()


def inside(node: Daemon, app: str, *command: str) -> str:
    return succeeded(node.run("apps", "exec", app, "--", *command)).out


def replicas(node: Daemon, app: str) -> list[tuple[str, int]]:
    return [(each["id"], each["restarts"]) for each in node.client.get(f"/v1/apps/{app}")["placed"]]


def bundle_names(node: Daemon, app: str) -> list[str]:
    bundle = node.client.get(f"/v1/apps/{app}")["releases"][-1]["bundle"]
    content = b"".join(node.client.content("GET", f"/v1/backup/bundles/{bundle}"))
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        return archive.getnames()


@pytest.mark.integration
def test_a_project_is_deployed_changed_removed_and_finds_its_data_again(node: Daemon, tmp_path: Path) -> None:
    shop = write(tmp_path / "shop", {"compose.yaml": SHOP, ".env": f"PASSWORD={PASSWORD}\n", "page.html": "first"})
    plan = succeeded(node.run("deploy", str(shop), "--compose", "--plan"))
    assert ("name: shop-db" in plan.out, "18080:8000" in plan.out, "# limit: threads: " in plan.out) == (
        True,
        True,
        True,
    )
    as_json = succeeded(node.run("deploy", str(shop), "--compose", "--plan", "--json"))
    assert not misfits_printed("deploy --compose --plan", as_json.out)
    assert [(each["service"], each["after"]) for each in as_json.json["services"]] == [
        ("db", []),
        ("migrate", ["db"]),
        ("web", ["migrate"]),
    ]
    assert PASSWORD not in plan.out + plan.err + as_json.out
    assert (node.client.get("/v1/apps")["apps"], node.client.get("/v1/secrets")["app_secrets"]) == ([], [])

    first = succeeded(node.run("deploy", str(shop), "--compose"))
    print(first.err, first.out)
    assert ("migrate | migrated" in first.err, "http://shop-web." in first.out, ":18080" in first.out) == (True,) * 3
    assert (page(node, "shop-web"), page(node, "shop-web", "/db")) == ("first", f"{PASSWORD}\n")
    assert (bundle_names(node, "shop-web"), bundle_names(node, "shop-db")) == (["page.html"], [])
    assert {each["compose_project"] for each in node.client.get("/v1/apps")["apps"]} == {"shop"}
    database = replicas(node, "shop-db")
    assert set(deploy(node, shop).values()) == {"unchanged"}

    succeeded(node.run("secrets", "set", "OWN", "--app", "shop-web", stdin="mine"))
    write(shop, {"compose.yaml": SHOP.replace("MODE: one, OLD: here", "MODE: two"), "page.html": "second"})
    assert deploy(node, shop) == {"db": "unchanged", "migrate": "completed", "web": "healthy"}
    variables = page(node, "shop-web", "/env").splitlines()
    assert {"MODE=two", "OWN=mine"} <= set(variables)
    assert ("OLD=here" in variables, page(node, "shop-web"), replicas(node, "shop-db")) == (False, "second", database)

    assert [(each["name"], each["state"]) for each in projects(node, "list")["projects"]] == [("shop", "stable")]
    shown = projects(node, "show", "shop")
    assert ([each["completes"] for each in shown["services"]], len(shown["volumes"])) == ([False, True, False], 1)
    print(succeeded(node.run("projects", "show", "shop")).out)
    assert projects(node, "logs", "shop")["app"] == "shop-web"
    with node.begin("projects", "logs", "shop", "-f") as following:
        assert following.stdout is not None
        wanted = {"db is up", "migrated", "web is up"}
        while wanted:
            _, source, text = following.stdout.readline().rstrip("\n").split(" ", 2)
            assert source.startswith("shop-")
            wanted.discard(text)
        following.terminate()

    assert node.run("projects", "rm", "shop", "--confirm").status == 4
    assert not projects(node, "rm", "shop", "--dry-run")["done"]
    assert "gets back what stays" in succeeded(node.run("projects", "rm", "shop")).out
    assert (node.client.get("/v1/apps")["apps"], node.run("projects", "show", "shop").status) == ([], 3)
    assert deploy(node, shop) == {"db": "healthy", "migrate": "completed", "web": "healthy"}
    assert inside(node, "shop-db", "cat", "/data/log") == "migrated\n" * 3

    succeeded(node.run("apps", "remove", "shop-db"))
    assert deploy(node, shop) == {"db": "healthy", "migrate": "completed", "web": "unchanged"}
    assert inside(node, "shop-db", "cat", "/data/log") == "migrated\n" * 4


CHAIN = f"""
x-box: &box
  image: box:1
  command: [sh, -c, "echo $$VERSION > /www/index.html; test $$VERSION != bad || {{ echo broken; exit 1; }}; {SERVE}"]
services:
  first: {{<<: *box, environment: {{VERSION: "$FIRST"}}, ports: ["18081:8000"]}}
  middle: {{<<: *box, environment: {{VERSION: "$MIDDLE"}}, ports: ["18082:8000"], depends_on: [first]}}
  last: {{<<: *box, environment: {{VERSION: "$LAST"}}, ports: ["18083:8000"], depends_on: [middle]}}
"""


def test_a_failure_rolls_back_and_leaves_later_services_alone(node: Daemon, tmp_path: Path) -> None:
    chain = write(tmp_path / "chain", {"compose.yaml": CHAIN, ".env": "FIRST=1\nMIDDLE=1\nLAST=1\n"})
    assert set(deploy(node, chain).values()) == {"healthy"}
    values = write(tmp_path, {"next.env": "FIRST=2\nMIDDLE=bad\nLAST=2\n"}) / "next.env"
    done = node.run("deploy", str(chain), "--compose", "--env-file", str(values))
    print(done.err, done.out)
    rows = [line.split()[:3:2] for line in done.out.splitlines()[1:4]]
    assert (done.status, rows) == (1, [["first", "running"], ["middle", "rolled-back"], ["last", "skipped"]])
    assert "broken" in done.err
    succeeded(node.run("apps", "restart", "chain-middle"))  # the old release still has its old value
    assert [page(node, f"chain-{name}") for name in ("first", "middle", "last")] == ["2\n", "1\n", "1\n"]

    write(chain, {".env": "FIRST=2\nMIDDLE=1\nLAST=1\n"})
    assert set(deploy(node, chain).values()) == {"unchanged"}
    assert not any(each["pending"] for each in node.client.get("/v1/secrets")["app_secrets"])

    missing = CHAIN.replace("last: {", "last: {image: 'box:missing', ")
    write(chain, {"compose.yaml": missing, ".env": "FIRST=3\nMIDDLE=3\nLAST=3\n"})
    done = node.run("deploy", str(chain), "--compose")
    assert (done.status != 0, "service last" in done.err, page(node, "chain-first")) == (True, True, "2\n"), done.err


def test_only_prune_removes_services_and_frees_their_ports(node: Daemon, tmp_path: Path) -> None:
    text = (
        "services:\n  web: {image: 'box:1'}\n  debug: {image: 'box:1', profiles: [debug], x-freecloud: {name: tool}}\n"
    )
    old = "  old: {image: 'box:1', ports: ['18084:8000']}\n"
    site = write(tmp_path / "site", {"compose.yaml": text + old})
    assert set(deploy(node, site, "--profile", "debug")) == {"web", "debug", "old"}
    write(site, {"compose.yaml": text})
    assert "site-old; --prune removes" in succeeded(node.run("deploy", str(site), "--compose")).err
    write(site, {"compose.yaml": text + old.replace("old", "new")})
    refused = node.run("deploy", str(site), "--compose")
    assert (refused.status, "add --prune" in refused.err) == (4, True)
    other = node.run("deploy", str(site), "--compose", "--name", "other")
    assert (other.status, "compose.yaml:4" in other.err, "site-old publishes it" in other.err) == (4, True, True)
    assert deploy(node, site, "--prune") == {"web": "healthy", "new": "healthy", "old": "removed"}
    assert projects(node, "show", "site")["apps"] == ["site-new", "site-web", "tool"]


FOLDERS = """
services:
  web:
    build: .
    user: app
    volumes: [./data:/data, ./www:/www]
    ports: ["18085:8000"]
"""
FOLDER_FILES = {
    "compose.yaml": FOLDERS,
    "Dockerfile": "FROM box:1\nCOPY . /src\n",
    ".env": f"UNUSED={PASSWORD}\n",
    "data/notes": "imported\n",
    "www/index.html": "shipped",
}


def test_a_folder_is_imported_once_and_no_build_sees_data_or_secrets(node: Daemon, tmp_path: Path) -> None:
    notes = write(tmp_path / "notes", FOLDER_FILES)
    refused = node.run("deploy", str(notes), "--compose")
    assert (refused.status, "--import-folder data" in refused.err) == (2, True), refused.err
    ours, theirs = pty.openpty()
    try:
        os.write(ours, b"1\n")
        command = [*node.command, "deploy", str(notes), "--compose", "--ship-folder", "www"]
        environment = command_environment(node.home, node.environment)
        asked = subprocess.run(command, stdin=theirs, capture_output=True, text=True, env=environment, timeout=300)
    finally:
        os.close(ours)
        os.close(theirs)
    print(asked.stderr, asked.stdout)
    assert asked.returncode == 0
    assert inside(node, "notes-web", "sh", "-c", "echo written >> /data/notes; ls -A /src").split() == [
        "Dockerfile",
        "www",
    ]
    assert "compose.yaml is left out" not in asked.stderr
    moved = shutil.copytree(notes, tmp_path / "elsewhere/notes")
    refused = node.run("deploy", str(moved), "--compose")
    assert (refused.status, "a project named notes already exists" in refused.err) == (1, True), refused.err
    assert deploy(node, moved, "--name", "notes") == {"web": "unchanged"}
    write(notes, {"data/notes": "changed here\n"})
    assert deploy(node, notes) == {"web": "unchanged"}
    write(notes, {"www/index.html": "shipped again"})
    assert deploy(node, notes) == {"web": "healthy"}
    assert (page(node, "notes-web"), inside(node, "notes-web", "cat", "/data/notes")) == (
        "shipped again",
        "imported\nwritten\n",
    )


@pytest.mark.skipif(os.geteuid() != 0, reason="changing a file's owner needs root")
def test_imported_folders_keep_their_owners_and_are_open_to_other_users(node: Daemon, tmp_path: Path) -> None:
    text = "services:\n  web: {image: 'box:1', volumes: ['./data:/state', './html:/html']}\n"
    site = write(tmp_path / "owned", {"compose.yaml": text, "data/a": "a", "data/b": "b", "html/index.html": "page"})
    for name, owner, mode in (("data", 1000, 0o750), ("data/a", 1000, 0o600), ("data/b", 472, 0o640)):
        os.chown(site / name, owner, owner)
        (site / name).chmod(mode)
    (site / "html").chmod(0o700)

    def described() -> list[str]:
        return inside(node, "owned-web", "stat", "-c", "%u:%g:%a", "/state", "/state/a", "/state/b", "/html").split()

    assert deploy(node, site, "--import-folder", "data", "--import-folder", "html") == {"web": "healthy"}
    assert described() == ["1000:1000:750", "1000:1000:600", "472:472:640", "0:0:755"]
    os.chown(site / "data/b", 33, 34)
    (name,) = [each["name"] for each in node.client.get("/v1/volumes")["volumes"] if each["path"] == "/state"]
    succeeded(node.run("volumes", "import", f"owned-web/{name}", str(site / "data"), "--yes"))
    assert described() == ["1000:1000:750", "1000:1000:600", "33:34:640", "0:0:755"]


def test_the_api_deploys_a_whole_folder_from_one_archive(node: Daemon) -> None:
    with tempfile.TemporaryFile() as file:
        with zipfile.ZipFile(file, "w") as archive:
            for name, text in FOLDER_FILES.items():
                archive.writestr(name, text)
        file.seek(0)
        request = {"bundle": node.client.send_file("POST", "/v1/bundles", file)["bundle"], "folder": "Zipped"}
    plan = node.client.post("/v1/projects/plan", request)
    assert [(each["path"], each["choice"]) for each in plan["folders"]] == [("data", None), ("www", None)]
    request["folders"] = {"data": "import", "www": "ship"}
    *_, last = node.client.lines("POST", "/v1/projects", body=request)
    assert states(last) == {"web": "healthy"}, last
    assert inside(node, "zipped-web", "sh", "-c", "cat /data/notes; ls -A /src").split() == [
        "imported",
        "Dockerfile",
        "www",
    ]
    assert inside(node, "zipped-web", "stat", "-c", "%U:%a", "/data", "/data/notes").split() == ["app:755", "app:644"]
    assert bundle_names(node, "zipped-web") == ["www/index.html"]


PEERS = f"""
services:
  slow:
    image: box:1
    command: [sh, -c, "sleep 15; {SERVE}"]
    healthcheck: {{test: "wget -qO- http://127.0.0.1:8000/", interval: 1s, start_period: 60s}}
  eager:
    image: box:1
    command: [sh, -c, "wget -qO /www/index.html http://slow:8000/ || exit 1; {SERVE}"]
    ports: ["18086:8000"]
  left:
    image: box:1
    command: [sh, -c, "httpd -p 8001 -h /www; until wget -qO- http://right:8001/; do sleep 1; done; {SERVE}"]
    ports: ["18087:8000"]
  right:
    image: box:1
    command: [sh, -c, "httpd -p 8001 -h /www; until wget -qO- http://left:8001/; do sleep 1; done; {SERVE}"]
    ports: ["18088:8000"]
"""


def test_services_that_call_each_other_come_up_without_depends_on(node: Daemon, tmp_path: Path) -> None:
    peers = write(tmp_path / "peers", {"compose.yaml": PEERS})
    assert set(deploy(node, peers).values()) == {"healthy"}
    assert page(node, "peers-eager") == images.PAGE


def test_simultaneous_deploys_through_two_nodes_take_turns(mesh: Cluster, node: Daemon, tmp_path: Path) -> None:
    running = []
    for version, through in zip("ab", mesh.nodes, strict=True):
        values = "".join(f"{name}={version}\n" for name in ("FIRST", "MIDDLE", "LAST"))
        folder = write(tmp_path / version / "twice", {"compose.yaml": CHAIN, ".env": values})
        running.append(through.begin("deploy", str(folder), "--compose", "--name", "twice"))
    errors = [each.communicate(timeout=5 * WAIT_S)[1] for each in running]
    [second] = [at for at, text in enumerate(errors) if "waiting for another deploy" in text]
    is_replaced = "replaced this one" in errors[second]  # it was accepted first, but lost the race for the lock
    assert (running[1 - second].returncode, running[second].returncode) == (0, int(is_replaced)), errors
    last = "ab"[1 - second if is_replaced else second]
    assert {page(node, f"twice-{name}") for name in ("first", "middle", "last")} == {f"{last}\n"}


def test_mistakes_are_reported_with_their_lines_and_change_nothing(node: Daemon, tmp_path: Path) -> None:
    text = "services:\n  web:\n    image: box:1\n    privileged: true\n    prots: ['80']\n"
    done = node.run("deploy", str(write(tmp_path / "bad", {"compose.yaml": text})), "--compose")
    assert (done.status, [line.split(": ")[0] for line in done.err.splitlines()[1:-1]]) == (
        2,
        ["  compose.yaml:4", "  compose.yaml:5"],
    )
    assert done.err.endswith("`--without web.privileged`\n")
    taken = write(tmp_path / "taken", {"compose.yaml": "services: {web: {image: 'box:1'}}", "index.html": "here"})
    write(taken, {"app.yaml": "name: taken-web\nruntime: static\n"})
    succeeded(node.run("deploy", str(taken)))
    done = node.run("deploy", str(taken), "--compose")
    assert (done.status, "taken-web" in done.err, page(node, "taken-web")) == (2, True, "here"), done.err
    succeeded(node.run("apps", "remove", "taken-web"))


def test_a_failed_import_leaves_no_volume_that_would_count_as_imported(node: Daemon) -> None:
    text = "services: {web: {image: 'box:1', volumes: [./data:/data]}}"
    request = {"name": "torn", "texts": {"compose.yaml": text}, "paths": {"data": "folder"}}
    with pytest.raises(UsageError, match="holds data or code"):
        list(node.client.lines("POST", "/v1/projects", body=request))
    upload = node.client.send_file("POST", "/v1/projects/uploads", io.BytesIO(b"not a tar archive" * 100))["upload"]
    with pytest.raises(FreecloudError, match="import of torn-web failed"):
        body = request | {"folders": {"data": "import"}, "uploads": {"data": upload}}
        list(node.client.lines("POST", "/v1/projects", body=body))
    assert [each["choice"] for each in node.client.post("/v1/projects/plan", request)["folders"]] == [None]
    assert node.client.get("/v1/projects")["projects"] == []


def test_a_restored_project_has_its_data_and_needs_no_new_release(mesh: Cluster, node: Daemon, tmp_path: Path) -> None:
    files = {"compose.yaml": SHOP, ".env": f"PASSWORD={PASSWORD}\n", "page.html": "first", "key": "a long passphrase"}
    saved = write(tmp_path / "saved", files)
    deploy(node, saved)
    key, archive = ("--passphrase-file", str(saved / "key")), str(tmp_path / "mesh.backup")
    succeeded(node.run("backup", "create", archive, *key))
    (folder := mesh.folder / "restored").mkdir(mode=0o711)
    with cluster(folder) as other:
        other.environment |= mesh.environment
        [restored] = other.start(1)
        succeeded(restored.run("backup", "restore", archive, *key))
        assert projects(restored, "show", "saved")["apps"] == ["saved-db", "saved-migrate", "saved-web"]
        assert page(restored, "saved-web", "/db") == f"{PASSWORD}\n"
        assert inside(restored, "saved-db", "cat", "/data/log") == "migrated\n"
        assert set(deploy(restored, saved).values()) == {"unchanged"}


def test_a_service_that_may_exit_runs_once_also_across_a_restart_of_its_node(
    mesh: Cluster, node: Daemon, tmp_path: Path
) -> None:
    text = f"""
    services:
      web: {{image: "box:1", restart: on-failure, command: [sh, -c, "{SERVE}"], volumes: ["data:/data"]}}
      seed: {{image: "box:1", restart: "no", command: [sh, -c, "echo row >> /data/rows"], volumes: ["data:/data"]}}
    volumes: {{data: {{}}}}
    """
    folder = write(tmp_path / "seeded", {"compose.yaml": text})
    assert deploy(node, folder) == {"seed": "completed", "web": "healthy"}
    shown = {each["name"]: each for each in projects(node, "show", "seeded")["services"]}
    assert (shown["seeded-seed"]["completes"], shown["seeded-web"]["completes"]) == (True, False)
    assert [text for each in shown.values() for text in each["warnings"] if "it uses" in text] == []
    for each in mesh.nodes:
        each.kill_daemon()
        succeeded(each.up())
    mesh.settle()
    wait_until("both are healthy", lambda: projects(node, "show", "seeded")["healthy"] == 2)
    succeeded(node.run("apps", "restart", "seeded-web"))  # it exits with 0, but at the node's signal
    assert inside(node, "seeded-web", "cat", "/data/rows") == "row\n"
    assert deploy(node, folder) == {"seed": "unchanged", "web": "unchanged"}


def test_a_plan_places_each_service_after_the_earlier_ones(node: Daemon, tmp_path: Path) -> None:
    most = max(each["memory_bytes"] for each in node.client.get("/v1/nodes")["nodes"]) * 2 // 3 >> 20
    large = {"image": "box:1", "x-freecloud": {"resources": {"memory": f"{most}Mi"}}}
    services = {"a": large | {"volumes": ["/data"]}, "b": large, "c": large}
    folder = write(tmp_path / "large", {"compose.yaml": json.dumps({"services": services})})
    plan = json.loads(succeeded(node.run("deploy", str(folder), "--compose", "--plan", "--json")).out)
    assert [(len(each["nodes"]), "memory" in each["obstacle"]) for each in plan["services"]] == [
        (1, False),
        (1, False),
        (0, True),
    ]
    assert "c cannot be placed now" in node.run("deploy", str(folder), "--compose", "--plan").err


def test_a_deploy_names_the_reachable_apps_once(mesh: Cluster, tmp_path: Path) -> None:
    service = f'{{image: "box:1", command: [sh, -c, "{SERVE}"], ports: ["%d:8000"]}}'
    pair = write(tmp_path / "pair", {"compose.yaml": f"services:\n  a: {service % 18091}\n  b: {service % 18092}\n"})
    with cluster(mesh.folder / "open") as own:
        own.environment = mesh.environment
        (node,) = own.start(1, "--ingress", "0.0.0.0:0")
        said = succeeded(node.run("deploy", str(pair), "--compose")).err
        assert ("anyone" in said, said.count("only inside visitors")) == (False, 2), said


def test_the_processes_of_a_container_run_its_image_and_share_its_secrets(node: Daemon, tmp_path: Path) -> None:
    serve, work = SERVE.replace("$$", "$"), "echo key is $KEY; exec sleep 600"
    keys = {"name": "pair", "image": "box:1", "port": 8000, "command": ["sh", "-c", serve]}
    (tmp_path / "app.yaml").write_text(json.dumps(keys | {"processes": {"worker": ["sh", "-c", work]}}))
    for value in ("one", "two"):
        (tmp_path / "env").write_text(f"KEY={value}")
        done = node.run("deploy", str(tmp_path), "--env-file", str(tmp_path / "env"))
        assert done.status == 0, done.err
        assert f"key is {value}" in node.run("apps", "logs", "pair-worker").out
    main, worker = (node.client.get(f"/v1/apps/{app}") for app in ("pair", "pair-worker"))
    assert (worker["container"]["images"], worker["warnings"]) == (main["container"]["images"], [])
    assert node.run("apps", "remove", "pair").status == 0


def test_a_deploy_token_reaches_only_the_data_of_the_project_that_it_deploys(node: Daemon, tmp_path: Path) -> None:
    token = node.run("auth", "tokens", "create", "ci", "--scope", "deploy").out.strip()
    remote = {"FREECLOUD_TOKEN": token, "FREECLOUD_NODE": f"http://{node.addresses['http']}"}
    text = f"""
    services:
      db:
        image: box:1
        command: [sh, -c, "{SERVE}"]
        volumes: [./data:/data]
        networks: [default, inner]
    networks: {{inner: {{name: inner}}}}
    """
    own = write(tmp_path / "own", {"compose.yaml": text, "data/rows": "kept"})
    words = ("deploy", str(own), "--compose", "--import-folder", "data")
    for _ in range(2):
        succeeded(freecloud(*words, extra=remote))
    copy = freecloud(*words, "--name", "copy", extra=remote)
    assert "a place on the network inner requires the scope 'data'" in copy.err
    thief = write(tmp_path / "thief", {"app.yaml": "name: thief\nimage: box:1\nproject: own\n"})
    assert "a place in the project own requires" in freecloud("deploy", str(thief), extra=remote).err
    succeeded(node.run("projects", "rm", "own"))
    assert "giving own-db the volume own-db/" in freecloud(*words, extra=remote).err
