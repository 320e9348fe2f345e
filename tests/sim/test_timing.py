"""The patient timing profile, alone and beside the default one."""

from dataclasses import replace

import pytest

from gossip.members import MemberState
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, NODES, Writes, leaders_of, options
from tests.sim.options import FILES_FROM, TABLES_FROM, draw
from tests.sim.simulation import simulate
from tests.tiers import sized

MIXES = [NODES, ("n1",), ("n1", "n2", "n3"), ("n2", "n3", "n4", "n5")]


def run_for(cluster, seconds):
    cluster.world.agenda.run_until(cluster.world.agenda.now + seconds)


def calm_mesh(patient_nodes):
    cluster = Cluster(replace(options(1), patient_nodes=patient_nodes))
    cluster.bootstrap(BOOTSTRAP_S)
    run_for(cluster, 2)
    return cluster


@pytest.mark.parametrize(("patient_nodes", "keeps_leading"), [((), False), (NODES, True)])
def test_only_a_patient_leader_outlasts_a_stall(patient_nodes, keeps_leading):
    cluster = calm_mesh(patient_nodes)
    (leader,) = before = leaders_of(cluster)
    cluster.world.freeze(cluster.world.hosts[leader])
    run_for(cluster, 1.2)
    cluster.world.thaw(cluster.world.hosts[leader])
    run_for(cluster, 5)
    assert (leaders_of(cluster) == before) is keeps_leading


@pytest.mark.parametrize("patient_nodes", MIXES)
def test_mixed_profiles_keep_a_live_leader_and_replace_a_silent_one(patient_nodes):
    cluster = calm_mesh(patient_nodes)
    (leader,) = before = leaders_of(cluster)
    run_for(cluster, 20)
    assert leaders_of(cluster) == before
    others = frozenset(NODES) - {leader}
    for other in others:
        cluster.world.network.cut(leader, other)
        cluster.world.network.cut(other, leader)
    assert Writes(cluster, "after the cut", 10).wait() == others
    run_for(cluster, 10)
    assert leader not in leaders_of(cluster)
    assert {view[leader] for view in cluster.gossip_views(others).values()} == {MemberState.DOWN.value}


@pytest.mark.slow
@pytest.mark.parametrize("offset", range(sized(1, full=40)))
@pytest.mark.parametrize("first", [7, FILES_FROM, TABLES_FROM], ids=["apps", "files", "tables"])
def test_mixed_profiles_pass_every_checker_under_faults(first, offset):
    drawn = draw(first + offset)
    constants = replace(drawn.constants, heartbeat_s=0.15, election_s_min=0.5, election_s_max=1.0)
    patient_nodes = tuple(f"n{number}" for number in range(1 + offset % 2, drawn.nodes + 1, 2))
    assert not simulate(replace(drawn, constants=constants, patient_nodes=patient_nodes)).failure
