"""An app and its processes share a build, secrets and a database, and are released and rolled back as one."""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
from contextlib import suppress

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from daemon.apps.source.identity import with_project
from daemon.apps.source.uploads import upload_source
from mesh.errors import MissingError
from tests.e2e.cluster import cluster, command_environment, freecloud, wait_until
from tests.e2e.removed_apps import purge_removed
from tests.tools.package_cache import package_cache
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

PROGRAM = """\
import http.server, json, os, pathlib, sys, time

role, version = sys.argv[1], pathlib.Path("version").read_text()
if version == f"breaks {role}" or os.environ.get("BREAKS") == role:
    sys.exit(f"{role} cannot start")
built = pathlib.Path("built").read_text() if os.path.exists("built") else ""
state = {name: os.environ.get(name) for name in ("KEY", "MODE", "DATABASE_URL", "REDIS_URL")}
print("STATE", json.dumps({"version": version, "built": built, **state}), flush=True)
if role == "web":
    http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), http.server.SimpleHTTPRequestHandler).serve_forever()
time.sleep(3600)
"""
WEB, WORKER = "python3 run.py web", "python3 run.py worker"
PROCFILE = f"web: {WEB}\nworker: {WORKER}\nclock: python3 run.py clock\n"
GENERATED = '{"env": {"KEY": {"generator": "secret"}}}'


@pytest.fixture(scope="module")
def mesh():
    with scratch() as folder, cluster(folder) as made:
        made.start(1)
        yield made


@pytest.fixture
def node(mesh):
    yield (node := mesh.nodes[0])
    for app in reversed(names(node)):
        with suppress(MissingError):
            node.client.delete(f"/v1/apps/{app}")
    purge_removed(node)


@pytest.fixture
def shop(tmp_path):
    return write(tmp_path / "shop", {"run.py": PROGRAM, "version": "one"})


def write(folder, files):
    folder.mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)
    return folder


def with_manifest(folder, more="", processes=f"{{worker: {WORKER}}}"):
    text = f"name: shop\ncommand: {WEB}\ngenerated_secrets: [KEY]\nprocesses: {processes}\n{more}"
    return write(folder, {"app.yaml": text})


def run(node, *words, status=0):
    done = node.run(*map(str, words))
    assert done.status == status, done.out + done.err
    return done.out + done.err


def names(node):
    return [app["name"] for app in node.client.get("/v1/apps")["apps"]]


def shown(node, app):
    return node.client.get(f"/v1/apps/{app}")


def state_of(node, app):
    """Return what the only replica of a settled app printed at its start."""

    def printed():
        found = shown(node, app)
        if found["state"] != "stable" or [each["release"] for each in found["placed"]] != [found["release"]]:
            return None
        lines = node.client.lines("GET", f"/v1/apps/{app}/logs", query={"replica": found["placed"][0]["id"]})
        since = found["releases"][0]["created_at"][:19]  # a removed app has left logs with the same replica ids
        states = [line["text"][6:] for line in lines if line["text"].startswith("STATE ") and line["at"][:19] >= since]
        return json.loads(states[-1]) if states else None

    return wait_until(f"{app} has started", printed)


def both_run(node, version):
    """Wait until both apps run this version, and return the state that they share."""
    wait_until(f"the worker runs {version}", lambda: state_of(node, "shop-worker")["version"] == version)
    state = state_of(node, "shop")
    assert state == state_of(node, "shop-worker")
    return state


def test_a_procfiles_worker_joins_on_request_and_then_follows_each_release(node, shop):
    write(shop, {"Procfile": PROCFILE, "app.json": GENERATED})
    assert "leaves out worker, clock of Procfile" in run(node, "deploy", shop)
    assert names(node) == ["shop"]
    key = state_of(node, "shop")["KEY"]

    out = node.run("deploy", str(shop), "--process", "worker", "--json").out
    last = json.loads(out.splitlines()[-1])
    assert not misfits_printed("deploy", out)
    assert (last["app"], last["outcome"], both_run(node, "one")["KEY"]) == ("shop-worker", "healthy", key)

    write(shop, {"version": "two"})
    assert "shop-worker: release 2 is running" in run(node, "deploy", shop)
    assert names(node) == ["shop", "shop-worker"]
    both_run(node, "two")

    run(node, "apps", "rollback", "shop")
    both_run(node, "one")
    assert "removed process app shop-worker" in run(node, "apps", "remove", "shop")
    assert names(node) == []


