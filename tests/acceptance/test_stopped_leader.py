"""A leader stands still while another one takes its place: its SQL sessions go on, and tell nothing of the past."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.sql import ask, psql

READ = "SELECT value FROM kept"


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.mark.default_timing
def test_rows_that_another_leader_has_changed_meanwhile_are_not_read_at_the_old_one(mesh: Cluster) -> None:
    nodes = mesh.start(3)
    leader = mesh.leader()
    other = next(node for node in nodes if node is not leader)
    ask(leader, "CREATE TABLE kept (value int); INSERT INTO kept VALUES (1)")
    url = leader.run("db", "url").out.strip()
    assert psql(url, READ) == "1\n"
    assert leader.pid is not None
    os.kill(leader.pid, signal.SIGSTOP)
    try:
        wait_until("another one leads", lambda: other.run("db", "query", "UPDATE kept SET value = 2").status == 0)
        reading = subprocess.Popen(["psql", url, "-qAt", "-c", READ], stdout=subprocess.PIPE, text=True)
        with pytest.raises(subprocess.TimeoutExpired):
            reading.wait(1)  # it has to ask, and there is nobody to be asked
    finally:
        os.kill(leader.pid, signal.SIGCONT)
    assert reading.communicate()[0] == "2\n"
