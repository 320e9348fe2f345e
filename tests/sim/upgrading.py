"""A rolling upgrade under faults: `python -m tests.sim.upgrading --seeds N`; `--seed N` replays one with its trace.

The program from before files founds a mesh (`mixed_versions`). While clients work and faults strike, one host after the
other gets today's, on the disk that the old one left. Every checker of an ordinary seed is on, and sees both programs:
equal entries, results and digests at each index, linearizable registers, nothing acknowledged lost. Beyond that: in a
lull old and new have to get on together; files are refused for as long as an old node is a member, and taken
afterwards, into groups; and in the end one host gets the old program back, which has to stop with "upgrade" and leave
the disk good for today's.

Left out are faults by which a node loses its memory, workloads other than `WORKLOADS`, and apps that outlive an
upgrade.
"""

from __future__ import annotations

import argparse
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from typing import Any

from consensus.groups import SLOTS
from consensus.ledger.ledger_entries import LEDGER, ForPart, Proposal
from consensus.log.disk import NoSpace
from mesh.errors import DiskError, RefusedError, UpgradeNeeded
from storage.index.index_entries import MakeBucket
from storage.index.indexes import slot_of
from storage.objects import service as files
from tests.sim.checkers.violation import Violation
from tests.sim.client import Answer
from tests.sim.faults.director import Director
from tests.sim.history import Outcome
from tests.sim.mixed_versions import TODAY, MixedCluster, before_files
from tests.sim.network import CALM
from tests.sim.node import Node
from tests.sim.options import Options, draw
from tests.sim.simulation import BOOTSTRAP_S_MAX, LIVENESS_S_MAX, Report, Simulation
from tests.sim.workloads.objects import Objects, bucket_of, for_files

FORGETTING = ("clone", "lost_disk", "lying_fsync", "majority_lost", "old_state", "rot")
WORKLOADS = ("apps", "bursts", "handover", "invites", "membership", "reconfiguration", "registers", "tokens")

STAGE_STEPS = 1_500
"""Between two upgrades, at most."""

LULL_ENTRIES = 20
LULL_S_MAX = 240.0
"""What has struck before lasts as long as it would have."""

SESSIONS_OF_ONE = 6
ASK_EVERY_S = 0.5
BUCKET = "after-the-upgrade"


@dataclass(slots=True)
class Upgraded(Report):
    """What came of a seed, and how much of it was mixed."""

    seen: Counter[str] = field(default_factory=Counter)


def options_of(seed: int) -> Options:
    """Those of an ordinary seed, with what both programs can do; there is no seed without crashes and cuts."""
    drawn = draw(seed)
    # A bound that only today's program has: so low that it would show if it did not wait for its feature level.
    ledger = replace(drawn.constants.ledger, sessions_per_node=SESSIONS_OF_ONE) if seed % 2 else drawn.constants.ledger
    return replace(
        drawn,
        constants=replace(drawn.constants, ledger=ledger),
        faults=tuple(sorted({"crash", "partition", *drawn.faults} - set(FORGETTING))),
        workloads=tuple(name for name in drawn.workloads if name in WORKLOADS),
        follow_apps=False,
        slots=(slot_of(BUCKET), SLOTS[slot_of(BUCKET) % len(SLOTS)]),
    )


def takes_files(node: Node) -> bool:
    """What the product's own check says on this node's ledger."""
    asker: Any = SimpleNamespace(_ledger=node)
    try:
        files.Files.check_level(asker, files.FEATURE_LEVEL)
    except RefusedError:
        return False
    return node.state.mesh is not None


