"""A stopped app and its stored settings, across a killed node and a backup."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.sample_app import PROGRAM, worked

MANIFEST = """
name: web
command: python3 app.py
autoscale: {min: 0, max: 2, requests: 10}
cron: [{name: long, schedule: "* * * * *", command: sleep 500}]
"""


@pytest.mark.nightly
def test_a_stop_ends_cron_runs_and_survives_a_restart_and_a_restore(tmp_path: Path) -> None:
    (tmp_path / "web").mkdir()
    (tmp_path / "web" / "app.py").write_text(PROGRAM)
    (tmp_path / "web" / "app.yaml").write_text(MANIFEST)
    archive = str(tmp_path / "backup")
    with scratch() as folder, cluster(folder / "old") as old, cluster(folder / "new") as new:
        old.environment = new.environment = {"FREECLOUD_BACKUP_PASSPHRASE": "correct horse battery staple"}
        (node,) = old.start(1)

        def runs() -> list[tuple[str, str]]:
            return [(each["state"], each["detail"]) for each in node.client.get("/v1/apps/web/runs")["runs"]]

        worked(node.run("deploy", str(tmp_path / "web")))
        worked(node.run("apps", "set", "web", "env.MODE=live"))
        wait_until("the job runs", lambda: ("running", "") in runs(), 90)
        worked(node.run("apps", "stop", "web"))
        wait_until("the job is stopped", lambda: ("failed", "was stopped with the app") in runs())
        node.kill_daemon()
        worked(node.up())
        worked(node.run("backup", "create", archive))
        (restored,) = new.start(1)
        worked(restored.run("backup", "restore", archive))
        for each in (node, restored):
            assert each.get("web")[0] == 503
            shown = each.client.get("/v1/apps/web")
            assert shown["stopped"] and not shown["placed"] and not each.status()["alerts"]
        worked(restored.run("apps", "start", "web"))
        worked(restored.run("deploy", str(tmp_path / "web")))
        assert restored.get("web")[2] == b"live"
