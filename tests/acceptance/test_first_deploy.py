"""`freecloud deploy` in a project as people have it: no flags, a Procfile, a `.env` file, links to shared code."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from daemon.apps.source.identity import with_project
from mesh.errors import EXIT_STATUS, ConflictError, UsageError
from tests.e2e.cluster import Daemon, Done, cluster, freecloud, wait_until
from tests.unit.apps.source.test_pack import write

APP = """\
import http.server, json, os

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        files = [os.path.join(folder, name)[2:] for folder, _, names in os.walk(".") for name in names]
        self.wfile.write(json.dumps({"env": dict(os.environ), "files": sorted(files)}).encode())

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
QUICK = "health: {interval: 100ms, unhealthy_after: 100}\n"
CONFLICT = EXIT_STATUS[ConflictError.kind]
EXTERNAL = "DATABASE_URL=postgres://me:hunter2@db.example.test/shop"


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made.start(1)[0]
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def run_in(folder: Path, node: Daemon, *words: str, status: int = 0) -> Done:
    done = replace(node, prefix=("env", "--chdir", str(folder))).run(*words)
    assert done.status == status, done.err
    return done


def seen_by(node: Daemon, app: str) -> dict[str, Any]:
    answer: dict[str, Any] = json.loads(node.get(app)[2])
    return answer


def own_secrets(node: Daemon, app: str) -> list[str]:
    return [secret["name"] for secret in node.client.get("/v1/secrets")["app_secrets"] if secret["app"] == app]


def test_an_env_file_becomes_secrets_of_one_app_and_later_deploys_keep_them(node: Daemon, tmp_path: Path) -> None:
    shop, blog = tmp_path / "My Shop", tmp_path / "blog"
    env = '\ufeffexport SECRET_KEY="hunter2\\nshop" # comment\r\nPORT=3000\r\nDEBUG=1\r\n'
    write(shop, {"Procfile": "web: python app.py\nclock: python clock.py\n", "app.py": APP, ".env": env})
    write(blog, {"app.yml": f"name: x\ncommand: python app.py\n{QUICK}", "app.py": APP, ".env": "SECRET_KEY=hunter2"})
    planned = run_in(shop, node, "deploy", "--env-file", ".env", "--plan")
    assert "would store 2 secrets: DEBUG, SECRET_KEY" in planned.err
    assert own_secrets(node, "my-shop") == []

    done = run_in(shop, node, "deploy", "--env-file", ".env")
    assert done.out.startswith("my-shop release 1 is running\n")
    for said in ("command: python app.py  # web in Procfile", "PORT is skipped", "--process clock", "/apps/my-shop/"):
        assert said in done.err
    run_in(tmp_path, node, "deploy", "blog", "--name", "blog", "--env-file", "blog/.env")
    seen = seen_by(node, "my-shop")
    assert (seen["env"]["SECRET_KEY"], seen["env"]["DEBUG"]) == ("hunter2\nshop", "1")
    assert seen["files"] == ["Procfile", "app.py"]
    assert seen_by(node, "blog")["env"]["SECRET_KEY"] == "hunter2"

    assert "--app my-shop" in run_in(shop, node, "secrets", "rm", "DEBUG", status=3).err
    run_in(shop, node, "secrets", "rm", "DEBUG", "--app", "my-shop")
    changed = run_in(shop, node, "secrets", "set", "--app", "my-shop", "A=hunter2=a", "B=b")
    assert "shell's history" in changed.err
    run_in(shop, node, "deploy")
    env_now = wait_until("release 2 answers", lambda: ("A" in (now := seen_by(node, "my-shop")["env"]) and now) or None)
    assert (env_now["SECRET_KEY"], env_now["A"], env_now.get("DEBUG")) == ("hunter2\nshop", "hunter2=a", None)
    listed = run_in(shop, node, "secrets", "list", "--app", "my-shop")
    assert [line.split()[0] for line in listed.out.splitlines()] == ["NAME", "A", "B", "SECRET_KEY"]
    assert not any("hunter2" in each.out + each.err for each in (planned, done, changed, listed))
    # Release 1's folder is removed about now. Unlike rglob, os.walk passes over a folder that has just gone.
    logs = [Path(folder, name) for folder, _, names in os.walk(node.home) for name in names if name.endswith(".log")]
    assert b"hunter2" not in b"".join(path.read_bytes() for path in logs)

    for app in ("my-shop", "blog"):
        node.client.delete(f"/v1/apps/{app}")
    assert node.client.get("/v1/secrets")["app_secrets"] == []