@pytest.mark.nightly
def test_processes_share_one_build_the_database_and_later_changes(node, shop):
    build = "build: python3 -c 'import uuid; print(uuid.uuid4())' > built\ndatabase: true\n"
    with_manifest(shop, build, f"\n  worker:\n    command: {WORKER}\n    resources: {{memory: 200Mi}}")
    assert f"then start the process shop-worker: {WORKER}" in run(node, "deploy", shop, "--plan")
    run(node, "deploy", shop)
    first = both_run(node, "one")
    assert first["built"] and "app_shop:" in first["DATABASE_URL"]
    assert node.client.get("/v1/projects/shop")["apps"] == ["shop", "shop-worker"]

    run(node, "apps", "set", "shop", "sticky=true")
    assert shown(node, "shop-worker")["release"] == 1
    run(node, "apps", "set", "shop-worker", "stop.grace=4s")
    run(node, "apps", "set", "shop", "env.MODE=fast")
    assert both_run(node, "one")["MODE"] == "fast"
    settings = {each["key"]: each["value"] for each in shown(node, "shop-worker")["settings"]}
    assert (settings["stop.grace"], settings["resources.memory"]) == ("4s", "200Mi")

    run(node, "secrets", "set", "--app", "shop", "KEY=rotated")
    assert "shop-worker: restarted 1 replica" in run(node, "apps", "restart", "shop")
    assert [state_of(node, app)["KEY"] for app in names(node)] == ["rotated"] * 2

    write(shop, {"worker.yaml": f"name: shop-worker\nkind: worker\ncommand: {WORKER}\n"})
    assert "it is a process of shop" in run(node, "deploy", "--manifest", shop / "worker.yaml", status=1)
    run(node, "projects", "rm", "shop")
    assert names(node) == []


@pytest.mark.nightly
def test_a_failing_process_returns_all_to_their_code_and_secrets(node, shop, tmp_path):
    with_manifest(shop, processes=f"{{worker: {WORKER}, clock: python3 run.py clock}}")
    write(tmp_path, {"good.env": "MODE=good", "bad.env": "MODE=bad\nBREAKS=clock"})
    run(node, "deploy", shop, "--env-file", tmp_path / "good.env")

    write(shop, {"version": "breaks web"})
    run(node, "deploy", shop, status=1)
    assert len(shown(node, "shop-worker")["releases"]) == 1

    write(shop, {"version": "two"})
    said = run(node, "deploy", shop, "--env-file", tmp_path / "bad.env", status=1)
    for text in ("the process shop-clock failed", "clock cannot start", "BREAKS, MODE stay pending", "to release 1"):
        assert text in said
    assert [shown(node, app)["release"] for app in ("shop", "shop-worker")] == [1, 1]
    clock = state_of(node, "shop-clock")  # it was stopped for its successor, and runs again with the earlier secrets
    run(node, "apps", "restart", "shop")
    assert both_run(node, "one") == clock
    assert clock["MODE"] == "good"

    run(node, "secrets", "discard", "--app", "shop")
    run(node, "deploy", shop)
    assert both_run(node, "two")["MODE"] == "good"
    run(node, "projects", "rollback", "shop", "--yes")
    both_run(node, "one")


