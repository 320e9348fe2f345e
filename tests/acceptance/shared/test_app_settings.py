"""Reading and changing the settings of a running app, and stopping and starting it."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from daemon.client import Client
from mesh.errors import ConflictError, RefusedError
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.dialog import dialog
from tests.e2e.live import Live
from tests.e2e.sample_app import App, app, worked
from tests.unit.apps.source.test_git_commit import git

__all__ = ["app"]


def token(node: Daemon, name: str, scope: str) -> str:
    return str(node.client.post("/v1/tokens", {"name": name, "scopes": [scope], "life_ms": 600_000})["token"])


def client_with(node: Daemon, secret: str) -> Client:
    return Client(Path(), node=f"http://{node.addresses['http']}", token=secret)


def values(document: dict) -> dict[str, str | None]:
    return {each["key"]: each["value"] for each in document["settings"]}


def test_settings_are_shown_changed_kept_and_listed(app: App, mesh: Cluster, tmp_path: Path) -> None:
    # Two nodes store a source. The third lacks it unless it runs the replica, or has it from another test.
    (tmp_path / "src" / "unique.txt").write_text(str(tmp_path))
    app.manifest("first", database=True, node=app.one.name)
    for words in (["init"], ["add", "."], ["commit", "-m", "first"]):
        git(tmp_path, *words)
    worked(app.deploy("first", database=True, node=app.one.name))
    mesh.wait_applied()
    lacking = next(node for node in mesh.nodes if node.name not in app.show()["holders"])
    done = app.apps("set", "env.COLOUR=deep blue", "http.timeout=2m", node=lacking)
    assert "release 2 is running" in worked(done) and "env.COLOUR: (not set) -> deep blue" in done.err
    app.until_answered("deep blue", "/COLOUR")

    changes = ("env.MODE: first -> second", "database: true -> (not set)")
    planned, done = worked(app.deploy("second", "--plan")), app.deploy("second", "--detach-data")
    assert all(change in planned and change in done.err for change in changes), done.err
    mesh.wait_applied()
    shown = [line.split(None, 2) for line in worked(app.apps("show")).splitlines()]
    assert ["env.COLOUR", "stored", "deep blue"] in shown and ["command", "app.yaml", "python3 app.py"] in shown
    history = app.apps("releases", "--json").json["releases"]
    assert [(each["made_by"], each["dirty"]) for each in history] == [
        ("deploy", True),
        ("set", False),
        ("deploy", False),
    ]
    assert f"{git(tmp_path, 'rev-parse', 'HEAD')[:12]} (dirty)" in worked(app.apps("releases"))

    reader, deployer = token(app.other, "reader", "read"), token(app.other, "deployer", "deploy")
    routes = ["/v1/events", "/v1/apps", *(f"/v1/apps/{app.name}{end}" for end in ("", "/releases", "/why"))]
    seen = json.dumps([client_with(app.other, reader).get(route) for route in routes])
    assert "env.COLOUR" in seen and "deep blue" not in seen
    with Live(app.other, deployer) as live:
        subscription = live.subscribe("app", name=app.name)
        assert values(live.data(subscription))["env.COLOUR"] == "deep blue"
        live.send(type="auth", token=reader)
        live.data(subscription, lambda document: values(document)["env.COLOUR"] is None)
    worked(app.other.run("storage", "mb", others := f"{app.name}-others"))
    for secret in (reader, deployer):  # the first use of an existing bucket needs the scope data
        with pytest.raises(RefusedError, match="permission denied"):
            client_with(app.other, secret).post(f"/v1/apps/{app.name}/settings", {"set": {"bucket": others}})


@pytest.mark.nightly
def test_simultaneous_changes_and_a_deploy_all_take_effect(app: App, mesh: Cluster, tmp_path: Path) -> None:
    worked(app.deploy("first"))
    old = app.one.client.get(f"/v1/apps/{app.name}")["releases"][0]["bundle"]
    (tmp_path / "src" / "new.py").touch()
    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(app.apps, "set", f"env.ON_{node.name}=1", node=node) for node in mesh.nodes]
        runs.append(pool.submit(app.deploy, "second"))
    assert [run.result().status for run in runs] == [0] * 4, [run.result().err for run in runs]
    mesh.wait_applied()
    shown = app.show()
    assert {"env.ON_n1": "1", "env.ON_n2": "1", "env.ON_n3": "1", "env.MODE": "second"}.items() <= values(shown).items()
    assert shown["release"] == 5 and shown["releases"][-1]["bundle"] != old


def test_settings_and_secrets_change_in_one_release_that_can_be_previewed(app: App, tmp_path: Path) -> None:
    (old := tmp_path / "old.env").write_text("OLD=old-value\nKEPT=kept\n")
    (new := tmp_path / "new.env").write_bytes(b"\xef\xbb\xbfNEW=new-value\r\nPORT=80\r\n")
    worked(app.deploy("first", "--env-file", str(old), env={"MODE": "first", "GONE": "1"}))
    words = ("--env-file", str(new), "--remove", "env.GONE", "--remove-secret", "OLD", "resources.memory=80Mi")
    planned = worked(app.apps("set", *words, "--plan"))
    expected = (
        "64Mi -> 80Mi",
        "env.GONE: 1 -> (not set)",
        "secret NEW: added",
        "secret OLD: removed",
        "PORT is skipped",
    )
    assert all(text in planned for text in expected) and "new-value" not in planned
    assert app.show()["release"] == 1 and "NEW" not in worked(app.other.run("secrets", "list", "--app", app.name))

    failed = app.apps("set", *words, "env.MODE=crash")
    assert failed.status == 1 and "rolled back" in failed.err and "pending" not in failed.err
    assert "is not set" in app.apps("set", *words, "secrets=UNKNOWN").err  # it fails before the release is made
    listed = app.other.run("secrets", "list", "--app", app.name, "--json").json
    assert [each["name"] for each in listed["app_secrets"]] == ["KEPT", "OLD"] and "pending_removals" not in listed
    assert app.apps("exec", "--", "sh", "-c", "echo $OLD/$NEW").out == "old-value/\n"

    assert "release 3 is running" in worked(app.apps("set", *words))
    app.until_settled(1, 3)
    assert app.apps("exec", "--", "sh", "-c", "echo $OLD/$GONE/$NEW/$KEPT").out == "//new-value/kept\n"
    listed = app.other.run("secrets", "list", "--app", app.name, "--json").json
    assert [each["name"] for each in listed["app_secrets"]] == ["KEPT", "NEW"] and "pending_removals" not in listed
    with pytest.raises(ConflictError, match="changed meanwhile"):
        app.other.client.post(f"/v1/apps/{app.name}/settings", {"set": {"env.A": "1"}, "base": 1})
    assert "has no secret 'OLD'" in app.apps("set", "--remove-secret", "OLD").err
    assert "cannot replace the variable" in app.apps("set", "--env-file", str(new), "--remove", "env.PORT").err
    worked(app.apps("stop"))
    worked(app.apps("set", "--remove-secret", "KEPT"))
    assert "removed when a deploy succeeds" in worked(app.other.run("secrets", "list", "--app", app.name))


@pytest.mark.nightly
def test_a_failed_change_is_rolled_back_and_forgotten(app: App, mesh: Cluster) -> None:
    worked(app.deploy("first"))
    done = app.apps("set", "env.MODE=crash", "env.OTHER=1")
    assert done.status == 1 and "rolled back to release 1" in done.err
    worked(app.apps("set", "sticky=true"))
    assert values(app.show())["env.MODE"] == "first" and "env.OTHER" not in values(app.show())


def test_a_stopped_app_stays_stopped_until_it_is_started(app: App, mesh: Cluster) -> None:
    worked(app.deploy("first", replicas=2))
    assert "is stopped; " in worked(app.apps("stop")) and app.placed() == []
    wait_until("the app refuses requests", lambda: app.ask()[0] == 503)
    assert [app.name, "stopped"] in [line.split()[:2] for line in worked(app.other.run("apps", "list")).splitlines()]
    status = app.other.status()
    assert status["apps"]["stopped"] == 1 and not [text for text in status["warnings"] if app.name in text]
    assert "it is stopped" in app.apps("restart").err
    assert f"apps start {app.name}" in worked(app.apps("set", "env.MODE=second")) and app.placed() == []
    assert "release 2 is running" in worked(app.apps("start"))
    app.until_settled(2, 2)
    worked(app.apps("stop"))
    worked(app.apps("start"))
    assert [each["health"] for each in app.placed()] == ["healthy"] * 2


@pytest.mark.nightly
def test_a_secret_is_generated_once_and_only_for_the_release_that_asks_for_it(app: App) -> None:
    def key() -> str:
        return app.one.run("apps", "exec", app.name, "--", "printenv", "KEY").out.strip()

    worked(app.one.run("secrets", "set", "OTHER", "--app", app.name, stdin="other"))
    worked(app.deploy("first", env={"KEY": "public"}))
    assert app.deploy("second", generated_secrets=["KEY"], release_command="false").status == 1
    assert key() == "public"
    worked(app.deploy("third", generated_secrets=["KEY"]))
    app.until_settled(1, 3)
    generated = key()
    assert len(generated) == 64
    worked(app.deploy("fourth", generated_secrets=["KEY"]))
    assert key() == generated


def test_a_release_that_leaves_data_behind_needs_consent(mesh: Cluster, app: App) -> None:
    worked(app.deploy("first", bucket=f"{app.name}-old"))
    refused = app.apps("set", f"bucket={app.name}-new", node=app.one)
    assert (refused.status, f"would no longer use the bucket {app.name}-old" in refused.err) == (4, True), refused.err
    with dialog(app.one, "apps", "set", app.name, f"bucket={app.name}-new") as user:
        user.answer("Go ahead without that data?", "y")
        assert user.finish() == 0

    planned = app.deploy("second", "--plan", "--json", bucket=f"{app.name}-old").json
    assert planned["detached"] == [f"{app.name} would no longer use the bucket {app.name}-new"]
    assert app.deploy("second", bucket=f"{app.name}-old").status == 4
    mesh.wait_applied()
    assert (app.show()["release"], app.show()["bucket"]) == (2, f"{app.name}-new")


def test_values_that_look_secret_are_shown_nowhere_and_keep_their_values(app):
    worked(app.deploy("fine"))
    settings = ("env.DB_PASSWORD=hunter2", "env.QUEUE=amqp://ada:hunter2@queue/", "release_command=true --key hunter2")
    lines = [("set", *settings, "--plan"), ("set", *settings), ("set", "env.DB_PASSWORD=hunter2b"), ("rollback",)]
    lines += [(verb, *form) for verb in ("show", "releases") for form in ((), ("--json",))]
    printed = [app.apps(*line) for line in (*lines, ("logs",))]
    printed += [app.one.run(command) for command in ("events", "audit", "jobs")]
    assert [each for each in printed if each.status or "hunter2" in each.out + each.err] == []
    assert "env.QUEUE: (not set) -> amqp://ada:(hidden)@queue/" in printed[0].out
    refused = app.apps("set", "env.QUEUE=amqp://ada:(hidden)@other/")
    assert (refused.status, "cannot set env.QUEUE" in refused.err) == (2, True)
    shown = worked(app.apps("exec", "--", "sh", "-c", "echo $DB_PASSWORD $QUEUE"))
    assert shown.split() == ["hunter2", "amqp://ada:hunter2@queue/"]
