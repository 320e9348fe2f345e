"""`freecloud upgrade` against Debian's sshd, on a network without a package index."""

from __future__ import annotations

import os
import re
import signal
from pathlib import Path

import pytest

from bench.meshes import scratch
from daemon.version import FEATURE_LEVEL, VERSION
from mesh.levels import MINIMUM_LEVEL
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import connect, wait_for_copies
from tests.e2e.partitions import WHEREAMI
from tests.e2e.sql import ask
from tests.e2e.sshd import USER
from tests.e2e.upgrades import NEXT, Site, finish, install, next_build, read_until, site, this_build
from tests.e2e.wheel import build_source
from tests.old_versions import LAST_RELEASE, LAST_VERSION, RELEASED, THIRD_RELEASE, NoHistory, unpack
from tests.tiers import missing_data
from tests.tools.docs import ROOT
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.restic import require_restic, search_path
from tests.tools.schema_check import misfits_printed
from tests.tools.server_homes import PYTHON_SERVER, SOURCES, write_folder

pytestmark = [pytest.mark.root, pytest.mark.deadline(3600)]

OLD, HELD, NEW = (VERSION, FEATURE_LEVEL), (NEXT, FEATURE_LEVEL), (NEXT, FEATURE_LEVEL + 1)
QUICK = "--watch=1s"

DIES_ON_REQUEST = """
def _die_on_request():
    import os, sys, time
    home = next(word[7:] for word in sys.argv if word.startswith("--home="))
    while not os.path.exists(home + "/die"):
        time.sleep(0.1)
    os.unlink(home + "/die")
    print("a fault of this build", file=sys.stderr, flush=True)
    os._exit(1)

if "--ready-descriptor" in " ".join(__import__("sys").argv):
    __import__("threading").Thread(target=_die_on_request, daemon=True).start()
"""
FAILS_LATER = {"daemon/startup/supervisor.py": DIES_ON_REQUEST}
"""A build whose daemon serves until the file `die` appears in its state directory."""


@pytest.fixture
def wheel():
    with scratch() as folder:
        yield this_build(folder / "wheels")


def released_build(folder: Path, commit: str) -> Path:
    try:
        unpack(folder / "old", commit)
    except NoHistory as error:
        missing_data(str(error))
    (folder / "released").mkdir()
    return build_source(folder / "old", folder / "released")


def level_of(made: Site) -> int:
    return made.mesh.nodes[0].status()["mesh"]["feature_level"]


def all_serve(made: Site, mark: str) -> None:
    made.mesh.settle()
    for node in made.mesh.nodes:
        insert = f"INSERT INTO notes VALUES ('{mark} {node.name}')"  # noqa: S608
        ask(node, f"CREATE TABLE IF NOT EXISTS notes (text text); {insert}")


def test_a_local_and_a_remote_node_are_upgraded_with_their_commands_and_settings(wheel: Path) -> None:
    with site(wheel, ("root", USER), {"OWNERS_SETTING": "a b"}) as made:
        addresses = [node.addresses for node in made.mesh.nodes]
        done = made.upgrade(next_build(wheel), QUICK, "--json")
        assert done.status == 0, done.err
        assert not misfits_printed("upgrade", done.out)
        assert "n1: writes have one copy, on n2, until this node returns" in done.err  # from `health --can-stop`
        assert (done.json["state"], done.json["feature_level"]) == ("finished", FEATURE_LEVEL + 1)
        assert (made.versions(), made.commands()) == ([NEW, NEW], [NEXT, NEXT])
        assert [node.status()["node"]["addresses"] for node in made.mesh.nodes] == addresses
        for node in made.mesh.nodes:
            assert "\0OWNERS_SETTING=a b\0" in "\0" + Path(f"/proc/{node.pid}/environ").read_text()
            assert "hold" not in node.status()