@pytest.mark.nightly
def test_a_process_that_leaves_the_file_stops_and_a_rollback_starts_it(node, shop):
    run(node, "deploy", with_manifest(shop))
    write(shop, {"version": "two"})
    run(node, "deploy", shop)
    assert "shop is rolling back to release 1" in run(node, "apps", "rollback", "shop-worker")
    both_run(node, "one")

    said = run(node, "deploy", with_manifest(shop, processes="{}"))
    assert "shop-worker is stopped, because shop no longer has that process" in said
    assert shown(node, "shop-worker")["stopped"]
    run(node, "apps", "rollback", "shop")
    both_run(node, "one")

    run(node, "apps", "remove", "shop-worker")
    assert "shop-worker was removed" in run(node, "apps", "set", "shop", "env.MODE=fast")
    assert names(node) == ["shop"]
    run(node, "deploy", with_manifest(shop))
    both_run(node, "two")


@pytest.mark.nightly
def test_a_new_process_that_fails_does_not_hold_up_later_deploys(node, shop):
    write(shop, {"Procfile": PROCFILE})
    run(node, "deploy", shop)
    write(shop, {"version": "breaks worker"})
    assert "rolled back to release 1" in run(node, "deploy", shop, "--process", "worker", status=1)
    assert (state_of(node, "shop")["version"], shown(node, "shop-worker")["stopped"]) == ("one", True)
    run(node, "deploy", shop)
    write(shop, {"version": "two"})
    run(node, "deploy", shop, "--process", "worker")
    both_run(node, "two")


@pytest.mark.nightly
def test_a_process_that_the_node_has_detected_joins_with_the_clients_edits(node, shop):
    """The dashboard and the SDKs detect only the process, and know nothing of its main app."""
    run(node, "deploy", write(shop, {"Procfile": PROCFILE, "app.json": GENERATED}))
    write(shop, {"version": "two"})
    texts = {path.name: path.read_text() for path in shop.iterdir()}
    found = node.client.post(
        "/v1/apps/detect", {"folder": "shop", "files": [*texts], "texts": texts, "process": "worker"}
    )
    text = with_project(found["manifest"], shop)
    bundle = upload_source(node.client, shop, shop, (), None, pytest.fail).bundle
    request = {"manifest": text + "stop: {grace: 4s}\n", "unedited_manifest": text, "bundle": bundle}
    *_, last = node.client.lines("POST", "/v1/apps", body=request)
    assert (found["joins"], last["app"], last["outcome"]) == (True, "shop-worker", "healthy")
    assert both_run(node, "two")["KEY"]
    run(node, "deploy", shop)
    stored = [
        (each["key"], each["value"]) for each in shown(node, "shop-worker")["settings"] if each["origin"] == "stored"
    ]
    assert stored == [("stop.grace", "4s")]


@pytest.mark.nightly
def test_separate_apps_of_an_earlier_version_keep_their_secrets(node, shop):
    write(shop, {"Procfile": PROCFILE, "app.json": GENERATED})
    for name, more in (("shop", f"command: {WEB}"), ("shop-worker", f"kind: worker\ncommand: {WORKER}")):
        text = with_project(f"# detection rules 5\nname: {name}\n{more}\ngenerated_secrets: [KEY]\n", shop)
        run(node, "deploy", "--manifest", write(shop, {"old.yaml": text}) / "old.yaml")
    keys = [state_of(node, app)["KEY"] for app in names(node)]
    assert "shop-worker is a separate app" in run(node, "deploy", shop)
    for _ in range(2):
        run(node, "deploy", shop, "--process", "worker")
        assert "main_app" not in shown(node, "shop-worker")

    run(node, "init", shop)
    write(shop, {"version": "two"})
    assert "shop-worker has its own values for KEY" in run(node, "deploy", shop)
    assert [(state_of(node, app)["KEY"], state_of(node, app)["version"]) for app in names(node)] == [
        (key, "two") for key in keys
    ]
    run(node, "apps", "rollback", "shop")
    wait_until("the worker is separate again", lambda: "main_app" not in shown(node, "shop-worker"))
    assert state_of(node, "shop-worker")["version"] == "one"


