"""Plans for a mesh with a hosted node that sleeps."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.sleep import LastReport, Phase, SleepRecord
from consensus.ledger.records import ReleaseState
from gossip.members import MemberState
from scheduler.manifest.manifest import AppKind, Manifest
from scheduler.planning.model import ClusterView
from tests.unit.scheduler.cluster import Cluster, Machine, member
from tests.unit.scheduler.test_untrusted_placement import PINNED, places

BOX = member(2, trusted=False, labels={"hosted": "true"})
ANYWHERE = Manifest("web", "serve", hosted=True)


class SleepingCluster(Cluster):
    sleep = SleepRecord()

    def view(self) -> ClusterView:
        return replace(super().view(), sleepers={BOX.node_id: self.sleep})

    def enter(self, phase: Phase) -> None:
        healthy = tuple(each.index for each in self.on(BOX.node_id) if each.replica_id in self.health)
        self.sleep = SleepRecord(phase, last=LastReport(healthy=healthy))
        self.machines[BOX.node_id].state = MemberState.ALIVE if phase is Phase.AWAKE else MemberState.AWAY


@pytest.fixture
def cluster() -> SleepingCluster:
    made = SleepingCluster()
    made.join(member(1))
    made.hosted.add(made.join(BOX, Machine(cpus=4096, memory_bytes=1 << 60)))
    return made


def test_a_replica_that_sleeps_stays_and_does_not_hold_up_scaling(cluster: SleepingCluster) -> None:
    cluster.deploy(replace(ANYWHERE, replicas=2))
    cluster.settle()
    cluster.enter(Phase.ASLEEP)
    assert not cluster.plan().entries
    cluster.facts.apps["web"] = replace(cluster.facts.apps["web"], replicas=3, state=ReleaseState.ROLLING)
    cluster.settle()
    assert (places(cluster), cluster.state("web")) == (["n1", "n1", "n2"], ReleaseState.STABLE)


def test_a_deploy_waits_for_the_wake_beyond_its_deadline(cluster: SleepingCluster) -> None:
    cluster.enter(Phase.ASLEEP)
    cluster.deploy(PINNED)
    cluster.act()
    assert places(cluster) == ["n2"]
    cluster.enter(Phase.WAKING)
    cluster.act()
    cluster.now += 2 * PINNED.rollout.deadline_s
    cluster.act()
    assert cluster.state("web") is ReleaseState.ROLLING
    cluster.enter(Phase.AWAKE)
    cluster.settle()
    assert cluster.state("web") is ReleaseState.STABLE


@pytest.mark.parametrize(
    ("phase", "kind", "expected"),
    [(Phase.AWAKE, ANYWHERE.kind, "n2"), (Phase.ASLEEP, ANYWHERE.kind, "n1"), (Phase.AWAKE, AppKind.WORKER, "n1")],
)
def test_a_replica_that_can_run_elsewhere_spends_no_hours(
    cluster: SleepingCluster, phase: Phase, kind: AppKind, expected: str
) -> None:
    cluster.enter(phase)
    cluster.deploy(replace(ANYWHERE, kind=kind))
    cluster.settle()
    assert places(cluster) == [expected]