@pytest.mark.nightly
def test_the_values_of_a_failed_deploy_stay_away_from_the_old_release(node: Daemon, tmp_path: Path) -> None:
    def deploy(check: str, *flags: str, status: int = 0) -> str:
        write(tmp_path, {"app.yaml": f"name: modes\ncommand: python app.py\n{QUICK}{check}", "app.py": APP})
        return run_in(tmp_path, node, "deploy", *flags, status=status).err

    def environment(replica: str) -> tuple[str, str | None]:
        wait_until(f"{replica} answers", lambda: seen_by(node, "modes")["env"]["FREECLOUD_REPLICA"] == replica)
        found = seen_by(node, "modes")["env"]
        return found["MODE"], found.get("TYPO")

    write(tmp_path, {"old.env": "MODE=old", "new.env": "MODE=new\nTYPO=1"})
    deploy("", "--env-file", "old.env")
    said = deploy("release_command: test $MODE = old", "--env-file", "new.env", status=1)
    assert "the new values of MODE, TYPO stay pending" in said
    assert run_in(tmp_path, node, "secrets", "list", "--app", "modes").out.count("(pending") == 2
    run_in(tmp_path, node, "apps", "restart", "modes")
    assert environment("modes-2") == ("old", None)
    assert run_in(tmp_path, node, "apps", "exec", "modes", "--", "printenv", "MODE").out == "old\n"

    run_in(tmp_path, node, "secrets", "discard", "TYPO", "--app", "modes")
    assert "the release gets new values for MODE" in deploy("build: test $MODE = new")
    run_in(tmp_path, node, "secrets", "set", "TYPO=2", "--app", "modes", "--pending")
    node.client.post("/v1/apps/modes/rollback", {})
    assert environment("modes-4") == ("new", None)
    node.client.delete("/v1/apps/modes")
    assert own_secrets(node, "modes") == []


@pytest.mark.parametrize(
    ("files", "status", "message"),
    [
        ({".env": "A=1\nhunter2\n"}, 2, ".env:2: expected NAME=VALUE"),
        ({"Procfile": "# web\npython app.py\n"}, 2, "Procfile:2: expected TYPE: COMMAND"),
        ({"app.yaml": "name: bad\ncommand: x\nsecrets: [UNSET]"}, 3, "secret UNSET is not set"),
        ({".env": "A=" + "hunter2" * 10_000}, 1, "the secrets of bad are too large"),
    ],
)
def test_a_mistake_changes_nothing(
    files: dict[str, str], status: int, message: str, node: Daemon, tmp_path: Path
) -> None:
    write(tmp_path, {"Procfile": "web: python app.py", ".env": "A=1", **files})
    done = run_in(tmp_path, node, "deploy", "--name", "bad", "--env-file", ".env", status=status)
    assert done.err.splitlines()[-1].startswith(f"freecloud: {message}")
    assert "hunter2" not in done.err
    assert own_secrets(node, "bad") == []
    assert "bad" not in [app["name"] for app in node.client.get("/v1/apps")["apps"]]


def test_several_secrets_are_set_together_or_not_at_all(node: Daemon) -> None:
    for wrong in (["ONE=1", "hunter2"], ["ONE=1", "2=hunter2"], ["ONE", "hunter2"], ["ONE=1", "TWO="]):
        done = node.run("secrets", "set", *wrong)
        assert (done.status, "hunter2" in done.err) == (2, False)
    assert node.client.get("/v1/secrets")["secrets"] == []
    done = node.run("secrets", "set", "ONE=1", "TWO=2", "--json")
    assert [json.loads(line) for line in done.out.splitlines()] == [{"name": "ONE"}, {"name": "TWO"}]
    assert [secret["name"] for secret in node.client.get("/v1/secrets")["secrets"]] == ["ONE", "TWO"]


def test_a_database_is_added_unless_the_app_has_its_own(node: Daemon, tmp_path: Path) -> None:
    write(tmp_path, {"Procfile": "web: python app.py", "requirements.txt": "psycopg"})
    for host, is_added in (("db.example.test", False), ("localhost:5432", True)):
        write(tmp_path, {".env": f"DATABASE_URL=postgres://me:hunter2@{host}/shop"})
        said = run_in(tmp_path, node, "deploy", "--name", "data", "--env-file", ".env", "--plan").err
        assert ("database: true" in said, "DATABASE_URL is skipped" in said) == (is_added, is_added)