@pytest.mark.nightly
def test_a_wheel_that_fails_at_import_at_start_or_after_serving_leaves_every_node_serving(wheel: Path) -> None:
    with site(wheel, ("root", USER, "root")) as made:
        nodes, pids = made.mesh.nodes, [node.pid for node in made.mesh.nodes]
        done = made.upgrade(next_build(wheel, "9.0.1", added={"daemon/startup/node.py": "import no_such_module"}))
        assert (done.status, "no_such_module" in done.err, "no node was restarted" in done.err) == (1, True, True), done
        assert [node.pid for node in nodes] == pids

        at_start = {"daemon/startup/supervisor.py": "async def run_node(*_): raise RuntimeError('a fault at start')"}
        done = made.upgrade(next_build(wheel, "9.0.2", added=at_start))
        assert (done.status, "RuntimeError at" in done.err, "returned to" in done.err) == (1, True, True), done
        assert sum(node.pid not in pids for node in nodes) == 1
        all_serve(made, "first")

        process = made.begin(next_build(wheel, added=FAILS_LATER), "--watch=15s")
        first = re.findall(r"(\w+): watching", read_until(process, "watching"))[0]
        read_until(process, "watching")
        read_until(process, "watching")
        all_serve(made, "on the new version")
        assert (made.versions(), level_of(made)) == ([HELD] * 3, FEATURE_LEVEL)
        (next(node for node in nodes if node.name == first).home / "die").touch()
        done = finish(process)
        assert (done.status, f"{first} failed on {NEXT}" in done.err) == (1, True), done
        assert "a fault of this build" in done.err and "n1, n2, n3 returned" in done.err
        assert (made.versions(), made.commands()) == ([OLD] * 3, [VERSION] * 3)
        all_serve(made, "last")
        assert "on the new version n3" in ask(nodes[0], "SELECT * FROM notes")
        assert not any("hold" in node.status() for node in nodes)


@pytest.mark.nightly
def test_a_run_that_loses_its_terminal_leaves_no_node_down_and_can_be_repeated(wheel: Path) -> None:
    with site(wheel, ("root", USER, "root")) as made:
        nodes, build = {node.name: node for node in made.mesh.nodes}, next_build(wheel, added=FAILS_LATER)

        def cut_during_switch() -> str:
            process = made.begin(build, QUICK)
            name = re.findall(r"(\w+): restarting", read_until(process, "restarting"))[0]
            pid = nodes[name].pid
            wait_until("the old daemon ends", lambda: nodes[name].pid != pid)
            os.killpg(process.pid, signal.SIGKILL)  # the command and its ssh processes
            finish(process)
            wait_until("the node is back", lambda: nodes[name].status()["node"]["version"] == NEXT, 300)
            return name

        node = nodes[cut_during_switch()]
        (node.home / "die").touch()
        wait_until("it returns by itself", lambda: node.status()["node"]["version"] == VERSION, 300)

        node = nodes[cut_during_switch()]
        (warning,) = [each for each in node.status()["warnings"] if "upgrade is unfinished" in each]
        repeat, undo = re.findall("`(.*?)`", warning)
        done = finish(made.type(undo))
        assert (done.status, made.versions(), made.commands()) == (0, [OLD] * 3, [VERSION] * 3), done

        node = nodes[cut_during_switch()]
        pid = node.pid
        done = finish(made.type(f"{repeat} {QUICK}"))
        assert (done.status, made.versions(), level_of(made)) == (0, [NEW] * 3, FEATURE_LEVEL + 1), done
        assert node.pid == pid and "installing" not in done.err
        done = made.upgrade(build)
        assert (done.status, done.out.count("already runs"), node.pid) == (0, 3, pid), done


@pytest.mark.nightly
def test_nodes_that_are_not_reached_are_named_and_keep_the_hold(wheel: Path) -> None:
    with site(wheel, ("root", USER, "root")) as made:
        first, _, third = made.mesh.nodes
        done = first.run("nodes", "add", "--provider", "manual", "--url", "http://127.0.0.1:9", "--name", "far")
        assert done.status == 0, done.err
        build, key = next_build(wheel), made.boxes["n3"][0].key.with_suffix(".pub")
        key.rename(key.with_suffix(".away"))
        done = made.upgrade(build, QUICK, "--json", hosts=("n1", "n2", "n3"))
        assert (done.status, done.json["state"], "unfinished without n3" in done.err) == (1, "held", True), done
        skipped = [(each["name"], each["hosted"], each["blocks"]) for each in done.json["skipped"]]
        assert skipped == [("far", True, False), ("n3", False, True)]
        assert "cannot log in to n3" in done.json["failed_logins"][0]
        assert made.versions() == [HELD, HELD, OLD]
        shown = made.on("n2", "status")
        assert f"freecloud upgrade {build}" in " ".join((shown.out + shown.err).split())

        first.signal_daemon(signal.SIGTERM)  # as a reboot does
        wait_until("n1 ends", lambda: first.pid is None)
        assert made.on("n1", "up --detach").status == 0
        assert made.versions() == [HELD, HELD, OLD]

        key.with_suffix(".away").rename(key)
        done = made.upgrade(build, QUICK)
        assert (done.status, "far (version unknown) was not reached: it is hosted" in done.out) == (0, True), done
        assert (made.versions(), level_of(made)) == ([NEW] * 3, FEATURE_LEVEL + 1)

        for version in ("9.1.0", "9.2.0"):
            assert made.upgrade(next_build(wheel, version), QUICK, hosts=()).status == 1
            done = made.upgrade("--finish", QUICK, hosts=())
            assert (done.status, "hold" in first.status()) == (0, False), done
        assert (made.releases("n1"), made.commands()[0]) == (["9.1.0", "9.2.0"], "9.2.0")
        assert third.status()["node"]["version"] == NEXT


