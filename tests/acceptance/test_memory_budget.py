"""A fresh trusted node stays within its memory budget. `bench/idle.py` measures it with an app and SQL too."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.idle import TARGET_MB, parts_of, use_every_port
from bench.processes import resident_mb
from tests.e2e.cluster import Cluster, cluster


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-"))
    folder.chmod(0o711)
    with cluster(folder / "mesh") as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def test_a_fresh_node_stays_within_its_memory_budget(mesh: Cluster) -> None:
    for node in mesh.start(3):
        use_every_port(node)
        memory_mb = {pid: resident_mb(pid) for pid in parts_of(node)}
        assert node.pid in memory_mb
        assert sum(memory_mb.values()) < TARGET_MB, memory_mb
