"""The stored copies of a part-time node, as `tests.tools.laptop_homes` left them, are enough for a recovery."""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path

import pytest

from mesh.levels import MINIMUM_LEVEL
from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.groups import get
from tests.e2e.standalone import REMOTE, bucket_of, run
from tests.providers.double import NO_PROVIDERS
from tests.tools import homes
from tests.tools.laptop_homes import ALLOWANCE_BYTES, LAPTOPS, NAME


@pytest.mark.nightly
@pytest.mark.parametrize("fixture", sorted(LAPTOPS.glob("*.tar.xz")), ids=lambda path: path.name.partition(".")[0])
def test_a_stored_part_time_node_recovers_the_mesh(fixture: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as mesh:
        mesh.nodes.append(laptop := Daemon(NAME, mesh.folder / NAME, environment=dict(NO_PROVIDERS)))
        homes.give_key(laptop.home, NAME)
        subprocess.run(["tar", "x", "--no-same-owner", "-f", fixture, "-C", laptop.home], check=True)
        homes.claim(laptop.home)
        assert (done := laptop.up()).status == 0, done.err
        assert laptop.client.get(f"/v1/nodes/{NAME}")["part_time"]
        assert "LOST" not in run(laptop, "recover", "--yes", laptop.status()["mesh"]["id"]).out
        if homes.level_of(fixture) < MINIMUM_LEVEL:  # the lost server keeps the mesh at its old level
            assert "`freecloud nodes remove n1`" in laptop.status()["warnings"][0]
            run(laptop, "nodes", "remove", "n1", "--force", laptop.client.get("/v1/nodes/n1")["id"])
            wait_until("the laptop serves", lambda: laptop.run("apps", "list").status == 0)

        with connect(laptop) as session:
            rows = {query: session.execute(query.encode()).fetchall() for query in homes.SHARDED_ROWS}
        assert rows == homes.SHARDED_ROWS
        assert {name: get(laptop, "files", name) for name in homes.FILES} == homes.FILES
        assert bucket_of(laptop, "box")["remote"] == REMOTE and bucket_of(laptop, "box")["size_bytes"] > 0
        assert laptop.client.get("/v1/nodes/box")["traffic"]["allowance_bytes"] == ALLOWANCE_BYTES
        assert [each["name"] for each in laptop.client.get("/v1/services")["services"]] == ["uploaded"]
