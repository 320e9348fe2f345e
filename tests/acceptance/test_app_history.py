"""The owner of an app undoes mistakes with `apps restore`, and makes a copy with `apps clone`."""

from __future__ import annotations

import json

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.ledger_app import LedgerApp, succeeded
from tests.e2e.namespaces import clock_from
from tests.tools.postgres_mirror import mirror_environment
from tests.tools.restic import require_restic
from tests.tools.schema_check import misfits_printed

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900)]

ENGINES = ["built-in", "postgres"]


@pytest.fixture(scope="module")
def mesh():
    require_restic()
    with scratch() as folder, cluster(folder) as made:
        made.environment |= mirror_environment()
        made.start(2)
        yield made


@pytest.fixture
def node(mesh):
    return mesh.nodes[1]


def restore(app, *words):
    """Restore an app, and return the words of the command that undoes it."""
    done = app.run("apps", "restore", app.name, "--yes", "--json", *words)
    assert not misfits_printed("apps restore", done.out)
    last = last_line(done)
    assert last["outcome"] == "healthy", last
    return last.get("rollback", "").split()[4:]


def printed(app, command, *words):
    """Run a command, and check its JSON output against the schema."""
    assert not misfits_printed(command, app.run(*command.split(), *words, "--json").out)


def is_public(app):
    settings = app.node.client.get(f"/v1/apps/{app.name}")["settings"]
    return any((each["key"], each["value"]) == ("public", "true") for each in settings)


def last_line(done):
    return json.loads(done.out.splitlines()[-1])


@pytest.mark.parametrize("engine", ENGINES)
def test_a_restore_undoes_a_bad_deploy_with_all_data_and_can_be_undone(node, tmp_path, engine):
    app = LedgerApp(node, f"shop-{engine}", engine)
    app.deploy(tmp_path / "shop", "1")
    app.add("a")
    assert f"freecloud apps restore {app.name} --to 1" in app.deploy(tmp_path / "shop", "2").err
    app.add("b")

    unasked = node.run("apps", "restore", app.name)
    assert unasked.status == 2 and unasked.err.count("is undone") == 3, unasked.err
    undo = restore(app)
    assert (app.version(), app.entries()) == ("1", ["a"])
    restore(app, *undo)
    assert (app.version(), app.entries()) == ("2", ["a", "b"])

    printed(app, "apps checkpoint", app.name)
    app.wreck()
    restore(app)
    assert app.entries() == ["a", "b"]
    assert not any(each["gaps"] for each in app.history())


def test_a_wrong_secret_is_undone_and_the_data_stays(node, tmp_path):
    app = LedgerApp(node, "keys")
    app.run("secrets", "set", "SHARED=right")
    app.run("secrets", "set", "OWN=right", "--app", "keys")
    app.deploy(tmp_path / "keys", "1", "secrets: [SHARED]")
    app.run("secrets", "set", "OWN=wrong", "--app", "keys")
    app.run("secrets", "set", "SHARED=wrong")
    app.add("a")

    first = str(app.history()[-1]["number"])
    plan = app.run("apps", "restore", "keys", "--to", first, "--dry-run", "--json")
    assert (plan.json["secrets"], plan.json["losses"]) == (["keys/OWN", "SHARED"], [])
    assert "right" not in plan.out and not misfits_printed("apps restore --dry-run", plan.out)
    restore(app, "--to", first)
    assert (app.entries(), app.shell("echo $OWN $SHARED")) == (["a"], "right right\n")


def test_a_restore_widens_no_access_and_needs_no_stored_release(node, tmp_path):
    app = LedgerApp(node, "blog")
    app.deploy(tmp_path / "blog", "1", "public: true\ndomains: [blog.example.com]")
    app.add("a")
    app.run("apps", "checkpoint", "blog")
    app.run("apps", "remove", "blog")
    app.deploy(tmp_path / "blog", "2")
    app.add("b")

    restore(app, "--to", "1")
    assert (app.version(), app.entries()) == ("1", ["a"])
    assert "blog.example.com" not in app.run("domains", "list").out
    assert not is_public(app)


@pytest.mark.parametrize("engine", ENGINES)
def test_a_removed_app_comes_back_until_it_is_purged(node, tmp_path, engine):
    app = LedgerApp(node, f"wiki-{engine}", engine)
    app.run("secrets", "set", "KEY=kept", "--app", app.name)
    app.deploy(tmp_path / "wiki", "1", "release_command: echo ran >> data/released")
    app.shell("rm data/released")
    app.run("domains", "add", f"{app.name}.example.com", "--app", app.name)
    app.add("a")
    app.run("apps", "remove", app.name)
    assert "freecloud apps restore" in app.run("apps", "removed").err

    restore(app)
    assert (app.entries(), app.shell("echo $KEY")) == (["a"], "kept\n")
    assert f"{app.name}.example.com" in app.run("domains", "list").out

    app.run("apps", "remove", app.name)
    app.run("apps", "purge", app.name, "--yes")
    assert "no app or project" in node.run("apps", "restore", app.name, "--yes").err


def test_a_restore_leaves_the_data_that_another_app_uses(node, tmp_path):
    app = LedgerApp(node, "crm")
    app.deploy(tmp_path / "crm", "1")
    app.add("a")
    app.run("apps", "checkpoint", "crm")
    (other := tmp_path / "report").mkdir()
    (other / "app.yaml").write_text("name: report\nkind: worker\ncommand: sleep 999\ndatabase: crm\nbucket: crm-files")
    app.run("deploy", str(other))

    plan = app.run("apps", "restore", "crm", "--dry-run", "--json").json
    assert (plan["tables"], plan["buckets"], len(plan["volumes"])) == ([], [], 1)
    assert sum("also used by report" in text for text in plan["warnings"]) == 2


