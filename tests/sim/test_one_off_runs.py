"""Release commands and cron jobs under crashes, partitions and wrong clocks, with the checks of `checkers.commands`."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from consensus.ledger import apply_apps
from consensus.ledger.features.runs import AppRuns, RestartApp, RestoreRelease, Runs, RunState, SwitchApp, for_runs
from consensus.ledger.ledger_entries import Entry, PutRelease, RemoveApp
from consensus.ledger.records import App, Release, ReleaseState
from scheduler.manifest.manifest import CronJob, Manifest, Resources, encode_manifest
from scheduler.planning import reconcile
from tests.sim.checkers.violation import Violation
from tests.sim.cluster import Cluster
from tests.sim.cut_graphs import BOOTSTRAP_S, options
from tests.sim.faults.director import Director
from tests.sim.workloads.deployments import HEALTH
from tests.tiers import sized

APP = "shop"
FAULTY_S = 130.0
"""Two cron slots or more."""

SETTLE_S_MAX = 240.0

CRASHES = ("crash", "leader_crash", "power_loss")
FAULTS = (
    CRASHES,
    ("leader_crash", "partition", "pause"),
    ("clock_step", "crash", "leader_crash"),
    ("clone", "leader_crash", "lost_disk"),
)


class Story:
    """A mesh whose user keeps deploying, restarting and removing one app while faults strike."""

    def __init__(self, seed: int) -> None:
        faults = FAULTS[seed % len(FAULTS)]
        drawn = replace(options(seed), nodes=3, voters=3, drift=0.0, follow_apps=True)
        self.cluster = Cluster(replace(drawn, faults=faults, fault_gap_s=20.0, outage_s=4.0))
        self.world = self.cluster.world
        self.commands = self.cluster.oracle.instances.commands
        self.commands.may_overlap = "clone" in faults
        self._rng = self.world.random("story")
        self._deploys = 0

    def run(self) -> None:
        agenda, director = self.world.agenda, Director(self.world)
        self.cluster.bootstrap(BOOTSTRAP_S)
        self._deploy("0.5 ok")
        agenda.run_until(agenda.now + 8.0)
        director.begin()
        end = agenda.now + FAULTY_S
        while agenda.now < end:
            self._act()
            agenda.run_until(agenda.now + self._rng.expovariate(1 / 8.0))
        director.stop()
        self.world.calm(frozenset(self.world.hosts))

    def settles(self) -> bool:
        """Check that no run is left unfinished for ever: a good release rolls out once the faults have ended."""
        agenda = self.world.agenda
        end = agenda.now + SETTLE_S_MAX
        agenda.run_until(agenda.now + 5.0)
        bundle = ""
        while agenda.now < end:
            state = self.cluster.final_state()
            app = state.apps.get(APP)
            if app is None or state.releases[APP, app.current].bundle != bundle or app.state is ReleaseState.FAILED:
                bundle = self._deploy("0.5 ok")
            elif app.state is ReleaseState.STABLE:
                return True
            agenda.run_until(agenda.now + 3.0)
        return False

    def _act(self) -> None:
        chance = self._rng.random()
        if chance < 0.08:
            self._propose(RemoveApp(APP))
        elif chance < 0.2:
            self._propose(for_runs(RestartApp(APP)))
        else:
            self._deploy(f"{self._rng.uniform(0.2, 8.0):.1f} {'ok' if self._rng.random() < 0.75 else 'fails'}")

    def _deploy(self, release_command: str) -> str:
        job = CronJob("mail", "* * * * *", f"{self._rng.choice((3, 3, 70))} ok")
        manifest = Manifest(
            APP, "serve", resources=Resources(cpu=0.01), health=HEALTH, release_command=release_command, cron=(job,)
        )
        self._deploys += 1
        bundle = f"{self._deploys:064x}"
        if self.world.alive():
            number = 1 + max((known for app, known in self.cluster.final_state().releases if app == APP), default=0)
            self._propose(PutRelease(Release(APP, number, bundle, 1, encode_manifest(manifest), "", 0, ()), 2))
        return bundle

    def _propose(self, entry: Entry) -> None:
        host = self.cluster.clients.any_host(self._rng)
        if (node := self.cluster.node(host.name)) is not None:
            self.world.later(host, 0.0, lambda: node.propose(entry, 5.0, lambda answer: None))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(sized(3, full=60)))
def test_commands_run_at_most_once_and_before_the_replicas(seed: int) -> None:
    story = Story(seed)
    story.run()
    assert story.settles() or story.cluster.majority_is_lost(frozenset(story.world.hosts))
    assert len(story.commands.all) >= 2


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(sized(1, full=20)))
def test_a_restored_app_runs_without_its_release_command(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client repeats the entry under faults, as a repeated restore does."""
    monkeypatch.setattr(apply_apps, "RESTORE_LEVEL", 0)  # simulated nodes announce a lower level
    story = Story(4 * seed)
    monkeypatch.setattr(story.commands, "check_released", lambda app, bundle: None)  # it ran in the old mesh
    manifest = Manifest(APP, "serve", resources=Resources(cpu=0.01), health=HEALTH, release_command="0.5 ok")
    release = Release(APP, 7, "7" * 64, 1, encode_manifest(manifest), "", 0, ())
    entry = for_runs(RestoreRelease(App(APP, 7, 0, 2, ReleaseState.STABLE, "", 0, 1), release, is_released=True))
    agenda, director = story.world.agenda, Director(story.world)
    story.cluster.bootstrap(BOOTSTRAP_S)
    director.begin()
    for attempt in range(12):
        if attempt == 6:
            director.stop()
            story.world.calm(frozenset(story.world.hosts))
        story._propose(entry)
        agenda.run_until(agenda.now + 5.0)
    state = story.cluster.final_state()
    assert [number for app, number in state.releases if app == APP] == [7] and not story.commands.all
    assert [each.release for each in state.assignments.values() if each.app == APP] == [7, 7]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(sized(1, full=20)))
