"""Deploying and operating an app. Deploys go through n1, other commands through n2, and requests through n3."""

from __future__ import annotations

import json

from tests.e2e.cluster import Cluster, wait_until
from tests.e2e.sample_app import App, worked


def test_an_app_is_deployed_through_one_node_and_served_through_all(mesh: Cluster, app: App) -> None:
    worked(app.deploy("hello"))
    (replica,) = app.until_settled(1, release=1)
    for node in mesh.nodes:
        wait_until(f"{node.name} serves the app", lambda node=node: node.get(app.name)[::2] == (200, b"hello"))
        assert node.get(app.name, "/FREECLOUD_REPLICA")[2].decode() == replica["id"]
    assert app.name in worked(app.third.run("apps", "list"))


def test_a_new_release_takes_over_once_it_is_healthy(app: App) -> None:
    out = worked(app.deploy("first", replicas=2))
    assert f"http://{app.name}.localhost:" in out
    app.until_answered("first")
    before = {each["id"] for each in app.until_settled(2, release=1)}
    worked(app.deploy("second", replicas=2))
    after = app.until_settled(2, release=2)
    assert not before & {each["id"] for each in after}
    app.until_answered("second")


def test_logs_are_shown_for_all_replicas_or_for_one(app: App) -> None:
    worked(app.deploy("good", replicas=2))
    ids = {each["id"] for each in app.until_settled(2, release=1)}
    lines = [json.loads(line) for line in worked(app.apps("logs", "--json")).splitlines()]
    assert {line["replica"] for line in lines if "starts as good" in line["text"]} == ids
    one = sorted(ids)[0]
    selected = [json.loads(line) for line in worked(app.apps("logs", "--json", "--replica", one)).splitlines()]
    assert {line["replica"] for line in selected} == {one}


def test_a_secret_is_in_the_environment_and_an_unset_one_stops_the_deploy(app: App) -> None:
    name = f"KEY_{app.name.upper()}"
    missing = app.deploy("good", secrets=[name])
    assert missing.status == 3
    assert f"freecloud secrets set {name}" in missing.err
    worked(app.other.run("secrets", "set", name, stdin="a quiet word"))
    worked(app.deploy("good", secrets=[name]))
    app.until_answered("a quiet word", f"/{name}")


def test_an_app_is_scaled_up_down_to_zero_and_back(app: App) -> None:
    worked(app.deploy("good"))
    app.until_settled(1, release=1)
    worked(app.apps("scale", "--replicas", "3"))
    assert len({each["node"] for each in app.until_settled(3, release=1)}) == 3
    worked(app.apps("scale", "--replicas", "0"))
    wait_until("no replica is left", lambda: not app.placed())
    wait_until("the ingress responds with 503", lambda: app.ask()[0] == 503)
    worked(app.apps("scale", "--replicas", "1"))
    app.until_settled(1, release=1)
    app.until_answered("good")
    assert app.apps("scale", "--replicas", "-1").status == 2


def test_rollback_returns_to_the_last_stable_release_or_to_a_named_one(app: App) -> None:
    worked(app.deploy("first"))
    worked(app.deploy("second"))
    worked(app.deploy("third"))
    app.until_settled(1, release=3)
    assert "is rolling back to release 2" in worked(app.apps("rollback"))
    app.until_settled(1, release=2)
    app.until_answered("second")
    worked(app.apps("rollback", "--to", "1"))
    app.until_settled(1, release=1)
    app.until_answered("first")
    assert app.apps("rollback", "--to", "1").status == 4
    assert app.apps("rollback", "--to", "9").status == 3


def test_a_replica_that_exits_is_restarted(app: App) -> None:
    worked(app.deploy("good"))
    app.until_answered("good")
    assert app.ask("/quit")[0] == 502
    wait_until("the restart is counted", lambda: [each["restarts"] for each in app.placed()] == [1])
    app.until_answered("good")
    assert "exit status 5" in worked(app.apps("logs"))


def test_a_removed_app_is_gone_and_its_logs_remain(app: App) -> None:
    worked(app.deploy("good"))
    (only,) = app.until_settled(1, release=1)
    worked(app.apps("remove"))
    wait_until("another node has removed the app", lambda: app.apps("show", node=app.third).status == 3)
    wait_until("the last log line", lambda: f"{only['id']} ends" in worked(app.apps("logs", node=app.third)))
    for node in (app.one, app.other, app.third):
        assert f"{only['id']} starts as good" in worked(app.apps("logs", node=node))
    again = app.apps("remove")
    assert again.status == 3
    assert "freecloud apps list" in again.err
    assert app.third.get(app.name)[0] == 404


def test_a_changed_setting_reaches_the_app_and_outlasts_the_next_deploy(app: App) -> None:
    worked(app.deploy("first"))
    worked(app.apps("set", "env.COLOUR=deep blue"))
    app.until_answered("deep blue", "/COLOUR")
    worked(app.deploy("second"))
    app.until_settled(1, release=3)
    app.until_answered("second")
    assert app.ask("/COLOUR") == (200, "deep blue")


def test_a_broken_release_is_rolled_back_and_the_old_one_keeps_serving(app: App) -> None:
    worked(app.deploy("good"))
    (before,) = app.until_settled(1, release=1)
    done = app.deploy("crash")
    assert (done.status, done.out) == (1, "")
    (verdict,) = [line for line in done.err.splitlines() if line.startswith("freecloud: ")]
    assert "release 2 failed" in verdict and "exit status 1" in verdict
    assert verdict.endswith("rolled back to release 1")
    assert any(line.startswith("  | ") and "boom: no database" in line for line in done.err.splitlines())
    assert [each["id"] for each in app.until_settled(1, release=1)] == [before["id"]]
    app.until_answered("good")
    assert "release 2 failed" in worked(app.apps("why"))