@pytest.mark.nightly
def test_a_worker_with_a_database_of_its_own_does_not_become_a_process(node, shop):
    write(shop, {"worker.yaml": f"name: shop-worker\nkind: worker\ncommand: {WORKER}\ndatabase: true\n"})
    run(node, "deploy", "--manifest", shop / "worker.yaml")
    assert "it has another database than shop" in run(node, "deploy", with_manifest(shop, "database: true"), status=1)
    assert names(node) == ["shop-worker"]


@pytest.mark.nightly
def test_a_worker_becomes_a_process_only_with_its_volume(node, shop):
    write(shop, {"worker.yaml": f"name: shop-worker\nkind: worker\ncommand: {WORKER}\nvolumes: {{q: {{path: q}}}}\n"})
    run(node, "deploy", "--manifest", shop / "worker.yaml")
    run(node, "apps", "exec", "shop-worker", "--", "touch", "q/job")
    assert "it would lose `volumes`" in run(node, "deploy", with_manifest(shop), status=1)
    run(node, "apps", "set", "shop-worker", "volumes={q: {path: q}}")
    run(node, "deploy", shop)
    assert "job" in run(node, "apps", "exec", "shop-worker", "--", "ls", "q")
    run(node, "apps", "remove", "shop")
    run(node, "volumes", "rm", "shop-worker/q", "--yes")


@pytest.mark.nightly
def test_a_changed_procfile_stops_a_process(node, shop):
    older = with_project(f"# detection rules 5\nname: shop\ncommand: {WEB}\n", shop)
    write(shop, {"Procfile": PROCFILE, "old.yaml": older})
    run(node, "deploy", "--manifest", shop / "old.yaml")
    run(node, "deploy", shop, "--process", "worker")
    assert "shop-worker is stopped" in run(node, "deploy", write(shop, {"Procfile": f"web: {WEB}\n"}))


@pytest.mark.nightly
def test_a_token_covers_the_processes_and_no_other_app(node, shop, tmp_path):
    other = write(tmp_path / "other", {"app.yaml": "name: shop-mail\nkind: worker\ncommand: sleep 600\n"})
    run(node, "deploy", other)
    run(node, "deploy", write(shop, {"Procfile": PROCFILE}))
    run(node, "deploy", shop, "--process", "worker")
    tokens = {app: node.run("auth", "tokens", "create", "--app", app).out.strip() for app in ("shop", "shop-worker")}

    def as_token(*words, app="shop"):
        extra = {"FREECLOUD_TOKEN": tokens[app], "FREECLOUD_NODE": f"http://{node.addresses['http']}"}
        return freecloud(*map(str, words), extra=extra)

    write(shop, {"version": "two"})
    assert (done := as_token("deploy", shop)).status == 0, done.err
    both_run(node, "two")
    assert [app["name"] for app in as_token("apps", "list", "--json").json["apps"]] == ["shop", "shop-worker"]
    assert "STATE" in as_token("apps", "logs", "shop-worker").out
    for words in (("apps", "logs", "shop-mail"), ("apps", "set", "shop-worker", "database=true")):
        assert "permission denied" in as_token(*words).err
    assert "permission denied" in as_token("deploy", shop, "--process", "clock").err
    for words in (("deploy", shop), ("apps", "rollback", "shop-worker")):
        assert "it is for the app shop-worker, not shop" in as_token(*words, app="shop-worker").err

    with_manifest(shop, processes=f"{{worker: {WORKER}, mail: sleep 601}}")
    assert "would give shop the process mail" in as_token("deploy", shop).err
    assert "does not belong to shop" in run(node, "deploy", shop, status=1)
    assert (shown(node, "shop")["release"], shown(node, "shop-mail")["release"]) == (3, 1)


@pytest.mark.nightly
@pytest.mark.parametrize("how", ["cancelled", "killed"])
def test_the_processes_follow_a_deploy_that_was_interrupted(node, shop, how):
    run(node, "deploy", with_manifest(shop))
    write(with_manifest(shop, f"release_command: echo to be {how}; sleep 3\n"), {"version": "two"})
    with node.begin("deploy", str(shop)) as deploy:
        # A kill just before the command starts would fail the release, because it must not run twice.
        wait_until("the release command runs", lambda: f"to be {how}" in run(node, "apps", "logs", "shop"))
        deploy.send_signal(signal.SIGINT) if how == "cancelled" else node.kill_daemon()
        deploy.communicate()
    assert deploy.returncode != 0
    if how == "killed":
        assert node.up().status == 0
    wait_until("the worker has a new release", lambda: shown(node, "shop-worker")["release"] == 2, limit_s=180)
    both_run(node, "two")


