"""The stored mesh of 0.2.0 is upgraded, and its backup is restored. `tests.tools.server_homes` made both.

Defaults have changed since that release. Its apps keep the limits that they had, also after they restart.
"""

from __future__ import annotations

import platform
import re
from pathlib import Path

import psycopg
import pytest

from daemon.config.home import Home
from scheduler.agent.replica_files import ReplicaFolder, read_records
from scheduler.agent.runner import folders_under
from scheduler.runtimes.process import read_record
from tests.acceptance.test_released_mesh import mesh as mesh
from tests.acceptance.test_released_mesh import upgrade_all, use_released_version
from tests.e2e import images
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.managed_postgres import COPIES_S, PATH, connect, wait_for_copies
from tests.old_versions import THIRD_RELEASE
from tests.tools import mesh_homes, postgres_mirror, restic, server_homes
from tests.tools.backup_homes import run
from tests.tools.server_homes import DATABASE, NOTE, WITH_VOLUMES

pytestmark = [
    pytest.mark.skipif(bool(images.missing()), reason=str(images.missing())),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="the fixtures have programs and data for x86-64"),
]

MIB = 1 << 20
LIMITS = {
    "plain": (128 * MIB, 512 * MIB, 1024),
    "stated": (200 * MIB, 64 * MIB, 1024),
    "notes": (128 * MIB, 512 * MIB, 1024),
    "detected": (256 * MIB, 512 * MIB, 1024),
    "boxed": (1024 * MIB, 512 * MIB, 1024),
    "shelf-web": (1024 * MIB, 512 * MIB, 1024),
    "shelf-capped": (96 * MIB, 512 * MIB, 1024),
}
"""The memory, disk and open files of each app's replicas in 0.2.0."""

ROLLOUT = ("max_unavailable", "max_surge", "deadline")
ROLLOUTS = {"plain": ("0", "1", "60s"), "stated": ("1", "0", "90s")}


def environment() -> dict[str, str]:
    restic.require_restic()
    return server_homes.ENVIRONMENT | postgres_mirror.mirror_environment()


def wait_serving(node: Daemon) -> None:
    def is_serving(app: str) -> bool:
        shown = node.client.get(f"/v1/apps/{app}")
        is_whole = [each["health"] for each in shown["placed"]] == ["healthy"] * shown["replicas"]
        return is_whole and node.get(app)[0] == 200

    for app in LIMITS:
        wait_until(f"{app} responds through {node.name}", lambda app=app: is_serving(app), COPIES_S)


def limits_of_replicas(mesh: Cluster) -> dict[str, set[tuple[int, int, int]]]:
    """Read memory from each replica's control group, disk from its record, and open files from inside the app."""
    found: dict[str, set[tuple[int, int, int]]] = {}
    for node in mesh.nodes:
        folders = folders_under(node.home)
        for replica_id, record in read_records(folders).items():
            facts = read_record(ReplicaFolder(folders.apps / replica_id).run)
            assert record is not None and facts is not None, f"{replica_id} has not started"
            files = (Path(group, name) for group in facts.cgroups for name in ("memory.max", "memory.limit_in_bytes"))
            (memory,) = [int(path.read_text()) for path in files if path.exists()]
            seen = re.search(rb"Max open files +(\d+)", node.get(record.plan.app, "/proc/self/limits")[2])
            assert seen, f"{record.plan.app} does not respond"
            found.setdefault(record.plan.app, set()).add((memory, record.plan.disk_bytes, int(seen[1])))
    return found