def test_a_manifest_without_install_gets_a_hint_before_anything_starts(node: Daemon, tmp_path: Path) -> None:
    manifest = "name: flask\ncommand: gunicorn app:app\n"
    write(tmp_path, {"app.yaml": manifest, "Procfile": "web: gunicorn app:app", "requirements.txt": "flask\ngunicorn"})
    first = run_in(tmp_path, node, "deploy", "--plan").err.splitlines()[0]
    assert first.endswith("add `install: requirements.txt` to app.yaml")
    write(tmp_path, {"app.yaml": manifest + "install: requirements.txt\n"})
    assert "warning" not in run_in(tmp_path, node, "deploy", "--plan").err


def test_shared_code_is_deployed_through_a_link_and_an_env_file_gets_a_warning(node: Daemon, tmp_path: Path) -> None:
    write(tmp_path, {"web/app.yaml": f"name: linked\ncommand: python -B app.py\n{QUICK}"}, "web/.env")
    write(tmp_path, {"web/app.py": "import shared.words\n" + APP}, "shared/words.py", "web/venv/pyvenv.cfg")
    (tmp_path / "web/shared").symlink_to("../shared")
    (tmp_path / "web/venv/lib64").symlink_to("lib")
    done = run_in(tmp_path, node, "deploy", "--manifest", "web/app.yaml")
    assert done.err.startswith("warning: web/.env is included in the deploy")
    assert seen_by(node, "linked")["files"] == [".env", "app.py", "app.yaml", "shared/words.py"]


def test_init_needs_no_node_and_writes_what_the_api_detects(node: Daemon, tmp_path: Path) -> None:
    site, texts = tmp_path / "site", {"requirements.txt": "flask\ngunicorn", "app.py": "app = Flask(__name__)"}
    write(site, texts)
    assert freecloud("init", str(site), home=tmp_path / "no-node").status == 0
    request = {"folder": "site", "files": list(texts)}
    assert node.client.post("/v1/apps/detect", request)["wanted"] == ["requirements.txt"]
    detected = node.client.post("/v1/apps/detect", {**request, "texts": texts})["manifest"]
    assert detected.replace("memory: 256Mi", "memory_reserved: 256Mi") == (site / "app.yaml").read_text()
    with pytest.raises(UsageError, match="only values of type string"):
        node.client.post("/v1/apps/detect", {**request, "texts": {"app.py": 1}})
    assert "--force" in node.run("init", str(site), "--name", "other").err
    assert "\nname: site\n" in (site / "app.yaml").read_text()
    assert node.run("init", str(site), "--name", "other", "--force").status == 0
    assert "\nname: other\n" in (site / "app.yaml").read_text()


def test_a_manifest_that_hides_a_stored_variable_is_noticed(node: Daemon, tmp_path: Path) -> None:
    node.client.post("/v1/apps/moved/secrets", {"values": {"DATABASE_URL": "postgres://db.example.test/x", "A": "1"}})
    write(tmp_path, {"app.yaml": "name: moved\ncommand: x\ndatabase: true\nenv: {A: 2}", ".env": "B=1"})
    for flags in (["--plan"], [], ["--env-file", ".env"]):
        said = run_in(tmp_path, node, "deploy", *flags, status=CONFLICT).err
        assert "remove `database:`" in said
        assert "freecloud secrets rm DATABASE_URL --app moved" in said
    assert own_secrets(node, "moved") == ["A", "DATABASE_URL"]
    node.client.delete("/v1/apps/moved/secrets/DATABASE_URL")
    assert "the secret A overrides `env`" in run_in(tmp_path, node, "deploy", "--plan").err
    for name in own_secrets(node, "moved"):
        node.client.delete(f"/v1/apps/moved/secrets/{name}")
    assert own_secrets(node, "moved") == []


def test_concurrent_changes_to_an_apps_secrets_are_all_kept(node: Daemon) -> None:
    def store(name: str) -> None:
        node.client.post("/v1/apps/busy/secrets", {"values": {name: "x"}})

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(store, "ABCD"))
    assert own_secrets(node, "busy") == list("ABCD")
    for name in "ABCD":
        node.client.delete(f"/v1/apps/busy/secrets/{name}")