@pytest.mark.nightly
def test_an_untrusted_node_from_nodes_add_is_upgraded_and_its_first_installation_is_pruned(wheel: Path) -> None:
    with site(wheel, ("root",), spare=USER) as made:
        box, _ = made.boxes["spare"]
        add = f"freecloud nodes add --ssh spare --ssh-config {made.config} --untrusted --name friend --remote-home data"
        done = finish(made.type(add))
        assert done.status == 0, done.err
        for version in (NEXT, "9.1.0"):
            done = made.upgrade(next_build(wheel, version), QUICK)
            assert done.status == 0, done.err
        seen = made.mesh.nodes[0].client.get("/v1/nodes/friend")
        assert (seen["version"], seen["feature_level"]) == ("9.1.0", FEATURE_LEVEL + 1)
        assert not (box.home / ".local/lib/freecloud/venv/lib").exists()
        assert "9.1.0" in made.on("spare", "status").out


@pytest.mark.nightly
def test_a_mesh_of_the_last_release_returns_to_it_after_serving_and_is_then_upgraded(wheel: Path) -> None:
    """It has PostgreSQL, a volume and a part-time node."""
    require_restic()
    environment = mirror_environment() | {"PATH": search_path()}
    with site(released_build(wheel.parent, LAST_RELEASE), ("root",) * 4, environment) as made:
        nodes = made.mesh.nodes
        notes = write_folder(made.mesh.folder / "notes", SOURCES["notes"] | {"app.py": PYTHON_SERVER})
        for words in (
            "nodes set n4 --part-time",
            "db postgres create first",
            f"deploy --manifest {WHEREAMI}",
            f"deploy {notes}",
        ):
            done = made.on("n1", words)
            assert done.status == 0, done.err
        wait_for_copies(made.mesh, 3)
        made.command = str(install(wheel, wheel.parent / "pipx-run"))  # it has the new dependencies, and pip no index
        assert nodes[0].run("apps", "exec", "notes", "--", "sh", "-c", "printf kept > data/note").status == 0

        def replicas() -> set[tuple[str, str, int]]:
            placed = nodes[0].client.get("/v1/apps/whereami")["placed"]
            return {(each["id"], each["health"], each["restarts"]) for each in placed}

        process = made.begin(next_build(wheel, level=FEATURE_LEVEL, added=FAILS_LATER), "--watch=10s")
        for _ in nodes:
            read_until(process, "watching")
        process.send_signal(signal.SIGSTOP)  # it must not finish while the new version is put to work
        assert (made.versions(), level_of(made)) == ([(NEXT, MINIMUM_LEVEL)] * 4, MINIMUM_LEVEL)
        all_serve(made, "new")
        with connect(nodes[0]) as session:
            session.execute("CREATE TABLE kept AS SELECT 'by the new version' AS text")
        archive = made.mesh.folder / "held.fcbackup"
        (passphrase := made.mesh.folder / "passphrase").write_text("a long enough passphrase")
        for words in (
            "apps restart whereami",
            "db postgres create second",
            f"storage upload {ROOT / 'LICENSE'}",
            f"backup create {archive} --passphrase-file {passphrase}",
        ):
            done = made.on("n2", words)
            assert done.status == 0, done.err
        before = replicas()
        process.kill()
        finish(process)
        (nodes[0].home / "die").touch()
        wait_until("n1 fails", lambda: nodes[0].pid is None)
        done = made.upgrade("--undo")
        assert (done.status, made.versions()) == (0, [(LAST_VERSION, MINIMUM_LEVEL)] * 4), done

        all_serve(made, "old")
        assert all("/root/pipx/" in Path(f"/proc/{node.pid}/cmdline").read_text() for node in nodes)
        before = {(name, health, restarts + 1) for name, health, restarts in before}  # it lacks their ports' keys
        wait_until("the old version has restarted the replicas", lambda: replicas() == before)
        wait_for_copies(made.mesh, 3)
        with connect(nodes[2]) as session:
            assert session.execute("SELECT text FROM kept").fetchall() == [("by the new version",)]
        assert "Apache" in made.on("n3", "storage cat LICENSE").out
        assert not [path for node in nodes for path in (node.home / "lost+found").glob("*")]

        done = made.upgrade(ROOT, QUICK)
        assert (done.status, made.versions(), level_of(made)) == (0, [OLD] * 4, FEATURE_LEVEL), done
        all_serve(made, "upgraded")
        wait_until("the replicas still run", lambda: replicas() == before)
        assert "new n3" in ask(nodes[0], "SELECT * FROM notes")
        with connect(nodes[1]) as session:
            assert session.execute("SELECT text FROM kept").fetchall() == [("by the new version",)]
        assert "Apache" in made.on("n4", "storage cat LICENSE").out
        assert nodes[3].run("apps", "exec", "notes", "--", "cat", "data/note").out == "kept"
        verify = f"pipx/bin/python -m cli.main backup verify {archive} --passphrase-file {passphrase}"
        done = made.boxes["n3"][0].run("root", verify)  # the old version reads what a held node has saved
        assert done.status == 0, done.err


