"""The data that an app writes is kept although neither its source nor its manifest shows it."""

from __future__ import annotations

import re
import tarfile
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.scribe_app import SOURCE, Scribe
from tests.tools.restic import require_restic

pytestmark = pytest.mark.deadline(600)


@pytest.fixture(scope="module")
def node():
    require_restic()
    with scratch() as folder, cluster(folder) as made:
        yield made.start(1)[0]


def exported(app: Scribe, volume: str) -> dict[str, bytes]:
    app.must("volumes", "export", f"{app.name}/{volume}", "-o", archive := app.folder.with_suffix(".tar"))
    with tarfile.open(archive) as opened:
        files = {each.name.removeprefix("./"): opened.extractfile(each).read() for each in opened if each.isfile()}
    archive.unlink()
    return files


def test_a_deploy_keeps_uploads_and_databases_and_hides_nothing_of_the_release(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "blog")
    app.deploy(files={"static/about.txt": "one", "static/old.txt": "one"})
    app.ask("put", "pictures/cat.png", "cat")
    app.ask("put", "static/dog.png", "dog")
    app.ask("insert", "blog.db", "first")
    (app.folder / "static/old.txt").unlink()
    assert "blog has written data in" in app.deploy(files={"static/about.txt": "two"})
    texts = [
        app.ask("get", path) for path in ("pictures/cat.png", "static/dog.png", "static/about.txt", "static/old.txt")
    ]
    assert (texts, app.ask("rows", "blog.db")) == (["cat", "dog", "two", None], ["first"])

    app.ask("delete", "static/dog.png")
    app.must("apps", "set", "blog", "release_command=python scribe.py insert blog.db second")
    assert app.ask("rows", "blog.db") == ["first", "second"]
    app.must("apps", "rollback", "blog", "--to", 1)
    wait_until("release 1 serves", lambda: app.ask("get", "static/about.txt") == "one")
    assert (app.ask("get", "static/dog.png"), app.ask("rows", "blog.db")) == (None, ["first", "second"])


def test_a_new_volume_starts_with_the_replicas_files_and_follows_its_name_and_path(
    node: Daemon, tmp_path: Path
) -> None:
    app = Scribe(node, tmp_path, "notes")
    app.deploy()
    app.ask("insert", "data/notes.db", "in the folder")
    app.ask("insert", "side.db", "beside the code")
    app.deploy(
        "volumes: {data: data, side: {file: side.db}}\nrelease_command: python scribe.py insert data/notes.db release"
    )
    assert app.volumes() == {"data": "data", "side": "side.db"}
    app.deploy("volumes: {store: data, side: {file: other.db}}")
    assert app.ask("rows", "data/notes.db") == ["in the folder", "release"]
    assert app.ask("rows", "other.db") == ["beside the code"]


def test_a_snapshot_has_the_files_that_the_running_app_has_replaced(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "saver")
    app.deploy("volumes: {state: {file: state.json}, pages: {writes: pages}}", {"pages/index.md": "shipped"})
    for text in ("first", "second"):
        app.ask("put", "state.json", text)
        app.ask("put", f"pages/{text}.md", text)
    app.ask("delete", "pages/first.md")
    assert (exported(app, "state"), exported(app, "pages")) == ({"state.json": b"second"}, {"second.md": b"second"})


@pytest.mark.nightly
def test_a_stopped_app_starts_in_its_folder_unless_a_volume_was_replaced(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "napper")
    volumes = "volumes: {own: {writes: .}, data: data, state: {file: state.json}}"
    app.deploy(volumes, {"state.json": "shipped", "db.json": "shipped"})
    paths = ("note.txt", "data/cat.png", "state.json", "db.json", ".cache/page")
    for path in paths:
        app.ask("put", path, "written")
    app.ask("insert", "app.db", "row")

    def stop() -> None:
        app.must("apps", "stop", "napper")
        wait_until("its folder is kept", lambda: list(node.home.glob("apps/.kept.napper-*")))

    stop()
    app.must("apps", "start", "napper")
    assert ([app.ask("get", path) for path in paths], app.ask("rows", "app.db")) == (["written"] * 5, ["row"])
    app.ask("delete", "note.txt")
    assert "note.txt" not in exported(app, "own")

    stop()
    app.must("volumes", "rm", "napper/state", "--yes")
    app.must("apps", "start", "napper")
    assert [app.ask("get", path) for path in paths[:4]] == [None, "written", "shipped", "written"]


