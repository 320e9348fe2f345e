"""The stored mesh of the second release, which uses every feature, is upgraded node by node.

The checks hold at any date, so they leave out what expires: certificates, sign-ins, metrics and incomplete uploads.
"""

from __future__ import annotations

import re
import signal
from pathlib import Path
from typing import Any

import psycopg
import pytest

from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL
from tests.acceptance import test_old_homes as old_homes
from tests.acceptance.test_released_mesh import mesh as mesh
from tests.acceptance.test_released_mesh import upgrade, use_released_version
from tests.e2e import task_faults
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.groups import get, put
from tests.e2e.s3_double import S3Double
from tests.e2e.shards import wait_placed
from tests.old_versions import SECOND_RELEASE
from tests.providers.double import NO_PROVIDERS
from tests.tools import backup_homes, homes, mesh_homes, s3_homes, sql_homes
from tests.tools.mesh_homes import NAMES, WORKER

RELEASED_LEVEL = 21
ROLE = f"app_{WORKER}"

TASKS = {
    *("alerts", "autoscaling", "backups", "domains", "keeper", "metrics", "replica events", "shards", "sleep"),
    *("CDN", "CDN purge process", "export process", "export destinations", "tracing"),
    *("remote copies", "remote reports", "remote settings", "refusal events", "WebRTC"),
}


def rows(node: Daemon, sql: str, role: str, *parameters: str) -> Any:
    return node.client.post("/v1/db/query", {"sql": sql, "role": role, "parameters": parameters})["rows"]


def levels(mesh: Cluster) -> set[int]:
    return {node.status()["mesh"]["feature_level"] for node in mesh.nodes}


def write(node: Daemon, key: str) -> None:
    """Store a file and a row. Both can be sent again, because released nodes hold an election after a short stall."""

    def is_stored() -> bool:
        put(node, "files", key, key.encode() + homes.noise(20_000))
        rows(node, "INSERT INTO tasks SELECT $1::text EXCEPT SELECT task FROM tasks", ROLE, key)
        return True

    wait_until(f"{node.name} accepts writes", is_stored)


def check_data(node: Daemon, written: list[str]) -> None:
    """Read the files, tables and SQL objects through this node, without changing them."""
    mesh_homes.check(node)
    with connect(node) as session:
        for query, expected in (*homes.SHARDED_ROWS.items(), *sql_homes.STORED):
            assert session.execute(query.encode()).fetchall() == expected, query
    assert {task for (task,) in rows(node, "TABLE tasks", ROLE)} == {"count herons", *written}
    assert [get(node, "files", key) for key in written] == [key.encode() + homes.noise(20_000) for key in written]


def check_settings(node: Daemon) -> None:
    read = node.client.get
    second, box = read("/v1/nodes/n2"), read("/v1/nodes/box")
    assert (second["zone"], second["labels"]["disk"], box["url"]) == ("zone-n2", "ssd", homes.HOSTED_URL)
    assert read("/v1/nodes/n1")["api_url"] == f"https://{homes.API_NAME}"
    domains = {each["name"]: each["app"] for each in read("/v1/domains")["domains"]}
    assert domains == {homes.SITE_DOMAIN: "site", mesh_homes.DOMAIN: "whereami"}
    (files,) = [bucket for bucket in read("/v1/buckets")["buckets"] if bucket["name"] == "files"]
    assert (files["quota_bytes"], files["expiry"][0]["prefix"]) == (mesh_homes.QUOTA_BYTES, "scratch/")
    assert [token["scopes"] for token in read("/v1/tokens")["tokens"] if token["name"] == "laptop"] == [["read"]]
    assert rows(node, "SELECT count(*) FROM kept", "reader") == [[2]]
    assert [instance["name"] for instance in read("/v1/db/instances")["instances"]] == [homes.INSTANCE]
    assert [sorted(shard["pinned"]) for shard in read("/v1/db/shards")["shards"] if shard["name"]] == [list(NAMES)]
    assert read(f"/v1/apps/{s3_homes.APP}/removal")["effects"]["buckets"] == [s3_homes.APP_BUCKET]


def check_worker(node: Daemon) -> None:
    wait_until("the worker runs", lambda: node.client.get(f"/v1/apps/{WORKER}")["healthy"])
    word, url = backup_homes.run(node, "apps", "exec", WORKER, "--", "printenv", "WORD_0", "DATABASE_URL").splitlines()
    assert word == homes.SECRETS["WORD_0"]
    with psycopg.connect(url) as session:
        assert ("count herons",) in session.execute("TABLE tasks").fetchall()


def check_features(mesh: Cluster, remote: S3Double) -> None:
    """Use each feature's stored data. Some of these checks change it, so they can run only once."""
    first, second, third = mesh.nodes
    wait_placed(first, mesh.nodes)
    check_settings(first)
    check_worker(second)
    sql_homes.check_sql_objects(third)
    backup_homes.check_backups(first)
    old_homes.check_site(second)
    old_homes.check_providers(first, keeper=first.name)
    old_homes.check_telemetry(third)
    old_homes.check_s3_objects(second)
    old_homes.check_website(third)
    old_homes.check_app_with_bucket(second)
    old_homes.check_remote(first, remote)
    for node in mesh.nodes:
        assert not list(Home(node.home).lost_and_found.iterdir())
        log = Home(node.home).daemon_log.read_text()
        assert log.count("Traceback") == log.count("\nInjectedFault")


@pytest.mark.deadline(600)
def fail_background_tasks(mesh: Cluster) -> None:
    """Inject an exception into each optional task, and wait until `status` names them all."""
    for node in mesh.nodes:
        node.signal_daemon(signal.SIGUSR1)

    def are_named() -> bool:
        warnings = "\n".join(warning for node in mesh.nodes for warning in node.status()["warnings"])
        assert not TASKS - set(re.findall("task '(.*)' failed with InjectedFault", warnings))
        return True

    wait_until("status names the failed tasks", are_named)


def test_every_feature_survives_a_rolling_upgrade_and_a_fault_in_its_tasks(mesh: Cluster, tmp_path: Path) -> None:
    use_released_version(mesh, tmp_path, SECOND_RELEASE)
    mesh.environment |= NO_PROVIDERS
    written: list[str] = []
    with s3_homes.remote_double() as remote:
        mesh_homes.restore(mesh, SECOND_RELEASE)
        for node, other in zip(mesh.nodes, [*mesh.nodes[1:], mesh.nodes[0]], strict=True):
            assert levels(mesh) == {RELEASED_LEVEL}
            upgrade(node, **task_faults.environment(tmp_path / "faults"))
            wait_until("all nodes see each other", lambda: all(mesh.alive(each) == 3 for each in mesh.nodes))
            for writer in (node, other):
                written.append(f"after-{node.name}-through-{writer.name}")
                write(writer, written[-1])
            for reader in (node, other):
                check_data(reader, written)
        wait_until("the feature level is raised", lambda: levels(mesh) == {FEATURE_LEVEL})
        fail_background_tasks(mesh)
        check_data(mesh.nodes[1], written)
        check_features(mesh, remote)


@pytest.mark.nightly
def test_every_feature_keeps_its_data_if_all_nodes_are_upgraded_at_once(mesh: Cluster) -> None:
    mesh.environment = dict(NO_PROVIDERS)
    with s3_homes.remote_double() as remote:
        mesh_homes.restore(mesh, SECOND_RELEASE)
        wait_until("the feature level is raised", lambda: levels(mesh) == {FEATURE_LEVEL})
        for node in mesh.nodes:
            check_data(node, [])
        check_features(mesh, remote)
