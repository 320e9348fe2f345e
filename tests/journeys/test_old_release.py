"""Starting the current version on a state directory in the format of the first release.

This fixture is a single node. The stored three-node meshes would dial the default ports, where a real node may listen.
"""

from __future__ import annotations

import fcntl
import os
import tarfile
from collections.abc import Iterator

import pytest

from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.groups import get, put
from tests.e2e.sample_app import worked
from tests.tools import homes, mesh_homes

FIXTURE = homes.HOMES / "level-12-917ca027f7.tar.xz"


@pytest.fixture
def old_node(new_mesh: Cluster) -> Iterator[Daemon]:
    """The unpacked node. Its id is fixed and names its control groups, so simultaneous test runs take turns."""
    node = new_mesh.new_node("n1")
    homes.give_key(node.home)
    with tarfile.open(FIXTURE) as archive:
        archive.extractall(node.home, filter="tar")
    homes.claim(node.home)
    lock = os.open("/sys/fs/cgroup", os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield node
    finally:
        new_mesh.stop()
        os.close(lock)


def test_an_upgraded_node_has_its_app_secrets_rows_and_files_and_can_shard_a_table(old_node: Daemon) -> None:
    worked(old_node.up())
    mesh_homes.check(old_node)
    wait_until("the feature level is raised", lambda: old_node.status()["mesh"]["feature_level"] == FEATURE_LEVEL)
    put(old_node, "files", "new.txt", b"after the upgrade")
    assert get(old_node, "files", "new.txt") == b"after the upgrade"
    homes.convert_kept([old_node])
    assert not list(Home(old_node.home).lost_and_found.iterdir())