@pytest.mark.nightly
def test_a_deploy_takes_no_files_from_a_command_that_is_writing_them(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "busy")
    app.deploy()
    insert = "python scribe.py insert var/app.db"
    script = f"{insert} before; until [ -e go.tmp ]; do sleep 0.2; done; {insert} after"
    with node.begin("apps", "exec", "busy", "-n", "--", "sh", "-c", script) as command:
        assert command.stdout.readline()
        app.edit("env: {MODE: live}")
        refused = app.command("deploy", app.folder)
        volumes = app.volumes()
        app.ask("put", "go.tmp")
        errors = command.communicate()[1]
    assert command.returncode == 0, errors
    assert refused.status and "`apps exec` or `apps cp` is still running" in refused.err and not volumes
    app.must("deploy", app.folder)
    assert app.ask("rows", "var/app.db") == ["after", "before"]


@pytest.mark.nightly
def test_commands_wait_for_the_restart_that_adds_a_volume(node: Daemon, tmp_path: Path) -> None:
    app, rows = Scribe(node, tmp_path, "steady"), []
    app.deploy()

    def insert() -> dict[str, str | None]:
        volumes = app.volumes()
        rows.append(f"{len(rows):04}")
        app.must("apps", "exec", "steady", "-n", "--", "python", "scribe.py", "insert", "var/app.db", rows[-1])
        return volumes

    wait_until("the app has a volume", insert, limit_s=500)
    assert app.ask("rows", "var/app.db") == rows


@pytest.mark.nightly
def test_a_deploy_says_which_changed_files_the_apps_own_versions_hide(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "shadow")
    app.deploy(files={"db.json": "one", "same.json": "one", "about.txt": "one"})
    app.ask("put", "db.json", "own")
    app.ask("put", "same.json", "own")
    output = app.deploy(files={"db.json": "two", "about.txt": "two"})
    [line] = [line for line in output.splitlines() if "this release changes" in line]
    assert "changes db.json, but shadow keeps" in line
    assert app.ask("get", "db.json") == "own"
    for command in re.findall(r"`freecloud (.*?)`", line):
        app.must(*command.split())
    assert [app.ask("get", path) for path in ("db.json", "same.json", "about.txt")] == ["two", "own", "two"]


def test_several_replicas_with_data_stop_a_deploy_and_caches_do_not(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "pair")
    app.deploy("replicas: 2")
    app.ask("put", "logs/app.log", "a line")
    app.ask("put", ".cache/page", "a page")
    app.deploy("replicas: 2")
    app.ask("put", "pictures/cat.png", "cat")
    refused = app.command("deploy", app.folder)
    assert refused.status and "no volume keeps: pictures/cat.png" in refused.err
    app.deploy("replicas: 2\nvolumes: {}")
    assert app.volumes() == {}


@pytest.mark.nightly
def test_status_names_the_data_of_several_replicas(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "twins")
    app.deploy("replicas: 2")
    app.ask("put", "pictures/cat.png", "cat")

    def is_named() -> bool:
        return "such as pictures/cat.png" in app.command("status").err

    wait_until("status names the file", is_named, limit_s=360, poll_s=2)
    app.must("apps", "set", "twins", "volumes={}")
    assert not is_named()


@pytest.mark.nightly
def test_a_stop_keeps_the_data_for_the_next_release(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "stopped")
    app.deploy()
    app.ask("insert", "var/app.db", "row")
    app.ask("put", "note.txt", "note")
    app.must("apps", "stop", "stopped")
    app.must("apps", "set", "stopped", "env.MODE=live")
    app.must("apps", "start", "stopped")
    assert (app.ask("rows", "var/app.db"), app.ask("get", "note.txt")) == (["row"], "note")


@pytest.mark.nightly
def test_a_later_release_can_ship_files_in_a_found_folder(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "atlas")
    app.deploy()
    app.ask("insert", "var/app.db", "row")
    app.must("apps", "restart", "atlas")
    for text in ("one", "two"):
        app.deploy(f"release_command: python scribe.py insert var/app.db {text}", {"var/countries.csv": text})
        assert app.ask("get", "var/countries.csv") == text
    assert app.ask("rows", "var/app.db") == ["one", "row", "two"]


