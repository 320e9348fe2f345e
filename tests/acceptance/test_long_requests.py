"""A request that outlasts the node's own timeout, because its app sets `http.timeout`."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.meshes import scratch
from tests.acceptance.shared.test_http_settings import PROGRAM, request
from tests.e2e.cluster import cluster, wait_until


@pytest.mark.nightly
def test_a_stopping_replica_finishes_a_request_within_the_apps_timeout(tmp_path):
    (tmp_path / "app.py").write_text(PROGRAM)
    (tmp_path / "app.yaml").write_text("name: slow\ncommand: python3 app.py\nenv: {MODE: fine}\nhttp: {timeout: 2m}\n")
    with scratch() as folder, cluster(folder) as mesh, ThreadPoolExecutor(1) as pool:
        (folder / "n1").mkdir(mode=0o700)
        (folder / "n1" / "freecloud.toml").write_text("[limits]\nhttp_answer_s = 1\n")
        node = mesh.add()
        assert node.run("deploy", str(tmp_path)).status == 0
        answer = pool.submit(request, node, "slow", "/sleep/15")
        wait_until("the app has the request", lambda: "sleeping" in node.run("apps", "logs", "slow").out)
        assert node.run("apps", "scale", "slow", "--replicas", "0").status == 0
        assert answer.result() == (200, "", "slow-1")
