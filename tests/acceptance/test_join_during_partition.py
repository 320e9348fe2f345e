"""A one-use token that ten nodes use at once admits exactly one, also during a network partition.

Five nodes in network namespaces are split three to two, with five joiners on each side. The leader is in the minority,
which can commit nothing, and does not know yet that it has been replaced.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from mesh.names import node_id_of
from mesh.security.invite import decode_token
from tests.e2e.cluster import Done, wait_until
from tests.e2e.namespaces import MESH_PORT, NetworkCluster, Resident, missing, network_cluster
from tests.e2e.partitions import quorum

MISSING = missing()
pytestmark = [
    pytest.mark.nightly,
    pytest.mark.root,
    pytest.mark.skipif(bool(MISSING), reason=f"cuts in network namespaces: {MISSING}"),
]

NODES = 5
JOINERS_A_SIDE = 5


@pytest.fixture
def mesh() -> Iterator[NetworkCluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with network_cluster(folder) as made:
            made.add()
            made.join_all(NODES - 1)
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def members(node: Resident) -> set[str]:
    return {str(row["name"]) for row in node.client.get("/v1/nodes")["nodes"]}


def all_join(joiners: list[Resident], token: str) -> list[Done]:
    with ThreadPoolExecutor(len(joiners)) as pool:
        return list(pool.map(lambda one: one.join(token, "--listen", f"{one.host.address}:{MESH_PORT}"), joiners))


@pytest.mark.nightly
def test_a_one_use_token_used_by_ten_on_both_sides_of_a_cut_admits_exactly_one(mesh: NetworkCluster) -> None:
    nodes = list(mesh.nodes)
    wait_until("all vote", lambda: all(len(quorum(node)["voters"]) == NODES for node in nodes))
    wait_until("all see all", lambda: all(mesh.alive(node) == NODES for node in nodes))
    leader = next(node for node in nodes if node is mesh.leader())
    token = leader.run("invite", "--uses", "1").out.strip()
    named = {node_id_of(pin.public_key) for pin in decode_token(token).pins}
    # Whoever joins on the other side needs a member there that the token names.
    other = next(node for node in nodes if node.status()["node"]["id"] not in named)
    minority, majority = [leader, other], mesh.rest(leader, other)
    joiners = mesh.strangers(2 * JOINERS_A_SIDE)
    with_few, with_many = joiners[:JOINERS_A_SIDE], joiners[JOINERS_A_SIDE:]
    mesh.cut([*minority, *with_few], [*majority, *with_many])

    ends = all_join(joiners, token)
    refused, decided = ends[:JOINERS_A_SIDE], ends[JOINERS_A_SIDE:]
    assert [end.status for end in refused] == [5] * JOINERS_A_SIDE, [end.err for end in refused]
    assert sorted(end.status for end in decided) == [0] + [4] * (JOINERS_A_SIDE - 1), [end.err for end in decided]
    assert all("used up" in end.err for end in decided if end.status == 4)
    assert all(end.err.count("\n") == 1 for end in ends if end.status != 0), [end.err for end in ends]
    (admitted,) = (joiner for joiner, end in zip(with_many, decided, strict=True) if end.status == 0)

    mesh.heal()
    belong = {*(node.name for node in nodes), admitted.name}
    for node in [*nodes, admitted]:
        wait_until("all agree", lambda node=node: members(node) == belong)
    again = all_join(with_few, token)
    assert [end.status for end in again] == [4] * JOINERS_A_SIDE, [end.err for end in again]
    assert all("used up" in end.err for end in again)
    assert all(members(node) == belong for node in nodes)