class Upgrading(Simulation):
    """The phases of one run."""

    cluster: MixedCluster

    def __init__(self, options: Options) -> None:
        super().__init__(options)
        self.cluster = MixedCluster(options)
        self.director = Director(self.cluster.world)
        self.seen: Counter[str] = Counter()
        self._rng = self.cluster.world.random("upgrades")

    def run(self, report: Report) -> None:
        world = self.cluster.world
        everybody = frozenset(world.hosts)
        self.cluster.bootstrap(BOOTSTRAP_S_MAX)
        self.director.begin()
        self._begin_workloads()
        self._roll()
        self._stage()
        self.director.stop()
        world.network.options = CALM
        world.calm(everybody)
        self._wait("files to be taken everywhere", lambda: all(self._takes_files(name) for name in world.hosts))
        self._use_files()
        self._settle(world.agenda.now, everybody, report)
        self._check_ends()
        self._go_back(self._rng.choice(list(world.hosts)))
        self._settle(world.agenda.now, everybody, report)
        self._agree_on_members(everybody)
        self.cluster.groups.settle(everybody, self._run_until, LIVENESS_S_MAX)
        self._check_histories(report)

    def _roll(self) -> None:
        """Nobody waits until the last one is well again: that is for the faults to decide."""
        world, log = self.cluster.world, self.cluster.oracle.newest.log
        first, *others = self._rng.sample(list(world.hosts), len(world.hosts))
        self._stage()
        world.install(first, TODAY, down_s=self._rng.uniform(0.1, 1.0))
        began, rests_before = log.last, self._rng.choice(others)
        for name in others:
            if name == rests_before:
                self._lull()
            self._stage()
            world.install(name, TODAY, down_s=self._rng.uniform(0.1, 1.0))
        self.seen["entries agreed on while mixed"] = log.last - began
        self.seen["messages across"] = world.crossed

    def _lull(self) -> None:
        """No new fault until both kinds have got on together: else two that never understand each other would pass."""
        world, struck = self.cluster.world, self.director.struck
        self.director.stop()
        world.network.options = CALM
        wanted = self.cluster.oracle.newest.log.last + LULL_ENTRIES

        def has_got_on(name: str) -> bool:
            node = self.cluster.node(name)
            return node is not None and node.state.applied >= wanted

        self._wait("old and new to get on together", lambda: all(map(has_got_on, world.hosts)), LULL_S_MAX)
        world.network.options = self.options.network
        self.director = Director(world)
        self.director.struck = struck
        self.director.begin()

    def _stage(self) -> None:
        """Let things be as they are for a while, and ask for files again and again."""
        world = self.cluster.world
        end, steps = world.agenda.now + self._rng.uniform(2.0, 6.0), world.agenda.steps + STAGE_STEPS
        while world.agenda.now < end and world.agenda.steps < steps:
            self._run_until(world.agenda.now + ASK_EVERY_S)
            self._check_ends()
            old = [name for name, program in world.programs.items() if program is not TODAY]
            new = [host.name for host in world.alive() if host.name not in old]
            for name in new if old else ():
                if self._takes_files(name):
                    raise Violation("mixed", f"{name} takes files while {old[0]} cannot read them")
                self.seen["files refused"] += 1
            for host in world.alive() if old and new else ():
                if host.process is not None and host.process.leads():
                    self.seen[f"looks at which {'an old' if host.name in old else 'a new'} node led"] += 1

    def _takes_files(self, name: str) -> bool:
        node = self.cluster.node(name)
        return node is not None and takes_files(node)

    def _use_files(self) -> None:
        """Objects beside the other workloads for a moment; then one bucket that has to be there."""
        cluster, world = self.cluster, self.cluster.world
        objects = Objects(world, cluster.clients)
        self.workloads.append(objects)
        objects.begin(["c1o", "c2o"])
        self._run_until(world.agenda.now + 2.0)
        for workload in self.workloads:
            workload.stop()
        answers: list[Answer] = []
        while not any(answer.outcome in (Outcome.DONE, Outcome.REFUSED) for answer in answers):
            if len(answers) > 10:
                raise Violation("mixed", f"no bucket is made after the upgrade: {answers[-1]}")
            self._make_bucket(answers)
        self._wait("the bucket to be everywhere", lambda: all(self._has_bucket(name) for name in world.hosts))

    def _make_bucket(self, answers: list[Answer]) -> None:
        world, before = self.cluster.world, len(answers)
        host = self._rng.choice(world.alive())
        node, entry = self.cluster.node(host.name), for_files(MakeBucket(BUCKET, BUCKET))
        assert node is not None
        group = node.of_slot(slot_of(BUCKET))
        world.later(host, 0.0, lambda: group.propose(entry, self.options.request_s, answers.append))
        self._wait("an answer about the bucket", lambda: len(answers) > before)

    def _has_bucket(self, name: str) -> bool:
        node = self.cluster.node(name)
        state = None if node is None else node.of_slot(slot_of(BUCKET)).state
        return state is not None and state.is_in_sync and bucket_of(state, BUCKET) is not None

    def _check_ends(self) -> None:
        """A node that took its own disk for damaged would learn everything anew, and nobody would miss anything."""
        for name, error in self.cluster.world.ends:
            if not isinstance(error, DiskError) and error.stable_code != NoSpace.code:
                raise Violation("mixed", f"{name} ended with {error.stable_code}: {error}")

    def _go_back(self, name: str) -> None:
        world, log = self.cluster.world, self.cluster.oracle.newest.log
        proposals = {index: agreed.payload for index, agreed in log.entries.items() if agreed.kind == "normal"}
        unknown = min(at for at, each in proposals.items() if isinstance(LEDGER.decode(each, Proposal).entry, ForPart))
        world.ends.clear()
        self.cluster.look_away_from_old()
        world.install(name, before_files(), down_s=0.1)

        def has_ended() -> bool:
            node = self.cluster.node(name)
            if node is not None and node.state.applied >= unknown:
                raise Violation("mixed", f"the old program on {name} has come by entry {unknown}")
            return bool(world.ends)

        self._wait(f"the old program on {name} to stop", has_ended)
        who, error = world.ends[0]
        if who != name or not isinstance(error, UpgradeNeeded) or "upgrade" not in error.hint:
            raise Violation("mixed", f"with the old program on {name}, {who} ended with {error.stable_code}: {error}")
        self.seen[f"the old one stopped at: {error.what}"] += 1
        world.install(name, TODAY, down_s=0.1)
        world.ends.clear()
        self._wait(f"{name} to be back", lambda: self._has_bucket(name))
        self._check_ends()

    def _wait(self, what: str, done: Callable[[], bool], bound_s: float = LIVENESS_S_MAX) -> None:
        agenda = self.cluster.world.agenda
        end = agenda.now + bound_s
        while not done():
            if agenda.now > end:
                raise Violation("liveness", f"{bound_s:.0f} s of calm were too short for {what}")
            self._run_until(agenda.now + 0.05)


