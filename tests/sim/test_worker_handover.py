"""A worker with one replica never runs twice while it is deployed, restarted and drained from node to node."""

from __future__ import annotations

from dataclasses import replace

import pytest

from consensus.ledger.features.runs import RestartApp, for_runs
from consensus.ledger.ledger_entries import ChangeMember, Entry, PutRelease
from consensus.ledger.records import Release, ReleaseState
from scheduler.manifest.manifest import AppKind, Manifest, Resources, Rollout, encode_manifest
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, options
from tests.sim.identities import node_id
from tests.sim.workloads.deployments import HEALTH
from tests.tiers import sized

APP = "clock"
STEP_S = 0.02


def _set_draining(name: str, is_draining: bool) -> ChangeMember:
    return ChangeMember(node_id(name), None, None, is_draining, None, None, None, None, None)


class Owner:
    """Changes the worker at random moments, also in the middle of a handover, and counts its processes."""

    def __init__(self, seed: int, rollout: Rollout) -> None:
        self.cluster = Cluster(replace(options(seed), nodes=3, voters=3, drift=0.0, follow_apps=True, faults=()))
        self.world = self.cluster.world
        self.most_at_once = 0
        self.hosts_used: set[str] = set()
        self._rng = self.world.random("owner")
        self._manifest = Manifest(
            APP, "tick", kind=AppKind.WORKER, resources=Resources(cpu=0.01), health=HEALTH, rollout=rollout
        )
        self._releases = 0

    def run(self) -> None:
        self.cluster.bootstrap(BOOTSTRAP_S)
        self._deploy()
        self._watch(5.0)
        self._drain()
        for _ in range(8):
            self._rng.choice((self._deploy, self._restart, self._drain))()
            self._watch(self._rng.expovariate(1 / 2.0))
        self._watch(15.0)

    def running_on(self) -> list[str]:
        return [name for name, host in self.world.hosts.items() for run in host.runs.values() if run.plan.app == APP]

    def _watch(self, seconds: float) -> None:
        agenda = self.world.agenda
        for _ in range(round(seconds / STEP_S)):
            agenda.run_until(agenda.now + STEP_S)
            self.most_at_once = max(self.most_at_once, len(self.running_on()))
            self.hosts_used.update(self.running_on())

    def _deploy(self) -> None:
        self._releases += 1
        release = Release(APP, self._releases, "b" * 64, 1, encode_manifest(self._manifest), "", 0, ())
        self._propose(PutRelease(release, 1))

    def _restart(self) -> None:
        self._propose(for_runs(RestartApp(APP)))

    def _drain(self) -> None:
        for name in self.running_on()[:1]:
            self._propose(_set_draining(name, True))
            self._watch(3.0)
            self._propose(_set_draining(name, False))

    def _propose(self, entry: Entry) -> None:
        host = self.cluster.clients.any_host(self._rng)
        node = self.cluster.node(host.name)
        assert node is not None
        self.world.later(host, 0.0, lambda: node.propose(entry, 5.0, lambda answer: None))


@pytest.mark.parametrize("seed", range(sized(3, full=60)))
def test_the_old_worker_ends_before_the_new_one_starts(seed: int) -> None:
    owner = Owner(seed, Rollout(in_place=True))
    owner.run()
    assert owner.most_at_once == 1 and len(owner.hosts_used) > 1
    assert len(owner.running_on()) == 1
    assert owner.cluster.final_state().apps[APP].state is ReleaseState.STABLE


def test_stated_limits_let_them_overlap() -> None:
    owner = Owner(0, Rollout())
    owner.run()
    assert owner.most_at_once > 1
