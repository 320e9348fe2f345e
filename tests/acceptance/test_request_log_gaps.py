"""`apps logs --requests` names the nodes whose requests it lacks, and follows a node through its restart."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster, wait_until

pytestmark = pytest.mark.nightly


def test_a_dead_node_is_named_and_a_restarted_one_is_followed(tmp_path: Path) -> None:
    (tmp_path / "site").mkdir()
    (tmp_path / "site" / "app.yaml").write_text("name: web\ncommand: python3 -m http.server $PORT\nreplicas: 3\n")
    with scratch() as folder, cluster(folder) as mesh:
        _, new, third = mesh.start(3)
        done = new.run("deploy", str(tmp_path / "site"))
        assert done.status == 0, done.err
        wait_until("the app answers", lambda: new.get("web")[0] == 200)

        with new.begin("apps", "logs", "web", "--requests", "--follow", "--lines", "1") as follower:
            try:
                assert " n2 127.0.0.1 GET / 200 " in follower.stdout.readline()
                for _ in range(3):
                    third.get("web", "/before")
                assert all(" n3 127.0.0.1 GET /before " in follower.stdout.readline() for _ in range(3))
                third.kill_daemon()
                assert "n3: cannot get requests from this node" in follower.stderr.readline()
                assert third.up().status == 0
                wait_until("its ingress serves again", lambda: third.get("web")[0] == 200)
                assert " n3 127.0.0.1 GET / " in follower.stdout.readline()
            finally:
                follower.terminate()
