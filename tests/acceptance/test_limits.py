"""A node that is over its limit of memory: outsiders are told, the owner gets in, the mesh goes on."""

from __future__ import annotations

import http.client
import json
from contextlib import closing
from pathlib import Path

from tests.e2e.attackers import ADDRESSES
from tests.e2e.cluster import cluster, wait_until


def test_a_node_short_of_memory_refuses_outsiders_and_nobody_else(tmp_path: Path) -> None:
    home = tmp_path / "mesh" / "n1"
    home.mkdir(parents=True)
    (home / "freecloud.toml").write_text("[limits]\nmemory_mib = 10\n")
    with cluster(tmp_path / "mesh") as mesh:
        short, other = mesh.start(2)
        for source in ADDRESSES:
            outsider = http.client.HTTPConnection(short.addresses["ingress"], timeout=30, source_address=(source, 0))
            with closing(outsider):
                outsider.request("GET", "/", headers={"Host": "web.localhost"})
                answer = outsider.getresponse()
                assert (answer.status, json.load(answer)["code"]) == (503, "limit.memory")
        assert short.status()["limits_hit"]["limit.memory"] == len(ADDRESSES)
        assert any("limits.memory_mib is 10" in warning for warning in short.status()["warnings"])
        assert other.get("web")[0] == 404
        wait_until("both vote", lambda: len(other.status()["quorum"]["voters"]) == 2)
        assert short.run("secrets", "set", "KEY", stdin="value").status == 0
        events = short.run("events").out
        assert "the daemon's memory" in events
        assert "duty.refused" not in events
