"""A removed app's secrets and settings stay with its data, come back with it, and are deleted with it."""

import json
from contextlib import contextmanager

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.dialog import dialog
from tests.e2e.own_entry import ask, write_entry
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

pytestmark = pytest.mark.deadline(600)

SOURCE = """\
import http.server, json, os, pathlib

notes = pathlib.Path("data/notes")

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/add/"):
            notes.write_text(self.path[5:])
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({**os.environ, "notes": notes.exists() and notes.read_text()}).encode())

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


@contextmanager
def new_node():
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        mesh.environment[VARIABLE] = "correct horse battery staple"
        yield mesh.start(1)[0]


@pytest.fixture(scope="module")
def node():
    with new_node() as started:
        yield started


def run(node, *words):
    done = node.run(*map(str, words))
    assert done.status == 0, done.out + done.err
    return done


def printed(node, verb, *words):
    out = run(node, "apps", verb, *words, "--json").out
    assert not misfits_printed(f"apps {verb}", out)
    return json.loads(out)


def held(node, name):
    """Return the descriptions of a removed app's data, or None if it is not listed."""
    apps = {app["name"]: app for app in printed(node, "removed")["apps"]}
    return [each["text"] for each in apps[name]["data"]] if name in apps else None


def write_app(folder, name, more=""):
    source = folder / name
    source.mkdir(exist_ok=True)
    (source / "app.py").write_text(SOURCE)
    (source / "app.yaml").write_text(f"name: {name}\ncommand: exec python app.py\ngenerated_secrets: [KEY]\n{more}")
    return source


def seen(node, name, path="/"):
    return wait_until(f"{name} to answer", lambda: ask(node, name, path))


def deploy_again(node, name, source):
    wait_until("the replicas are unassigned", lambda: not has_replica(node, name))
    return run(node, "deploy", source)


def has_replica(node, name):
    return f'"{name}-' in json.dumps(node.client.get(f"/v1/nodes/{node.name}")["replicas"])


def test_keys_and_settings_return_with_the_data_also_from_a_backup_and_a_purge_deletes_all(node, tmp_path):
    source = write_app(tmp_path, "safe", "database: true\nbucket: safe-files\n")
    run(node, "deploy", source)
    run(node, "apps", "set", "safe", "volumes={data: data}", "env.MODE=live")
    run(node, "db", "query", "CREATE TABLE cards (id int)", "--role", "app_safe")
    for _ in range(2):  # the purge must take the old copy too, or the bucket would be listed as removed
        run(node, "storage", "upload", source / "app.py", "--bucket", "safe-files", "--force")
    before = seen(node, "safe", "/add/kept")

    shown = run(node, "apps", "remove", "safe").out
    assert "kept the secret KEY" in shown and "kept the stored settings env.MODE, volumes" in shown
    assert held(node, "safe") == ["the volume safe/data", "the tables in schema app_safe", "the bucket safe-files"]
    assert node.client.get("/v1/s3/keys")["keys"] == []
    login = run(node, "db", "query", "SELECT rolcanlogin FROM pg_roles WHERE rolname = 'app_safe'", "--csv")
    assert login.out.split() == ["rolcanlogin", "f"]
    run(node, "backup", "create", tmp_path / "mesh.backup")

    with new_node() as restored:
        run(restored, "backup", "restore", tmp_path / "mesh.backup")
        assert held(restored, "safe") == held(node, "safe")
        assert "gets back its data, its secrets (KEY)" in run(restored, "deploy", source).err
        after = seen(restored, "safe")
        assert (after["KEY"], after["MODE"], after["notes"]) == (before["KEY"], "live", "kept")
        assert after["AWS_SECRET_ACCESS_KEY"] != before["AWS_SECRET_ACCESS_KEY"]
        assert held(restored, "safe") is None
        assert "the app is deployed" in restored.run("apps", "purge", "safe", "--yes").err

    assert "add --yes" in node.run("apps", "purge", "safe").err
    assert not printed(node, "purge", "safe", "--dry-run")["done"] and held(node, "safe")
    assert printed(node, "purge", "safe", "--yes")["done"]
    assert held(node, "safe") is None
    assert "safe-files" not in run(node, "storage", "buckets", "--json").out
    assert node.run("db", "query", "SELECT * FROM app_safe.cards").status != 0
    deploy_again(node, "safe", source)
    fresh = seen(node, "safe")
    assert (fresh["KEY"] != before["KEY"], "MODE" in fresh, fresh["notes"]) == (True, False, False)

    assert "deleted secret KEY" in run(node, "apps", "remove", "safe").out  # it has no data now
    assert held(node, "safe") is None
    deploy_again(node, "safe", source)
    assert seen(node, "safe")["KEY"] != fresh["KEY"]


