"""Claim: a daemon killed at any system call recovers everything that it acknowledged.

Crash points are drawn from the writing system calls of startup (first boot and restart), join, deploy, compaction and
upload, a fifth from each. A kill counts only if the daemon died at that call. The daemon then restarts on the same
state directory. It must serve requests, commit writes, and have every acknowledged secret, token, release and object.
Two scenarios run at once. `--count` is the number of kills, and `--only` selects a phase. No other system is compared,
because their guarantees differ.
"""

from __future__ import annotations

import random
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import cycle, islice
from pathlib import Path
from subprocess import TimeoutExpired
from threading import Event

from bench.harness import Claim, Figure, Run, main
from bench.meshes import scratch
from bench.samples import NotMeasuredError
from tests.e2e.crash_points import Compaction, Deploy, FirstStart, Join, Restart, Scenario, Struck, Upload
from tests.e2e.strace import Point, has_strace

MOMENTS: dict[str, tuple[type[Scenario], ...]] = {
    "start-up": (FirstStart, Restart),
    "join": (Join, Join),
    "deploy": (Deploy, Deploy),
    "compaction": (Compaction, Compaction),
    "upload": (Upload, Upload),
}
"""Two scenarios each, played side by side in homes of their own: what one waits for leaves the processor to others."""

SEED = "crash-points"

AT_ONCE = 2

TRIES = 3
"""A call of that number is not made every time: the daemon's threads share the work as it comes."""


def measure(run: Run) -> None:
    if not has_strace():
        raise NotMeasuredError("strace is not installed, or may not trace here")
    with scratch() as folder, ThreadPoolExecutor(AT_ONCE) as pool, ExitStack() as ending:
        series = Series(run, folder)
        ending.callback(series.halt.set)
        under_way = {
            moment: [
                pool.submit(series.strikes, scenario, turn, _share(run.count, moment, turn))
                for turn, scenario in enumerate(MOMENTS[moment])
            ]
            for moment in run.parts
        }
        for moment, parts in under_way.items():
            try:
                outcomes = [outcome for part in parts for outcome in part.result()]
            except AssertionError as error:  # not even a run without a kill succeeded
                run.skip(f"{moment}: {error}")
                continue
            failures = sum(isinstance(outcome, Exception) for outcome in outcomes)
            basis = f"of {len(outcomes)} kills at a call"
            run.figure(Figure(f"broken promises, {moment}", failures, "", basis, target=1, counted=True))


def _share(count: int, moment: str, turn: int) -> int:
    """How many of all kills fall into this scenario of this moment."""
    kills = len(range(list(MOMENTS).index(moment), count, len(MOMENTS)))
    return len(range(turn, kills, len(MOMENTS[moment])))


@dataclass(frozen=True, slots=True)
class Series:
    """Plays scenarios, each in a folder of its own, until it is told to halt."""

    run: Run
    folder: Path
    halt: Event = field(default_factory=Event)

    def strikes(self, scenario: type[Scenario], turn: int, count: int) -> list[Struck | Exception]:
        """This many deaths at a call; after one that found something, the next happen in a new home.

        What was found stays on the disk, to be looked at.

        Args:
            turn: 0 or 1: of the points in random order, this scenario takes every second one.
        """
        rng = random.Random(f"{SEED} {scenario.name}")
        played, points = self._prepared(scenario)
        order = rng.sample(points, len(points))[turn::AT_ONCE]
        outcomes: list[Struck | Exception] = []
        try:
            for point in islice(cycle(order), TRIES * count):
                try:
                    struck = played.strike(point)
                except (AssertionError, TimeoutExpired) as error:
                    outcomes.append(error)
                    played.stop()
                    kept = shutil.move(played.folder, tempfile.mkdtemp(prefix="fc-broken-"))
                    self.run.note(f"{scenario.name}: {point}: {error}; what it left: {kept}")
                    played, _ = self._prepared(scenario)
                else:
                    outcomes += [struck] if struck.died else []
                    self.run.note(f"{len(outcomes)} of {count}: {struck}")
                if len(outcomes) == count or self.halt.is_set():
                    break
        finally:
            played.stop()
        return outcomes

    def _prepared(self, scenario: type[Scenario]) -> tuple[Scenario, list[Point]]:
        played = scenario(Path(tempfile.mkdtemp(dir=self.folder)))
        points = played.points()
        self.run.note(f"{scenario.name}: {len(points)} writing calls")
        return played, points


CLAIM = Claim("crash_points", __doc__ or "", measure, smoke=8, full=200, parts=tuple(MOMENTS))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
