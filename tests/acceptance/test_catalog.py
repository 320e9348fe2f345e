"""`freecloud catalog` with an entry of the user's own. tests/acceptance/test_catalog_entries.py has the real ones."""

import json
import re
import signal

import httpx
import pytest

from tests.e2e.cluster import cluster, wait_until
from tests.e2e.dialog import dialog
from tests.e2e.isolation import ADDRESS, is_apart
from tests.e2e.own_entry import CLOCK, RUINOUS, ask, traces, write_entry
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

AWKWARD = "$(touch x) `id` \"q\" 'q' {a: [b]} # ${HOME} \\n é"


@pytest.fixture
def node(tmp_path):
    require_restic()
    with cluster(tmp_path / "mesh") as made:
        made.environment |= mirror_environment()
        yield made.start(1)[0]


def succeed(node, *words):
    done = node.run(*words)
    assert done.status == 0, done.out + done.err
    return done


def printed(node, verb, *words):
    """Run a verb of `catalog` with --json, check its output against the schema, and return the last document."""
    out = succeed(node, "catalog", *verb.split(), *words, "--json").out
    assert not misfits_printed(f"catalog {verb}", out)
    return json.loads(out.splitlines()[-1])


def answer(node, name, path="/"):
    return wait_until(f"{name} to answer", lambda: ask(node, name, path))


def test_an_update_keeps_the_settings_and_a_rollback_undoes_a_failed_one(node, tmp_path):
    folder = write_entry(tmp_path / "entry")
    done = succeed(node, "catalog", "install", "--from", folder, "--name", "pad", "--set", f"MOTTO={AWKWARD}")
    shown = done.out
    assert "--ingress 0.0.0.0:" in shown
    assert "warning" not in done.err
    password = printed(node, "password", "pad")["password"]
    seen = answer(node, "pad", "/clock")
    assert (seen["MOTTO"], seen["ADMIN_USER"], seen["ADMIN_PASSWORD"], seen["clock"]) == (
        AWKWARD,
        "owner",
        password,
        200,
    )
    assert f"http://pad.localhost:{node.addresses['ingress'].rpartition(':')[2]}/login" in shown
    assert all(text in shown for text in ("catalog password pad", "The app is pad.", "if its disk is lost"))
    assert password not in shown
    assert node.run("catalog", "update", "pad").err.endswith("name the folder with --from\n")
    assert "is up to date" in succeed(node, "catalog", "update", "pad", "--from", folder).out

    answer(node, "pad", "/add/first")
    succeed(node, "apps", "set", "pad", "env.COLOUR=blue")
    write_entry(tmp_path / "entry", "1.1", colour="green", more="rollout: {deadline: 30m}", at_start=RUINOUS)
    failed = node.run("catalog", "update", "pad", "--from", folder)
    assert failed.status == 1
    assert all(text in failed.err for text in ("Jotter 1.0 -> 1.1", "your setting wins", "the migration failed"))
    assert "`freecloud projects rollback pad --to 2`" in failed.err
    assert answer(node, "pad")["notes"] == ["ruined"]
    assert "needs confirmation" in node.run("projects", "rollback", "pad").err
    succeed(node, "projects", "rollback", "pad", "--yes")
    assert answer(node, "pad")["notes"] == ["first"]

    write_entry(tmp_path / "entry", "1.2", colour="green", questions="  - {name: SIZE, type: integer, default: 3}")
    plan = printed(node, "update --plan", "pad", "--from", folder)
    assert ([each["name"] for each in plan["questions"]], plan["saved"]) == (["SIZE"], ["the volume pad/data"])
    printed(node, "update", "pad", "--from", folder)
    seen = answer(node, "pad")
    kept = [seen[key] for key in ("VERSION", "COLOUR", "SIZE", "MOTTO", "ADMIN_PASSWORD", "notes")]
    assert kept == ["1.2", "blue", "3", AWKWARD, password, ["first"]]
    assert printed(node, "show", "pad")["installation"]["apps"] == ["pad", "pad-clock"]
    assert [each["version"] for each in printed(node, "list")["installations"]] == ["1.2"]


@pytest.mark.nightly
def test_an_update_stops_a_dropped_service_unless_it_is_used_and_a_rollback_starts_it(node, tmp_path):
    def clock_runs():
        return bool(node.client.get("/v1/apps/jotter-clock")["placed"])

    folder = write_entry(tmp_path / "entry")
    succeed(node, "catalog", "install", "--from", folder)
    for file, line in (("entry.yaml", "services: [clock.yaml]"), ("app.yaml", "uses: {clock: jotter-clock}")):
        path = tmp_path / "entry" / file
        path.write_text(path.read_text().replace(line, ""))
    succeed(node, "catalog", "install", "--from", folder, "--name", "other")
    succeed(node, "apps", "set", "other", "uses=[jotter-clock]")
    plan = printed(node, "update --plan", "jotter", "--from", folder)
    assert "jotter-clock is no longer in the entry, and stays as it is" in plan["changes"]

    succeed(node, "projects", "rm", "other", "--yes")
    assert "in the entry, and is stopped" in succeed(node, "catalog", "update", "jotter", "--from", folder).err
    assert not clock_runs()
    succeed(node, "projects", "rollback", "jotter", "--yes")
    assert clock_runs()
    assert answer(node, "jotter", "/clock")["clock"] == 200