def test_a_stopped_app_runs_nothing_under_faults_and_returns_with_its_replicas(seed: int) -> None:
    story = Story(4 * seed + seed % 3)
    agenda, director = story.world.agenda, Director(story.world)
    story.cluster.bootstrap(BOOTSTRAP_S)
    assert story.settles()
    story._propose(for_runs(SwitchApp(APP, stop=True)))
    agenda.run_until(agenda.now + 5.0)
    commands = len(story.commands.all)
    director.begin()
    story._deploy("0.5 ok")
    agenda.run_until(agenda.now + 70.0)
    director.stop()
    story.world.calm(frozenset(story.world.hosts))
    agenda.run_until(agenda.now + 10.0)
    assert not [each for each in story.cluster.final_state().assignments.values() if each.app == APP]
    assert len(story.commands.all) == commands
    story._propose(for_runs(SwitchApp(APP, stop=False)))
    assert story.settles()
    assert len([each for each in story.cluster.final_state().assignments.values() if each.app == APP]) == 2


def _forget_slots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(AppRuns, "is_used", lambda self, job, slot_ms: self.active(job) is not None)


def _place_lost_runs_again(monkeypatch: pytest.MonkeyPatch) -> None:
    end = Runs._end

    def reset(self: Runs, entry: Any, context: Any) -> Any:
        result = end(self, entry, context)
        if entry.state is RunState.FAILED and "lost" in entry.detail:
            self._store(replace(self.of(entry.app), attempted=0))
        return result

    monkeypatch.setattr(Runs, "_end", reset)


def _hold_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconcile, "is_held", lambda view, app, manifest: False)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("plant", "checker"),
    [(_forget_slots, "command-once"), (_place_lost_runs_again, "command-once"), (_hold_nothing, "command-first")],
)
def test_the_checks_catch_a_planted_bug(plant: Any, checker: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch)

    def run_stories() -> None:
        for seed in range(0, 80, len(FAULTS)):
            Story(seed).run()

    with pytest.raises(Violation) as caught:
        run_stories()
    assert caught.value.checker == checker