def test_an_app_returns_without_the_settings_that_published_it(node, tmp_path):
    source = write_app(tmp_path, "blog", "volumes: {data: data}\n")
    run(node, "deploy", source)
    run(node, "apps", "set", "blog", "public=true", "domains=[blog.example.com]", "env.MODE=live")

    def stored_after_removal():
        run(node, "apps", "remove", "blog")
        deploy_again(node, "blog", source)
        settings = node.client.get("/v1/apps/blog")["settings"]
        return {each["key"]: each["value"] for each in settings if each["origin"] == "stored"}

    assert stored_after_removal() == {"env.MODE": "live"}
    assert "blog.example.com" not in run(node, "domains", "list").out
    run(node, "apps", "set", "blog", "public=false")
    assert stored_after_removal() == {"env.MODE": "live", "public": "false"}


def test_a_terminal_asks_before_the_removal_the_reuse_and_the_purge(node, tmp_path):
    source = write_app(tmp_path, "diary", "volumes: {data: data}\n")
    run(node, "deploy", source)
    key = seen(node, "diary", "/add/kept")["KEY"]

    def answer(question, text, *words):
        with dialog(node, *words, environment={"CI": ""}) as terminal:
            terminal.answer(question, text)
            return terminal.finish(), terminal.shown

    status, shown = answer(r"Remove diary\? \[y/N\]", "", "apps", "remove", "diary")
    assert (status, "would keep the secret KEY" in shown, held(node, "diary")) == (4, True, None)
    assert answer("Remove diary", "y", "apps", "remove", "diary")[0] == 0
    assert answer("Delete", "", "apps", "purge", "diary")[0] == 4
    status, shown = answer("Use this data again", "n", "deploy", str(source))
    assert (status, "apps purge diary" in shown, held(node, "diary")) == (4, True, ["the volume diary/data"])
    wait_until("the replica is unassigned", lambda: not has_replica(node, "diary"))
    assert answer("Use this data again", "", "deploy", str(source))[0] == 0
    assert (seen(node, "diary")["KEY"], seen(node, "diary")["notes"]) == (key, "kept")


def test_data_that_the_node_finds_at_the_removal_keeps_the_keys_too(node, tmp_path):
    source = write_app(tmp_path, "stray")
    run(node, "deploy", source)
    key = seen(node, "stray")["KEY"]
    run(node, "apps", "exec", "stray", "--", "sh", "-c", "mkdir data && printf kept > data/notes")
    assert "kept the secret KEY" in run(node, "apps", "remove", "stray").out
    deploy_again(node, "stray", source)
    assert (seen(node, "stray")["KEY"], seen(node, "stray")["notes"]) == (key, "kept")


def test_a_program_from_the_catalog_gets_its_answers_and_its_password_back(node, tmp_path):
    folder = write_entry(tmp_path / "entry", questions="  - {name: API_KEY, type: secret}")
    install = ("catalog", "install", "--from", folder)
    run(node, *install, "--set", "ADMIN_USER=ada", "--set", "API_KEY=sesame")
    before = seen(node, "jotter", "/add/kept")
    run(node, "projects", "rm", "jotter")
    assert printed(node, "removed")["apps"][0]["answers"] == {"ADMIN_USER": "ada", "MOTTO": "none"}
    assert "`freecloud apps purge jotter`" in node.run(*install).err
    wait_until("the replicas are unassigned", lambda: not has_replica(node, "jotter"))
    run(node, *install, "--reuse-data")
    after = seen(node, "jotter")
    for name in ("ADMIN_USER", "API_KEY", "ADMIN_PASSWORD", "notes"):
        assert after[name] == before[name]


@pytest.mark.nightly
def test_a_volume_is_not_left_behind_unasked_nor_restored_unseen_and_the_keys_go_with_it(node, tmp_path):
    run(node, "deploy", write_app(tmp_path, "memo", "volumes: {data: data}\n"))
    key = seen(node, "memo", "/add/kept")["KEY"]
    snapshot = json.loads(run(node, "volumes", "snapshot", "memo", "--json").out.splitlines()[-1])["snapshot"]
    run(node, "apps", "remove", "memo")
    wait_until("the replica is unassigned", lambda: not has_replica(node, "memo"))
    source = write_app(tmp_path, "memo")
    assert "would no longer use the volume data" in node.run("deploy", str(source)).err
    run(node, "deploy", source, "--detach-data")
    assert "memo does not use this volume" in node.run("volumes", "restore", "memo", str(snapshot)).err

    run(node, "apps", "remove", "memo")
    wait_until("the replica is unassigned", lambda: not has_replica(node, "memo"))
    run(node, "volumes", "rm", "memo/data", "--yes")
    assert held(node, "memo") is None
    assert "no data; its release and secrets stay for a week" in run(node, "apps", "removed").out
    run(node, "deploy", source)
    assert seen(node, "memo")["KEY"] != key