@pytest.mark.nightly
def test_mistakes_and_a_failed_download_leave_nothing_behind(node, tmp_path):
    folder = write_entry(tmp_path / "entry")
    succeed(node, "catalog", "install", "--from", folder)
    succeed(node, "secrets", "set", "--app", "second", "MINE=1")
    before = traces(node)

    def refused(*words):
        done = node.run("catalog", "install", *words)
        assert done.status != 0
        assert traces(node) == before
        return done.err

    assert "the name jotter is taken by an installed program" in refused("--from", folder)
    assert "taken by an app" in refused("--from", folder, "--name", "jotter-clock")
    assert "invalid answer for ADMIN_USER" in refused("--from", folder, "--name", "second", "--set", "ADMIN_USER=A b")
    assert "has no entry 'nothing'" in refused("nothing")
    write_entry(tmp_path / "entry", more="packages: [no-such-package]")
    assert "nothing was left behind" in refused("--from", folder, "--name", "second")
    write_entry(tmp_path / "entry", at_start=RUINOUS)
    assert "the migration failed" in refused("--from", folder, "--name", "second")
    write_entry(tmp_path / "entry", more="install: requirements.txt\ndatabase: {engine: postgres}")
    (tmp_path / "entry" / "requirements.txt").write_text("--index-url http://127.0.0.1:9/\n--retries 0\nabsent==1\n")
    assert "nothing was left behind" in refused("--from", folder, "--name", "second")
    assert "no PostgreSQL server" in node.run("db", "postgres", "status").err
    assert "second" in succeed(node, "secrets", "list").out
    assert answer(node, "jotter")["VERSION"] == "1.0"


@pytest.mark.nightly
def test_ctrl_c_removes_an_unfinished_install(node, tmp_path):
    before, folder = traces(node), write_entry(tmp_path / "entry", at_start="import time; time.sleep(600)")
    with node.begin("catalog", "install", "--from", folder) as command:
        wait_until("the volume", lambda: traces(node)["volumes"])
        command.send_signal(signal.SIGINT)
        command.communicate()
    wait_until("the job to end", lambda: "deploy.cancelled" in node.run("events").out)
    assert traces(node) == before
    assert "continues to roll out" not in node.run("events").out


@pytest.mark.nightly
def test_a_terminal_asks_the_questions_and_a_removed_programs_data_is_reused_only_on_request(node, tmp_path):
    folder = write_entry(tmp_path / "entry", questions="  - {name: API_KEY, prompt: Key, type: secret}")
    assert "'Key' needs an answer" in node.run("catalog", "install", "--from", folder).err
    with dialog(node, "catalog", "install", "--from", folder) as terminal:
        terminal.answer(r"User name \[owner\]:", "ada")
        terminal.answer(r"Motto \[none\]:", "")
        terminal.answer("Key:", "open sesame")
        assert terminal.finish() == 0, terminal.shown
    seen = answer(node, "jotter", "/add/kept")
    assert (seen["ADMIN_USER"], seen["MOTTO"], seen["API_KEY"]) == ("ada", "none", "open sesame")
    assert seen["ADMIN_PASSWORD"] in terminal.shown
    assert "open sesame" not in terminal.shown + succeed(node, "apps", "show", "jotter").out

    succeed(node, "projects", "rm", "jotter", "--yes")
    again = ("catalog", "install", "--from", folder, "--set", "API_KEY=x")
    assert "there is the volume jotter/data" in node.run(*again).err
    write_entry(tmp_path / "entry", questions="  - {name: API_KEY, type: secret}", at_start="raise SystemExit(1)")
    assert node.run(*again, "--reuse-data").status == 1
    write_entry(tmp_path / "entry", questions="  - {name: API_KEY, type: secret}")
    succeed(node, *again, "--reuse-data")
    assert answer(node, "jotter")["notes"] == ["kept"]