def check_apps(mesh: Cluster, node: Daemon) -> None:
    wait_serving(node)
    found = wait_until("the replicas have settled", lambda: limits_of_replicas(mesh))
    assert found == {app: {limits} for app, limits in LIMITS.items()}
    for app, expected in ROLLOUTS.items():
        settings = {each["key"]: each["value"] for each in node.client.get(f"/v1/apps/{app}")["settings"]}
        assert tuple(settings[f"rollout.{key}"] for key in ROLLOUT) == expected
    for app in WITH_VOLUMES:
        assert node.get(app, NOTE)[2] == b"kept"
    port = node.addresses["ingress"].rpartition(":")[2]
    urls = {each["name"]: each["urls"] for each in node.client.get("/v1/apps")["apps"]}
    assert urls["stated"].pop(0) == f"http://{server_homes.DOMAIN}:{port}/"
    assert urls == {app: [f"http://{app}.localhost:{port}/", f"http://127.0.0.1:{port}/apps/{app}/"] for app in LIMITS}
    domains = {each["name"]: each["app"] for each in node.client.get("/v1/domains")["domains"]}
    assert domains == {server_homes.DOMAIN: "stated"}


def check_rows(node: Daemon, added: list[str]) -> None:
    """Read the table as its app, and one row through the index."""
    url = run(node, "apps", "exec", DATABASE, "-n", "--", "printenv", "DATABASE_URL").strip()
    stored = [(number, f"bird {number}", {"eggs": number}) for number in range(1, 501) if number % 5]
    with psycopg.connect(url) as session:
        rows = session.execute("TABLE birds ORDER BY id").fetchall()
        assert (rows[: len(stored)], [name for _, name, _ in rows[len(stored) :]]) == (stored, added)
        session.execute("SET enable_seqscan = off")
        assert session.execute("SELECT id FROM birds WHERE name = 'bird 321'").fetchall() == [(321,)]


def add_row(node: Daemon, name: str) -> None:
    with connect(node, DATABASE) as session:
        session.execute("INSERT INTO birds (name) VALUES (%s)", [name])


def restart_apps(node: Daemon) -> None:
    """Replace every replica, because those that an upgraded daemon has adopted still have what 0.2.0 gave them."""
    for app in LIMITS:
        run(node, "apps", "restart", app)


@pytest.mark.nightly
def test_an_upgrade_keeps_data_limits_and_urls(mesh: Cluster, tmp_path: Path) -> None:
    use_released_version(mesh, tmp_path, THIRD_RELEASE)
    mesh.environment |= environment()
    if postgres_mirror.missing_packages(server_homes.packages_of(THIRD_RELEASE)):
        pytest.skip("needs the packages that the stored mesh has pinned: run `make postgres`")
    mesh_homes.restore(mesh, THIRD_RELEASE, keep_owners=True)
    wait_for_copies(mesh, 3)
    check_apps(mesh, mesh.nodes[0])
    added = ["before the upgrade"]
    add_row(mesh.nodes[1], added[-1])
    addresses = [node.addresses for node in mesh.nodes]
    copies = {path for node in mesh.nodes for path in Home(node.home).postgres.glob("*/work")}
    upgrade_all(mesh)
    assert [node.addresses for node in mesh.nodes] == addresses
    wait_until(
        "either replica acknowledges", lambda: "and on " in mesh.nodes[0].client.get(PATH)["guarantee"], COPIES_S
    )
    assert {path for node in wait_for_copies(mesh, 3) for path in Home(node.home).postgres.glob("*/work")} <= copies
    check_apps(mesh, mesh.nodes[1])
    added.append("after the upgrade")
    add_row(mesh.nodes[2], added[-1])
    restart_apps(mesh.nodes[0])
    for node in mesh.nodes:
        check_apps(mesh, node)
        assert not list(Home(node.home).lost_and_found.iterdir())
        assert "Traceback" not in Home(node.home).daemon_log.read_text()
    check_rows(mesh.nodes[0], added)
    for app in WITH_VOLUMES:
        run(mesh.nodes[0], "volumes", "restore", app, "2")
    check_apps(mesh, mesh.nodes[0])


def test_the_backup_is_restored_with_its_data_limits_and_urls(mesh: Cluster) -> None:
    mesh.environment = environment()
    node = mesh.add()
    run(node, "backup", "restore", str(server_homes.archive_of(THIRD_RELEASE)))
    check_apps(mesh, node)
    add_row(node, "after the restore")
    check_rows(node, ["after the restore"])
