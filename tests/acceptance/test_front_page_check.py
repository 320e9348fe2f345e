"""The front page check of apps whose old replica is not running beside the new one."""

from __future__ import annotations

import json

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster, wait_until

pytestmark = pytest.mark.nightly

PROGRAM = """
import http.server, os

failures = int(os.environ["FAILURES"])

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        global failures
        failures -= 1
        self.send_response(200 if failures < 0 else 500)
        self.send_header("Content-Length", "0")
        self.end_headers()

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


@pytest.mark.parametrize(
    "keys", [{"volumes": {"data": "data"}}, {"autoscale": {"min": 0, "max": 1, "requests": 20, "cooldown": "2s"}}]
)
def test_a_broken_release_is_rolled_back_and_one_that_warms_up_is_kept(tmp_path, keys):
    (tmp_path / "app.py").write_text(PROGRAM)
    manifest = {"name": "shop", "command": "python3 app.py", "env": {"FAILURES": "0"}}
    (tmp_path / "app.yaml").write_text(json.dumps(manifest | keys))
    with scratch() as folder, cluster(folder) as mesh:
        [node] = mesh.start(1)
        first = node.run("deploy", str(tmp_path))
        assert first.status == 0, first.err
        if "autoscale" in keys:
            wait_until("the app is at zero", lambda: not node.client.get("/v1/apps/shop")["placed"], 180)
        broken = node.run("apps", "set", "shop", "env.FAILURES=1000", "rollout.deadline=15s")
        assert "the front page returns 500" in broken.err
        assert (broken.status, broken.err.count("; rolled back to release 1\n"), node.get("shop")[0]) == (1, 1, 200)
        warming = node.run("apps", "set", "shop", "env.FAILURES=5")
        assert (warming.status, node.get("shop")[0]) == (0, 200), warming.err
