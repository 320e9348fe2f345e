"""What a rollback keeps, the secrets that it offers, and releases that keep crashing."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, wait_until
from tests.e2e.dialog import dialog
from tests.e2e.sample_app import App, app, worked

__all__ = ["app"]

VOLUMES = {"data": "data"}


def settings(app: App) -> dict[str, str]:
    return {each["key"]: each["value"] for each in app.show()["settings"]}


def marks(app: App) -> dict[int, str | None]:
    return {each["release"]: each.get("mark") for each in app.apps("releases", "--json").json["releases"]}


def test_a_rollback_keeps_an_app_private_and_on_its_data(mesh: Cluster, app: App) -> None:
    worked(app.deploy("first", public=True, publish=[18097], bucket=f"{app.name}-old"))
    worked(app.deploy("second", "--detach-data", bucket=f"{app.name}-new", volumes=VOLUMES))
    worked(app.apps("exec", "--", "touch", "data/row"))
    planned = app.apps("rollback", "--plan", "--json").json
    assert (sorted(planned["kept"]), app.show()["release"]) == (["bucket", "public", "publish", "volumes"], 2)

    assert "public stays unset" in app.apps("rollback").err
    app.until_settled(1, release=1)
    app.until_answered("first")
    worked(app.apps("set", "env.OTHER=1"))
    mesh.wait_applied()
    assert (settings(app).get("public"), settings(app)["bucket"]) == (None, f"{app.name}-new")
    assert not app.show().get("published")
    assert worked(app.apps("exec", "--", "ls", "data")).split() == ["row"]


def test_a_rollback_names_the_secrets_that_differ_and_restores_them_if_asked(app: App, tmp_path: Path) -> None:
    for value in ("right", "mistyped"):
        (tmp_path / f"{value}.env").write_text(f"KEY={value}\nSAME=1\n")
    worked(app.deploy("first", "--env-file", str(tmp_path / "right.env")))
    worked(app.apps("set", "--env-file", str(tmp_path / "mistyped.env")))
    assert marks(app) == {2: None, 1: "last-working"}

    kept = app.apps("rollback")
    assert "keep their present values: KEY;" in kept.err and "right" not in kept.out + kept.err
    app.until_settled(1, release=1)
    app.until_answered("mistyped", "/KEY")
    assert marks(app) == {2: "rolled-back", 1: None}
    worked(app.apps("rollback", "--to", "1", "--restore-secrets"))
    app.until_answered("right", "/KEY")
    app.until_settled(1, release=1)

    with dialog(app.one, "apps", "rollback", app.name, "--to", "2") as user:
        user.answer("Restore their earlier values", "y")
        assert user.finish() == 0
    app.until_answered("mistyped", "/KEY")


def test_a_crash_loop_ends_before_a_long_deadline_and_its_rollback_widens_nothing(mesh: Cluster, app: App) -> None:
    worked(app.deploy("first", public=True, volumes=VOLUMES, rollout={"deadline": "30m"}))
    change = ("env.MODE=crash", "public=false", "volumes={data: data, more: more}")
    assert "stops for this release" in worked(app.apps("set", *change, "--plan"))
    failed = app.apps("set", *change)
    assert failed.status == 1 and "crashed 3 times in a row" in failed.err, failed.err
    assert "the rollback keeps its public, volumes; " in failed.err
    app.until_answered("first")
    mesh.wait_applied()
    assert (settings(app)["public"], "more" in settings(app)["volumes"]) == ("false", True)
    wait_until("the failure is marked", lambda: marks(app) == {2: "failed", 1: None})


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ("env.MODE=sick", "the front page returns 500"),
        ("command=while sleep 1; do echo 'Child process [7] died'; done", "workers keep crashing"),
    ],
)
def test_an_app_with_a_volume_does_not_wait_for_a_release_that_stays_broken(app: App, change: str, cause: str) -> None:
    worked(app.deploy("first", volumes=VOLUMES, health={"interval": "500ms"}))
    failed = app.apps("set", change)
    assert (failed.status, cause in failed.err, "no progress" in failed.err) == (1, True, False), failed.err
    app.until_answered("first")


@pytest.mark.nightly
def test_a_slow_starter_with_a_volume_gets_its_time(app: App) -> None:
    worked(app.deploy("first", volumes=VOLUMES))
    worked(app.apps("set", "command=sleep 25; python3 app.py"))