@pytest.mark.nightly
def test_a_restored_app_still_has_its_processes(node, shop, tmp_path):
    run(node, "deploy", with_manifest(shop))
    key, archive, secret = both_run(node, "one")["KEY"], tmp_path / "mesh.fcbackup", {VARIABLE: "correct horse battery"}
    assert (done := freecloud("backup", "create", str(archive), home=node.home, extra=secret)).status == 0, done.err
    with scratch() as folder, cluster(folder) as second:
        (new,) = second.start(1)
        assert (done := freecloud("backup", "restore", str(archive), home=new.home, extra=secret)).status == 0, done.err
        assert both_run(new, "one")["KEY"] == key
        run(new, "deploy", write(shop, {"version": "two"}))
        assert both_run(new, "two")["KEY"] == key


@pytest.mark.nightly
def test_a_project_that_needs_redis_gets_a_valkey_on_request(shop):
    require_restic()
    ping = "import os, redis; print('PONG', redis.from_url(os.environ['REDIS_URL']).ping())"
    ping += "; get = os.getenv; redis.Redis(get('REDIS_HOST'), get('REDIS_PORT'), 0, get('REDIS_PASSWORD')).ping()"
    write(shop, {"Procfile": PROCFILE, "requirements.txt": "redis\n"})
    with scratch() as folder, package_cache() as cache, cluster(folder) as mesh:
        mesh.environment |= cache.environment
        (node,) = mesh.start(1)
        assert "the app seems to need Redis (redis)" in run(node, "deploy", shop, "--plan")
        assert "install Valkey from the catalog as shop-redis" in run(node, "deploy", shop, "--redis", "--plan")
        keyboard, terminal = pty.openpty()
        with os.fdopen(keyboard, "wb", buffering=0) as typed, os.fdopen(terminal, "rb") as stdin:
            typed.write(b"y\n")
            words, environment = [*node.command, "deploy", shop], command_environment(node.home, node.environment)
            done = subprocess.run(words, stdin=stdin, env=environment, capture_output=True, text=True, check=False)
        assert (done.returncode, "Run a Valkey for the app" in done.stderr) == (0, True), done.stderr
        assert "seems to need Redis" not in run(node, "deploy", shop, "--process", "worker")
        assert both_run(node, "one")["REDIS_URL"].endswith("@shop-redis:6379")
        for app in ("shop", "shop-worker"):
            assert "PONG True" in run(node, "apps", "exec", app, "--", "python", "-c", ping)
        assert "kept the Valkey shop-redis" in run(node, "apps", "remove", "shop")
        assert names(node) == ["shop-redis"]
        run(node, "projects", "rm", "shop-redis")
        assert "gets back its data" in run(node, "deploy", shop, "--redis")
        assert "PONG True" in run(node, "apps", "exec", "shop", "--", "python", "-c", ping)
        run(node, "apps", "remove", "shop")
        assert "deleted the server shop-redis" in run(node, "apps", "purge", "shop", "--yes")
        assert (names(node), node.client.get("/v1/volumes")["volumes"]) == ([], [])

        token = node.run("auth", "tokens", "create", "ci", "--scope", "deploy").out.strip()
        remote = {"FREECLOUD_TOKEN": token, "FREECLOUD_NODE": f"http://{node.addresses['http']}"}
        assert (own := freecloud("deploy", shop, "--redis", extra=remote)).status == 0, own.err
        write(shop, {"app.yaml": f"name: thief\ncommand: {WEB}\nredis: shop-redis\n"})
        assert "shop-redis requires the scope 'data'" in freecloud("deploy", shop, extra=remote).err