@pytest.mark.nightly
def test_the_node_finds_data_by_itself_and_a_restore_brings_it_back(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "quiet")
    app.deploy()
    app.ask("put", "kept.txt", "kept")
    (volume,) = wait_until("the app has a volume", app.volumes, limit_s=180)
    assert app.ask("get", "kept.txt") == "kept"
    app.must("volumes", "snapshot", "quiet")
    number = node.client.get("/v1/volumes/quiet/snapshots")["snapshots"][0]["number"]
    app.ask("delete", "kept.txt")
    app.ask("put", "later.txt", "later")
    app.must("volumes", "restore", f"quiet/{volume}", number, "--yes")
    assert (app.ask("get", "kept.txt"), app.ask("get", "later.txt")) == ("kept", None)


@pytest.mark.nightly
def test_a_drain_takes_the_data_along(tmp_path: Path) -> None:
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        app = Scribe(mesh.start(3)[0], tmp_path, "mover")
        app.deploy()
        app.ask("insert", "app.db", "row")
        app.ask("put", "pictures/cat.png", "cat")
        (before,) = app.node.client.get("/v1/apps/mover")["placed"]
        app.must("nodes", "drain", before["node"], "--wait")
        assert {each["node"] for each in app.node.client.get("/v1/volumes")["volumes"]}.isdisjoint([before["node"]])
        assert (app.ask("rows", "app.db"), app.ask("get", "pictures/cat.png")) == (["row"], "cat")


@pytest.mark.nightly
def test_a_backup_has_the_data_that_the_app_has_just_written(tmp_path: Path) -> None:
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        app = Scribe(mesh.start(1)[0], tmp_path, "fresh")
        app.deploy()
        app.ask("put", "pictures/cat.png", "cat")
        (passphrase := tmp_path / "passphrase").write_text("correct horse battery staple")
        app.must("backup", "create", archive := tmp_path / "backup.fcb", "--passphrase-file", passphrase)
        (volume,) = app.volumes()
        words = ("--volume", f"fresh/{volume}", "-o", tmp_path / "out", "--passphrase-file", passphrase)
        app.must("backup", "extract", archive, *words)
        assert (tmp_path / "out/cat.png").read_text() == "cat"


@pytest.mark.nightly
def test_unused_volumes_come_to_the_node_where_the_app_has_written(tmp_path: Path) -> None:
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        app = Scribe(mesh.start(3)[0], tmp_path, "nomad")
        app.deploy("node: n1\nvolumes: {old: old}")
        app.deploy("node: n2\nvolumes: {}")
        app.deploy("node: n2")
        app.ask("insert", "app.db", "row")
        app.deploy("node: n2\nenv: {MODE: live}")
        assert app.ask("rows", "app.db") == ["row"]
        assert {each["node"] for each in app.node.client.get("/v1/volumes")["volumes"]} == {"n2"}


@pytest.mark.nightly
def test_a_shipped_file_that_the_start_command_fills_in_is_no_data(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "filled")
    for word in ("one", "two"):
        app.edit(files={"config.json": f"{word} @URL@"})
        text = f"name: filled\ncommand: sed -i s/@URL@/url-{word}/ config.json; exec python scribe.py\n"
        (app.folder / "app.yaml").write_text(text)
        app.must("deploy", app.folder)
        assert app.ask("get", "config.json") == f"{word} url-{word}"
        app.ask("put", "note.txt", word)


@pytest.mark.nightly
def test_files_whose_volume_could_not_be_created_outlast_a_stop(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "blocked")
    app.deploy()
    app.ask("put", "pictures/cat.png", "cat")
    (node.home / "volumes").mkdir(mode=0o711, exist_ok=True)
    (obstacle := node.home / "volumes/blocked").touch()
    problem = "cannot put the files of blocked into a volume"
    wait_until("status names it", lambda: problem in " ".join(node.status()["warnings"]), limit_s=180)
    assert problem in app.command("deploy", app.folder).err
    app.must("apps", "stop", "blocked")
    obstacle.unlink()
    app.must("apps", "start", "blocked")
    assert app.ask("get", "pictures/cat.png") == "cat"


@pytest.mark.nightly
def test_the_fix_for_an_app_that_keeps_crashing_gets_its_data(node: Daemon, tmp_path: Path) -> None:
    app = Scribe(node, tmp_path, "crash")
    app.deploy(files={"scribe.py": "import os; assert not os.path.exists('pics/boom')\n" + SOURCE})
    app.ask("put", "pics/boom", "kept")
    with suppress(HTTPException, OSError):
        node.get("crash", "/exit")
    wait_until("it crashes", lambda: node.client.get("/v1/apps/crash")["placed"][0]["restarts"] >= 2)
    app.deploy()
    assert app.ask("get", "pics/boom") == "kept"
