"""A first mesh of two machines, by the messages alone: what is refused says what to type instead."""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e import namespaces
from tests.e2e.cluster import Done, wait_until
from tests.e2e.namespaces import NetworkCluster, network_cluster

MISSING = namespaces.missing()


@pytest.fixture
def mesh() -> Iterator[NetworkCluster]:
    if MISSING:
        pytest.skip(MISSING)
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with network_cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def told_to_listen_at(refused: Done) -> str:
    found = re.search(r"--listen (\S+:\d+)", refused.err)
    assert found, refused.err
    return found[1]


@pytest.mark.soak
def test_a_mesh_that_began_on_one_machine_takes_in_others_once_it_listens_to_them(mesh: NetworkCluster) -> None:
    first, second, third = mesh.strangers(3)
    assert first.up().status == 0
    invited = first.run("invite")
    assert "the token works only on this machine" in invited.err
    refused = second.join(invited.out.strip())
    assert (refused.status, "--listen" in refused.err, refused.err.count("\n")) == (5, True, 1), refused

    assert first.run("down").status == 0
    assert first.up("--listen", f"{first.host.address}:6700").status == 0
    invited = first.run("invite", "--uses", "2")
    assert invited.err == ""
    refused = second.join(invited.out.strip())
    assert refused.status == 2, refused
    assert told_to_listen_at(refused) == f"{second.host.address}:6700"
    for node in (second, third):
        joined = node.join(invited.out.strip(), "--listen", f"{node.host.address}:6700")
        assert joined.status == 0, joined.err
    wait_until("all see all", lambda: all(mesh.alive(node) == 3 for node in mesh.nodes))