def test_init_chooses_the_database_that_the_app_has(node: Daemon, tmp_path: Path) -> None:
    def has_database(home: Path) -> bool:
        done = freecloud("init", str(tmp_path), "--name", "kept", "--force", home=home)
        assert (done.status, "hunter2" in done.out + done.err) == (0, False)
        return "\ndatabase: true" in (tmp_path / "app.yaml").read_text()

    write(tmp_path, {"Procfile": "web: python app.py", "app.py": APP, "requirements.txt": "psycopg2-binary"})
    for env, expected in ((EXTERNAL, False), ("DATABASE_URL=postgres://localhost/shop", True)):
        write(tmp_path, {".env": env})
        assert has_database(tmp_path / "no-node") == expected
    node.client.post("/v1/apps/kept/secrets", {"values": {"DATABASE_URL": "postgres://db.example.test/x"}})
    assert not has_database(node.home)
    node.client.delete("/v1/apps/kept/secrets/DATABASE_URL")
    write(tmp_path, {".env": EXTERNAL, "app.yaml": f"name: kept\ncommand: python app.py\ndatabase: true\n{QUICK}"})
    run_in(tmp_path, node, "deploy")
    assert has_database(node.home)
    node.client.delete("/v1/apps/kept")


@pytest.mark.nightly
def test_a_project_does_not_replace_another_whose_folder_has_the_same_name(node: Daemon, tmp_path: Path) -> None:
    def plan(top: str, status: int) -> str:
        return run_in(tmp_path / top / "backend", node, "deploy", "--plan", status=status).err

    def set_origin(top: str, url: str) -> None:
        write(tmp_path / top, {".git/HEAD": "ref: refs/heads/main", ".git/config": f'[remote "origin"]\nurl = {url}'})

    for top in ("one", "two", "clone"):
        write(tmp_path / top / "backend", {"Procfile": "web: python app.py", "app.py": APP, ".env": f"WHO={top}"})
    one, two = tmp_path / "one/backend", tmp_path / "two/backend"
    run_in(one, node, "deploy", "--env-file", ".env")
    for words in (["deploy", "--env-file", ".env"], ["deploy", "--plan"], ["init"]):
        said = run_in(two, node, *words, status=CONFLICT).err
        assert "--name OTHER" in said
        assert "--name backend" in said
    assert (node.client.get("/v1/apps/backend")["release"], (two / "app.yaml").exists()) == (1, False)

    set_origin("one", "git@git.example.test:team/shop.git")
    set_origin("clone", "https://ci:token@git.example.test/team/shop")
    set_origin("two", "git@git.example.test:team/blog.git")
    run_in(one, node, "deploy")
    assert seen_by(node, "backend")["env"]["WHO"] == "one"
    plan("clone", 0)
    assert "another project" in plan("two", CONFLICT)
    run_in(two, node, "deploy", "--name", "backend", "--plan")

    run_in(one, node, "init")
    run_in(one, node, "deploy")
    assert "from a manifest" in plan("clone", CONFLICT)
    node.client.delete("/v1/apps/backend")


@pytest.mark.nightly
def test_a_checkout_under_another_name_is_told_of_the_projects_app(node: Daemon, tmp_path: Path) -> None:
    git = {".git/HEAD": "ref: refs/heads/main", ".git/config": '[remote "origin"]\nurl = git@git.example.test:me/till'}
    for folder in ("till", "checkout"):
        write(tmp_path / folder, {"Procfile": "web: python app.py", "app.py": APP, **git})
    assert "already deployed" not in run_in(tmp_path / "till", node, "deploy").err
    assert "already deployed" not in run_in(tmp_path / "checkout", node, "deploy", "--name", "staging", "--plan").err
    for words in (["deploy", "--plan"], ["init"]):
        said = run_in(tmp_path / "checkout", node, *words).err
        assert "already deployed as till" in said
        assert "`--name till`" in said
    node.client.delete("/v1/apps/till")


def test_render_yaml_applies_to_a_new_app_and_to_an_earlier_one(node: Daemon, tmp_path: Path) -> None:
    blueprint = """
        services:
          - type: web
            runtime: python
            buildCommand: echo built > built.txt
            startCommand: python app.py
            envVars: [{key: SECRET_KEY, generateValue: true}, {key: MODE, value: live}]
    """
    files = {"render.yaml": blueprint, "Procfile": "web: python app.py", "app.py": APP}
    for name in ("fresh", "earlier"):
        write(tmp_path / name, files)
    run_in(tmp_path / "fresh", node, "deploy")
    seen = seen_by(node, "fresh")
    assert ("built.txt" in seen["files"], seen["env"]["MODE"], len(seen["env"]["SECRET_KEY"])) == (True, "live", 64)
    assert node.client.get("/v1/apps/fresh")["detection"] == 6

    earlier = tmp_path / "earlier"
    write(earlier, {"old.yaml": with_project(f"name: earlier\ncommand: python app.py\n{QUICK}", earlier)})
    assert "add `build: " in run_in(earlier, node, "deploy", "--manifest", "old.yaml").err
    assert "env.MODE: (not set) -> live" in run_in(earlier, node, "deploy").err
    assert seen_by(node, "earlier")["env"]["MODE"] == "live"
    assert "MODE: live" in run_in(earlier, node, "init").err
    assert "render.yaml" not in run_in(earlier, node, "deploy", "--plan").err
    for name in ("fresh", "earlier"):
        node.client.delete(f"/v1/apps/{name}")


