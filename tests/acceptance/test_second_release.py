"""The stored mesh of the second release, which uses every feature, opens whole.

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
from tests.acceptance.test_released_mesh import levels
from tests.acceptance.test_released_mesh import mesh as mesh
from tests.e2e import task_faults
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.s3_double import S3Double
from tests.e2e.shards import wait_placed
from tests.old_versions import SECOND_RELEASE
from tests.providers.double import NO_PROVIDERS
from tests.tools import backup_homes, homes, mesh_homes, s3_homes, sql_homes
from tests.tools.mesh_homes import NAMES, WORKER

ROLE = f"app_{WORKER}"

TASKS = {
    *("alerts", "autoscaling", "backups", "domains", "keeper", "metrics", "replica events", "shards", "sleep"),
    *("CDN", "CDN purge process", "export process", "export destinations", "tracing"),
    *("remote copies", "remote reports", "remote settings", "refusal events", "WebRTC"),
}


def rows(node: Daemon, sql: str, role: str, *parameters: str) -> Any:
    return node.client.post("/v1/db/query", {"sql": sql, "role": role, "parameters": parameters})["rows"]


def check_data(node: Daemon) -> None:
    """Read the files, tables and SQL objects through this node, without changing them."""
    mesh_homes.check(node)
    with connect(node) as session:
        for query, expected in (*homes.SHARDED_ROWS.items(), *sql_homes.STORED):
            assert session.execute(query.encode()).fetchall() == expected, query
    assert rows(node, "TABLE tasks", ROLE) == [["count herons"]]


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


def fail_background_tasks(mesh: Cluster) -> None:
    """Inject an exception into each optional task, and wait until `status` names them all."""
    for node in mesh.nodes:
        node.signal_daemon(signal.SIGUSR1)

    def are_named() -> bool:
        warnings = "\n".join(warning for node in mesh.nodes for warning in node.status()["warnings"])
        assert not TASKS - set(re.findall("task '(.*)' failed with InjectedFault", warnings))
        return True

    wait_until("status names the failed tasks", are_named)


@pytest.mark.deadline(600)
def test_every_feature_survives_the_upgrade_and_a_fault_in_its_tasks(mesh: Cluster, tmp_path: Path) -> None:
    mesh.environment = NO_PROVIDERS | task_faults.environment(tmp_path / "faults")
    with s3_homes.remote_double() as remote:
        mesh_homes.restore(mesh, SECOND_RELEASE)
        wait_until("the feature level is raised", lambda: levels(mesh) == {FEATURE_LEVEL})
        for node in mesh.nodes:
            check_data(node)
        fail_background_tasks(mesh)
        check_data(mesh.nodes[1])
        check_features(mesh, remote)