def upgrade(seed: int) -> Upgraded:
    """Run one seed; what a checker found, or a core raised, is reported. Raises `NoHistory`."""
    simulation = Upgrading(options_of(seed))
    report = Upgraded(seed, seen=simulation.seen)
    told = ""
    try:
        simulation.run(report)
    except Violation as violation:
        report.checker, report.failure = violation.checker, str(violation)
    except Exception as error:  # as what one program cannot read of the other
        report.checker, report.failure = "raised", f"{type(error).__name__}: {error}"
        told = traceback.format_exc()
    simulation.tell(report)
    report.trace = f"{simulation.options.text()}\n{simulation.cluster.world.trace.text()}{told}"
    return report


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.upgrading", description=__doc__)
    parser.add_argument("--seeds", type=int, default=100)
    parser.add_argument("--first", type=int, default=1)
    parser.add_argument("--seed", type=int, help="replay this one alone, with its trace")
    arguments = parser.parse_args()
    seeds = range(arguments.first, arguments.first + arguments.seeds) if arguments.seed is None else [arguments.seed]
    began, failed, seen = time.monotonic(), 0, Counter[str]()
    for seed in seeds:
        report = upgrade(seed)
        seen.update(report.seen)
        seen.update({"faults": sum(report.struck.values()), "requests done": report.outcomes["done"]})
        if arguments.seed is not None:
            print(report.trace)
        if report.failure:
            failed += 1
            print(f"FAILED seed {seed}: {report.failure}", flush=True)
    print(f"{len(seeds)} seeds in {time.monotonic() - began:.0f} s, {failed} failed")
    for what, count in sorted(seen.items()):
        print(f"{count:>9} {what}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
