"""The stored mesh of 0.3.0 is upgraded node by node, and its backup is restored. `server_homes` made both."""

from __future__ import annotations

from pathlib import Path

import pytest

from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL
from tests.acceptance import test_third_release
from tests.acceptance.test_released_mesh import levels, upgrade, use_released_version
from tests.acceptance.test_released_mesh import mesh as mesh
from tests.acceptance.test_third_release import add_row, check_rows, environment, wait_serving
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.knot import needs_knot
from tests.e2e.managed_postgres import PATH, wait_for_copies
from tests.old_versions import FOURTH_RELEASE, LAST_RELEASE
from tests.tools import mesh_homes, owner_homes, postgres_mirror, server_homes
from tests.tools.backup_homes import run
from tests.tools.server_homes import NOTE, WITH_VOLUMES

pytestmark = [*test_third_release.pytestmark, needs_knot, pytest.mark.nightly, pytest.mark.deadline(900)]

SETTINGS = {"stated": {"resources.memory": "200Mi", "resources.disk": "64Mi", "rollout.deadline": "90s"}}
SETTINGS |= {"shelf-capped": {"resources.memory": "96Mi"}}


def check_apps(node: Daemon) -> None:
    wait_serving(node)
    for app in WITH_VOLUMES:
        wait_until(f"{app} answers", lambda app=app: node.get(app, NOTE)[2] == b"kept")  # a conversion restarts it
    for app, expected in SETTINGS.items():
        settings = {each["key"]: each["value"] for each in node.client.get(f"/v1/apps/{app}")["settings"]}
        assert {key: settings[key] for key in expected} == expected
    assert "boxed" in [each["app"] for each in node.client.get("/v1/volumes")["volumes"]], "the image's VOLUME"


def check_clone(node: Daemon) -> None:
    """Check that a clone is finished, whichever version the primary's node runs."""
    run(node, "db", "postgres", "create", "original")
    run(node, "db", "postgres", "clone", "original", "cloned")
    assert {each["state"] for each in node.client.get(f"{PATH}/databases")["databases"]} == {"ready"}
    for name in ("original", "cloned"):
        run(node, "db", "postgres", "drop", name, "--yes")


def test_a_rolling_upgrade_keeps_everything(mesh: Cluster, tmp_path: Path) -> None:
    use_released_version(mesh, tmp_path, LAST_RELEASE)
    mesh.environment |= environment()
    if postgres_mirror.missing_packages(server_homes.packages_of(FOURTH_RELEASE)):
        pytest.skip("needs the packages that the stored mesh has pinned: run `make postgres`")
    mesh_homes.restore(mesh, FOURTH_RELEASE, keep_owners=True)
    wait_for_copies(mesh, 3)
    added: list[str] = []
    for node in mesh.nodes:
        upgrade(node)
        wait_until("all nodes see each other", lambda: all(mesh.alive(each) == 3 for each in mesh.nodes))
        wait_for_copies(mesh, 3)
        check_apps(node)
        added.append(f"after {node.name}")
        add_row(node, added[-1])
        check_rows(node, added)
        check_clone(node)
    wait_until("the feature level is raised", lambda: levels(mesh) == {FEATURE_LEVEL})
    last = mesh.nodes[-1]  # the data was stored through the first node
    owner_homes.check_all(last, is_restored=False)
    owner_homes.check_database(last)
    owner_homes.check_schedule(last)
    for app in WITH_VOLUMES:
        run(last, "volumes", "restore", app, "2")
    check_apps(last)
    for node in mesh.nodes:
        assert not list(Home(node.home).lost_and_found.iterdir())
        assert "Traceback" not in Home(node.home).daemon_log.read_text()


def test_the_backup_is_restored_with_everything(mesh: Cluster) -> None:
    mesh.environment = environment()
    node = mesh.add()
    run(node, "backup", "restore", str(server_homes.archive_of(FOURTH_RELEASE)))
    check_apps(node)
    add_row(node, "after the restore")
    check_rows(node, ["after the restore"])
    owner_homes.check_all(node, is_restored=True)
    owner_homes.check_database(node)
