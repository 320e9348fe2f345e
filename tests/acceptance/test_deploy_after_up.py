"""A deploy that comes before a replica has its files back after `down` and `up`."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster
from tests.e2e.scribe_app import Scribe
from tests.tools.restic import require_restic

pytestmark = pytest.mark.deadline(600)


@pytest.mark.nightly
def test_a_deploy_keeps_the_data_of_a_replica_that_is_still_being_prepared(tmp_path: Path) -> None:
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        node = mesh.start(1)[0]
        app = Scribe(node, tmp_path, "blog")
        app.deploy("build: sleep 6")
        app.ask("insert", "blog.db", "first")
        app.ask("put", "pictures/cat.png", "cat")
        app.must("down")
        shutil.rmtree(node.home / "builds" / "blog")  # the replica must repeat its slow build
        assert node.up().status == 0

        output = app.deploy()
        assert (app.ask("rows", "blog.db"), app.ask("get", "pictures/cat.png")) == (["first"], "cat")
        assert "blog has written data in" in output