def test_init_and_deploy_keep_the_stored_settings(node: Daemon, tmp_path: Path) -> None:
    folder, variables = tmp_path / "tuned", '{"env": {"MODE": "test", "EXTRA": "1", "KEY": {"generator": "secret"}}}'
    write(folder, {"Procfile": "web: python app.py\nrelease: true", "app.py": APP, "app.json": variables})
    run_in(folder, node, "deploy")
    changes = ["resources.memory=300Mi", "env.MODE=private", "generated_secrets=", "health.interval=100ms"]
    changes += ["health.unhealthy_after=100", "--unset", "release_command", "--unset", "env.EXTRA"]
    run_in(folder, node, "apps", "set", "tuned", *changes)

    def settings() -> dict[str, str]:
        return {each["key"]: each["value"] for each in node.client.get("/v1/apps/tuned")["settings"]}

    before, said = settings(), run_in(folder, node, "init").err
    assert "resources.memory" in said and "release_command, which the app has unset" in said
    assert "private" not in (folder / "app.yaml").read_text()
    run_in(folder, node, "deploy")
    assert settings() == before
    node.client.delete("/v1/apps/tuned")


def test_the_suggested_command_for_a_worker_works(node: Daemon, tmp_path: Path) -> None:
    mail, procfile = tmp_path / "my mail", "web: python app.py\nworker: sleep 600"
    write(mail, {"Procfile": procfile, "app.py": APP, "mail.env": EXTERNAL})
    said = run_in(tmp_path, node, "deploy", "my mail", "--name", "mail", "--env-file", "my mail/mail.env").err
    write(mail, {"requirements.txt": "psycopg"})
    suggested = shlex.split(re.findall(r"`freecloud (deploy [^`]*--process[^`]*)`", said)[0])
    planned = run_in(tmp_path, node, *suggested, "--plan").err
    assert "mail-worker: would store 1 secret: DATABASE_URL" in planned
    bare = run_in(mail, node, "deploy", "--name", "mail-worker", "--process", "worker", "--plan").err
    assert "a process of mail, with its secrets" in bare
    assert "database:" not in planned + bare
    said = run_in(mail, node, "init", "--name", "mail").err
    assert ("--process" in said, 'processes: {worker: "sleep 600"}' in said) == (False, True)
    node.client.delete("/v1/apps/mail")


def test_a_worker_shares_a_built_in_database_of_its_own_project_only(node: Daemon, tmp_path: Path) -> None:
    one, two = tmp_path / "one/jobs", tmp_path / "two/jobs"
    write(one, {"app.yaml": f"name: jobs\ncommand: python app.py\ndatabase: true\n{QUICK}", "app.py": APP})
    write(two, {"Procfile": "web: python app.py\nworker: sleep 600", "requirements.txt": "psycopg"})
    run_in(one, node, "deploy")
    words = ("deploy", "--process", "worker", "--plan")
    assert "cannot share the database of jobs" in run_in(two, node, *words, status=CONFLICT).err
    assert "database: jobs" in run_in(two, node, *words, "--name", "jobs-worker").err
    node.client.delete("/v1/apps/jobs")


def test_a_failed_build_is_printed_once_and_retried_rarely(node: Daemon, tmp_path: Path) -> None:
    write(tmp_path, {"app.yaml": "name: broken\ncommand: x\nbuild: sh build.sh"})
    write(tmp_path, {"build.sh": "echo step one; echo step two; echo no compiler; exit 3"})
    said = run_in(tmp_path, node, "deploy", status=1).err
    assert (said.count("step one"), said.count("step two")) == (1, 1)
    assert "freecloud: broken: release 1 failed: " in said
    shown = partial(node.client.get, "/v1/apps/broken")
    wait_until("the next build is minutes away", lambda: re.search(r"in \d{3} s$", shown()["placed"][0]["detail"]))
    node.client.delete("/v1/apps/broken")


def test_data_deep_in_a_folder_is_not_published(node: Daemon, tmp_path: Path) -> None:
    write(tmp_path, {"index.html": "", "a/b/c/d/users.db": ""})
    assert "would publish a/b/c/d/users.db" in run_in(tmp_path, node, "deploy", "--name", "deep", status=2).err
