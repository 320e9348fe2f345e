"""A fresh idle node stays under 50 MB. `bench/idle.py` measures its CPU time, and its memory with apps and tables."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.idle import MB_A_MIB, TARGET_MB, parts_of, use_every_port
from bench.processes import pss_mib
from tests.e2e.cluster import Cluster, cluster


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-"))
    folder.chmod(0o711)
    with cluster(folder / "mesh") as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def test_a_fresh_node_uses_less_than_50_mb(mesh: Cluster) -> None:
    for node in mesh.start(3):
        use_every_port(node)
        memory_mb = {pid: MB_A_MIB * pss_mib(pid) for pid in parts_of(node)}
        assert node.pid in memory_mb
        assert sum(memory_mb.values()) < TARGET_MB, memory_mb
