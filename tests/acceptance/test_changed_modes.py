"""chmod, chown and touch on a state directory leave the node its vote."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.e2e.cluster import cluster

CHANGE = "chmod -R go-rw . && chown -R $(id -u) . && find . -exec touch -c {} +"


@pytest.mark.soak
def test_a_lone_node_restarts_with_quorum_after_its_file_modes_and_times_changed() -> None:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as mesh:
            node = mesh.add()
            subprocess.run(["chmod", "go-rw", node.home / "place"], check=True)  # while it runs
            assert node.run("down").status == 0
            subprocess.run(CHANGE, shell=True, check=True, cwd=node.home)
            restarted = node.up()
            assert restarted.status == 0, restarted.err
            assert not [notice for notice in restarted.json["notices"] if "copied" in notice]
            assert node.run("db", "query", "CREATE TABLE t (n int)").status == 0
    finally:
        shutil.rmtree(folder, ignore_errors=True)
