"""Uploads that are acknowledged right after a join survive the loss of the first node."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster, cluster, wait_until
from tests.e2e.groups import BUCKETS, get, put


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def test_uploads_right_after_the_second_node_joins_are_on_its_disk(mesh: Cluster) -> None:
    first = mesh.add()
    old, new = BUCKETS[1], BUCKETS[2]
    first.client.call("PUT", f"/v1/buckets/{old}")
    put(first, old, "alone", os.urandom(100_000))
    files = {(bucket, f"{size}"): os.urandom(size) for bucket in (old, new) for size in (100, 2_500_000)}
    with ThreadPoolExecutor() as pool:
        joining = pool.submit(mesh.add)
        wait_until("the join", lambda: len(first.client.get("/v1/nodes")["nodes"]) == 2, poll_s=0.01)
        first.client.call("PUT", f"/v1/buckets/{new}")
        list(pool.map(lambda name: put(first, *name, files[name]), files))
        second = joining.result()
    first.kill_daemon()
    wait_until("the leader is missed", lambda: second.status()["quorum"]["leader"] is None)
    done = second.run("recover", "--yes", second.status()["mesh"]["id"])
    assert done.status == 0, done.err
    assert [name for name, content in files.items() if get(second, *name) != content] == []
    for size in (3, 100_000):  # the lost node is not waited for
        put(second, new, "recovered", bytes(size))