@pytest.mark.parametrize("engine", ENGINES)
def test_a_clone_is_private_waits_for_its_secrets_and_cannot_reach_the_original(node, tmp_path, engine):
    app, copy = LedgerApp(node, f"live-{engine}", engine), LedgerApp(node, f"test-{engine}", engine)
    app.run("secrets", "set", "SMTP=real", "PAYMENTS=real", "MAPS=real", "--app", app.name)
    more = f"public: true\ndomains: [{app.name}.example.com]\ngenerated_secrets: [KEY]\n"
    app.deploy(tmp_path / "live", "1", more + "cron: [{name: mail, schedule: '0 3 * * *', command: 'true'}]")
    app.add("a")

    printed(app, "apps clone --dry-run", app.name, copy.name)
    cloned = app.run("apps", "clone", app.name, copy.name, "--keep-secret", "SMTP")
    assert "until you confirm these secrets: MAPS, PAYMENTS" in cloned.err
    printed(copy, "secrets confirm", "MAPS", "--app", copy.name)
    printed(copy, "apps history", copy.name)
    assert "PAYMENTS" in node.run("apps", "start", copy.name).err
    copy.run("secrets", "set", "PAYMENTS=sandbox", "--app", copy.name)
    copy.run("apps", "start", copy.name)
    assert copy.entries() == ["a"]
    assert (
        copy.shell("echo $SMTP $PAYMENTS $BUCKET_NAME $KEY") == f"real sandbox {copy.bucket} {app.shell('echo $KEY')}"
    )
    assert is_public(app) and not is_public(copy) and not node.client.get(f"/v1/apps/{copy.name}")["cron"]

    copy.add("b")
    copy.run("apps", "unset", copy.name, "cron")
    assert node.client.get(f"/v1/apps/{copy.name}")["cron"] and copy.entries() == ["a", "b"]
    assert copy.shell("echo $BUCKET_NAME") == f"{copy.bucket}\n"
    copy.wreck()
    succeeded(node.run("apps", "remove", copy.name))
    copy.run("apps", "purge", copy.name, "--yes")
    assert app.entries() == ["a"]
    assert "another app or project has it" in node.run("apps", "clone", app.name, app.name).err


@pytest.mark.parametrize("engine", ENGINES)
def test_a_renamed_app_keeps_its_data_its_domains_and_its_tokens(node, tmp_path, engine):
    app, renamed = LedgerApp(node, f"old-{engine}", engine), LedgerApp(node, f"new-{engine}", engine)
    renamed.bucket, domains = app.bucket, [f"listed-{engine}.example.com", f"added-{engine}.example.com"]
    app.run("secrets", "set", "KEY=kept", "--app", app.name)
    app.deploy(tmp_path / "old", "1", f"public: true\ndomains: [{domains[0]}]\nprocesses: {{worker: sleep 999}}")
    app.run("domains", "add", domains[1], "--app", app.name)
    token = node.client.post("/v1/tokens", {"name": engine, "app": app.name, "life_ms": 3_600_000})
    app.add("a")

    assert "belongs to" in node.run("apps", "rename", f"{app.name}-worker", "other").err
    printed(app, "apps rename --dry-run", app.name, renamed.name)
    printed(app, "apps rename", app.name, renamed.name)
    assert (renamed.entries(), renamed.shell("echo $KEY"), is_public(renamed)) == (["a"], "kept\n", True)
    apps = {each["name"]: each["healthy"] for each in node.client.get("/v1/apps")["apps"]}
    assert apps[f"{renamed.name}-worker"] and not {app.name, f"{app.name}-worker"} & apps.keys()
    owners = {each["name"]: each["app"] for each in node.client.get("/v1/domains")["domains"]}
    assert [owners[each] for each in domains] == [renamed.name] * 2
    (kept,) = (each for each in node.client.get("/v1/tokens")["tokens"] if each["id"] == token["id"])
    assert renamed.name in str(kept)

    app.run("apps", "purge", app.name, "--yes")
    renamed.add("b")
    assert renamed.entries() == ["a", "b"]


def test_an_app_with_data_gets_a_checkpoint_each_day_and_a_removed_one_without_data_expires(tmp_path):
    require_restic()
    (clock := tmp_path / "clock").write_text("+0\n")
    with cluster(tmp_path / "mesh") as made:
        made.environment |= clock_from(clock) | {"NO_FAKE_STAT": "1"}  # Python would rewrite its bytecode
        app = LedgerApp(node := made.start(1)[0], "shop")
        app.deploy(tmp_path / "shop", "1")
        app.add("a")
        (other := tmp_path / "idle").mkdir()
        (other / "app.yaml").write_text("name: idle\nkind: worker\ncommand: sleep 999")
        app.run("deploy", str(other))
        app.run("apps", "remove", "idle")

        def pass_to(hours, count):
            clock.with_suffix(".new").write_text(f"+{hours * 3600}\n")
            clock.with_suffix(".new").replace(clock)
            wait_until(f"{count} checkpoints", lambda: len(app.history()) == count, limit_s=180, poll_s=2)

        pass_to(1, 1)
        app.add("b")
        pass_to(26, 2)
        assert [(each["before"], len(each["data"]), each["gaps"]) for each in app.history()] == [("daily", 3, [])] * 2
        assert "idle" in app.run("apps", "removed").out
        restore(app, "--to", "1")
        assert app.entries() == ["a"]
        pass_to(8 * 24 + 3, 3)  # the undo of the restore has expired, and a third day has begun
        wait_until("idle has expired", lambda: not node.client.get("/v1/removed-apps")["restorable"], limit_s=90)