@pytest.mark.nightly
@pytest.mark.parametrize("commit", [RELEASED, THIRD_RELEASE], ids=["first", "third"])
def test_an_older_mesh_stops_as_a_whole_once_all_nodes_are_reached_and_a_backup_is_confirmed(wheel, commit) -> None:
    with site(released_build(wheel.parent, commit), ("root", USER)) as made:
        first = made.mesh.nodes[0]
        rows = "CREATE TABLE notes AS SELECT 'old n2' AS text"
        for words in (f"deploy --manifest {WHEREAMI}", f"storage upload {ROOT / 'LICENSE'}", f'db query "{rows}"'):
            done = made.on("n1", words)
            assert done.status == 0, done.err
        made.command = str(install(wheel, wheel.parent / "pipx-run"))  # those versions have no `upgrade`
        pids = [node.pid for node in made.mesh.nodes]

        done = made.upgrade(ROOT, "--yes", hosts=[])
        assert done.status != 0 and "without n2" in done.err and "`freecloud nodes remove n2`" in done.err, done
        done = made.upgrade(ROOT)
        assert done.status != 0 and "all nodes will stop" in done.err and "needs a backup" in done.err, done
        assert not made.releases("n1")
        (settings := first.home / "freecloud.toml").write_text("[limits]\nno_such_limit = 1\n")
        done = made.upgrade(ROOT, "--yes")
        assert done.status != 0 and "no_such_limit" in done.err and "no node was restarted" in done.err, done
        assert [node.pid for node in made.mesh.nodes] == pids
        settings.unlink()

        process = made.begin(ROOT, "--yes", QUICK)
        read_until(process, "starting on")
        process.kill()  # every daemon is stopped now
        finish(process)
        done = made.upgrade(ROOT, "--yes", QUICK)
        assert (done.status, made.versions(), level_of(made)) == (0, [OLD] * 2, FEATURE_LEVEL), done
        assert made.commands() == [VERSION] * 2
        all_serve(made, "new")
        assert "old n2" in ask(first, "SELECT * FROM notes")
        assert "Apache" in made.on("n2", "storage cat LICENSE").out
        wait_until("the app runs", lambda: first.client.get("/v1/apps/whereami")["healthy"] == 3)


@pytest.mark.nightly
def test_the_apps_that_become_private_are_named_before_anything_is_installed(wheel: Path) -> None:
    with site(released_build(wheel.parent, LAST_RELEASE), ("root",)) as made:
        assert made.on("n1", f"deploy --manifest {WHEREAMI}").status == 0
        made.command = str(install(wheel, wheel.parent / "pipx-run"))
        done = made.upgrade(wheel, QUICK)
        assert (done.status, made.versions()) == (0, [OLD]), done
        assert "run `freecloud apps set whereami public=true`" in done.err.partition("installing")[0], done.err
        assert "only inside visitors" in made.mesh.nodes[0].client.get("/v1/apps/whereami")["access"]
