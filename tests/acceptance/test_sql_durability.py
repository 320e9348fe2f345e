"""SQL transactions while nodes are killed: every result that a client received agrees with the tables."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, cluster
from tests.e2e.sql_kills import kill_amid_work
from tests.postgres import programs

pytestmark = pytest.mark.nightly


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.skipif(programs() is None, reason="no pgbench here (tests/system-packages.sh)")
def test_no_answer_about_a_transaction_is_wrong_whoever_is_killed(mesh: Cluster) -> None:
    """Six daemons; `python -m bench.sql_durability --full` kills two hundred."""
    mesh.start(3)
    outcome = kill_amid_work(mesh, 6, sessions_every=3)
    assert any(each.cut_off for each in outcome.pgbenches)
    assert outcome.mistakes == []
    assert len(outcome.digests) == 1
