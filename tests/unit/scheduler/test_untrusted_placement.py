"""Which replicas and runs are placed on untrusted and hosted nodes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.records import ReleaseState
from gossip.members import MemberState
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, Resources
from scheduler.planning.filters import UNTRUSTED_REPLICAS_MAX
from tests.unit.scheduler.cluster import Cluster, Machine, member

WEB = Manifest("web", "serve", replicas=3)
PINNED = Manifest("web", "serve", hosted=True, constraints=(("hosted", "true"),))


@pytest.fixture
def cluster() -> Cluster:
    """Return a mesh of n1 (trusted), n2 (untrusted) and n3 (hosted)."""
    made = Cluster()
    made.join(member(1))
    made.join(member(2, trusted=False))
    hosted = member(3, trusted=False, labels={"hosted": "true"})
    made.hosted.add(made.join(hosted))
    return made


def node(number: int) -> NodeId:
    return member(number).node_id


def places(cluster: Cluster, app: str = "web") -> list[str]:
    return sorted(cluster.facts.members[each.node].name for each in cluster.of(app))


def reasons(cluster: Cluster) -> str:
    return "\n".join(reason.text for reason in cluster.plan().reasons)


@pytest.mark.parametrize(
    ("manifest", "expected"),
    [
        (WEB, {"n1"}),
        (replace(WEB, untrusted=True), {"n1", "n2", "n3"}),
        (replace(WEB, hosted=True), {"n1", "n3"}),
        (replace(WEB, untrusted=True, exclusive=True, replicas=1), {"n1"}),
        (PINNED, {"n3"}),
    ],
)
def test_replicas_spread_over_the_nodes_that_the_manifest_allows(cluster, manifest, expected):
    for number in (2, 3):  # what they claim must not attract other apps
        cluster.machines[node(number)] = Machine(cpus=4096, memory_bytes=1 << 60)
    cluster.deploy(manifest)
    cluster.settle()
    assert set(places(cluster)) == expected


def test_replicas_leave_when_a_new_release_withdraws_the_permission(cluster):
    cluster.deploy(replace(WEB, untrusted=True))
    cluster.settle()
    cluster.deploy(WEB)
    cluster.settle()
    assert places(cluster) == ["n1"] * 3


def test_a_node_with_a_fraction_of_a_cpu_gets_a_new_release(cluster):
    cluster.machines[node(3)] = Machine(cpus=0.25, memory_bytes=512 << 20)
    for release in (1, 2):
        cluster.deploy(PINNED)
        cluster.settle()
        assert (cluster.state("web"), [each.release for each in cluster.of("web")]) == (ReleaseState.STABLE, [release])


def test_memory_is_not_shared_with_the_replica_that_is_replaced(cluster):
    cluster.machines[node(3)] = Machine(memory_bytes=200 << 20)
    for _ in range(2):
        cluster.deploy(PINNED)
        cluster.settle()
    assert "n3 has 72Mi of memory free" in reasons(cluster)


def test_a_node_without_a_sandbox_takes_one_app(cluster):
    cluster.machines[node(3)] = Machine(sandbox="none")
    cluster.deploy(replace(PINNED, replicas=2))
    cluster.settle()
    cluster.deploy(replace(PINNED, name="other"))
    assert "n3 has no sandbox, so it runs only one app, and already runs web" in reasons(cluster)
    assert places(cluster) == ["n3", "n3"]


def test_an_untrusted_node_takes_a_bounded_number_of_replicas(cluster):
    tiny = Resources(cpu=0.01, memory_bytes=1 << 20, disk_bytes=1 << 20)
    cluster.deploy(replace(PINNED, replicas=UNTRUSTED_REPLICAS_MAX + 1, resources=tiny))
    cluster.settle()
    assert len(cluster.of("web")) == UNTRUSTED_REPLICAS_MAX


def test_the_release_command_of_an_app_pinned_to_a_hosted_node_runs_on_a_trusted_one(cluster):
    cluster.deploy(replace(PINNED, release_command="migrate"))
    cluster.act()
    assert [run.node for run in cluster.runs.of("web").runs] == [node(1)]


def test_constraints_that_a_trusted_node_meets_apply_to_the_release_command(cluster):
    cluster.join(member(4, labels={"hosted": "true"}), Machine(load_percent=100))
    cluster.deploy(replace(PINNED, release_command="migrate"))
    cluster.act()
    assert [run.node for run in cluster.runs.of("web").runs] == [node(4)]


def test_a_deploy_pinned_to_a_node_that_it_does_not_allow_fails_at_once_and_says_why(cluster):
    cluster.machines[node(2)].state = MemberState.DOWN
    cluster.deploy(replace(PINNED, hosted=False))
    cluster.act()
    assert "n3 is a hosted node, and the manifest sets neither" in cluster.facts.apps["web"].reason