@pytest.mark.nightly
def test_the_printed_command_gives_other_devices_a_url_that_the_program_knows(tmp_path):
    if not is_apart():
        pytest.skip("an open ingress needs a network namespace: run pytest as root, with -n")
    require_restic()
    folder = write_entry(tmp_path / "entry", more="url_variable: PUBLIC_URL")
    with cluster(tmp_path / "mesh") as mesh:
        mesh.environment |= mirror_environment()
        (node,) = mesh.start(1, "--ingress", "[::]:6781")
        shown = succeed(node, "catalog", "install", "--from", folder).out
        command, url = re.search(r"run `freecloud (apps set .*?)` and open (\S+),", shown).groups()
        assert url.startswith(f"http://{ADDRESS}:")
        assert printed(node, "show", "jotter")["installation"]["urls"] == ["http://jotter.localhost:6781/"]
        succeed(node, *command.split())
        assert httpx.get(url, trust_env=False).json()["PUBLIC_URL"] == url.removesuffix("/")
        installation = printed(node, "show", "jotter")["installation"]
        assert (installation["sign_in"]["url"], installation["url_note"]) == (f"{url}login", "")
        succeed(node, "apps", "unset", "jotter", "publish")
        assert answer(node, "jotter")["PUBLIC_URL"] == "http://jotter.localhost:6781"


@pytest.mark.nightly
def test_an_update_names_the_data_that_it_leaves_out_and_stops_if_it_cannot_save_the_rest(node, tmp_path):
    more = "database: true\nbucket: notes"
    folder = write_entry(tmp_path / "entry", more=more)
    succeed(node, "catalog", "install", "--from", folder)
    succeed(node, "apps", "set", "jotter", "volumes={data: data, media: {path: media, snapshots: off}}")
    write_entry(tmp_path / "entry", "1.1", more=more)
    plan = printed(node, "update --plan", "jotter", "--from", folder)
    assert plan["saved"] == ["the volume jotter/data", "its tables in the built-in engine", "the bucket notes"]
    assert plan["not_saved"] == ["the volume jotter/media (snapshots are off)"]

    answer(node, "jotter", "/add/first")
    (data,) = (node.home / "volumes" / "jotter").glob("data." + "?" * 16)
    moved = data.rename(tmp_path / "moved")
    failed = node.run("catalog", "update", "jotter", "--from", folder)
    moved.rename(data)
    assert "so it was not updated: cannot take a snapshot of the volumes of jotter" in failed.err
    assert answer(node, "jotter")["VERSION"] == "1.0"
    assert "has no checkpoint" in node.run("projects", "rollback", "jotter", "--dry-run").err


@pytest.mark.nightly
def test_a_rollback_leaves_the_data_of_an_app_that_a_deploy_has_taken_over(node, tmp_path):
    folder = write_entry(tmp_path / "entry")
    succeed(node, "catalog", "install", "--from", folder)
    succeed(node, "catalog", "update", "jotter", "--from", write_entry(tmp_path / "entry", "1.1"))
    assert "deployed from the catalog" in node.run("deploy", str(folder)).err
    succeed(node, "deploy", folder, "--name", "jotter")
    answer(node, "jotter", "/add/mine")
    assert "no longer belongs to the project" in succeed(node, "projects", "rollback", "jotter", "--yes").err
    assert answer(node, "jotter")["notes"] == ["mine"]


@pytest.mark.nightly
def test_an_install_that_ended_with_its_node_can_be_removed_and_repeated(node, tmp_path):
    folder = write_entry(tmp_path / "entry")
    (tmp_path / "entry" / "clock.yaml").write_text(CLOCK.replace("exec ", "sleep 5; exec "))
    with node.begin("catalog", "install", "--from", folder) as command:
        wait_until("the service", lambda: traces(node)["apps"])
        node.destroy()
        command.communicate()
    assert node.up().status == 0
    assert "`freecloud projects rm jotter`" in node.run("catalog", "install", "--from", folder).err
    succeed(node, "projects", "rm", "jotter", "--yes")
    succeed(node, "catalog", "install", "--from", folder)
    assert answer(node, "jotter", "/clock")["clock"] == 200


@pytest.mark.nightly
def test_a_program_is_restored_and_cloned_and_both_can_be_updated(node, tmp_path):
    folder = write_entry(tmp_path / "entry")
    succeed(node, "catalog", "install", "--from", folder)
    before = answer(node, "jotter", "/add/first")
    succeed(node, "projects", "rm", "jotter")
    succeed(node, "apps", "restore", "jotter", "--yes")
    assert answer(node, "jotter")["notes"] == before["notes"]

    secrets = node.run("apps", "clone", "jotter", "pad", "--dry-run", "--json").json["secrets"]
    succeed(node, "apps", "clone", "jotter", "pad", *(f"--keep-secret={name}" for name in secrets))
    write_entry(tmp_path / "entry", "1.1")
    succeed(node, "catalog", "update", "pad", "--from", folder)
    assert answer(node, "pad", "/add/second")["VERSION"] == "1.1"
    assert (answer(node, "jotter")["VERSION"], answer(node, "jotter")["notes"]) == ("1.0", before["notes"])
