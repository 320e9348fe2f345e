"""Many seeds, on all cores: `python -m tests.sim.run --seeds 300 --first 1`, or one: `--seed 17 --trace`.

With `--keep FILE` a run that was interrupted goes on where it was, as long as the code is the same.
"""

from __future__ import annotations

import argparse
import gc
import multiprocessing
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.sim.options import FAULTS, draw
from tests.sim.seed_progress import KeptReports
from tests.sim.simulation import Report, simulate
from tests.sim.steps import Step

PROGRESS_SEEDS = 500
NICER = 10


@dataclass(slots=True)
class Summary:
    """What many seeds came to."""

    seeds: int = 0
    known: int = 0  # of them: by an earlier run of the same code
    failed: list[Report] = field(default_factory=list)
    steps: list[int] = field(default_factory=list)
    struck: Counter[str] = field(default_factory=Counter)
    struck_in: Counter[str] = field(default_factory=Counter)
    deaths: Counter[str] = field(default_factory=Counter)
    outcomes: Counter[str] = field(default_factory=Counter)
    groups: Counter[str] = field(default_factory=Counter)
    ambushed: Counter[str] = field(default_factory=Counter)
    settled_s_max: float = 0.0
    wgl_gave_up: int = 0
    excused: int = 0

    def add(self, report: Report) -> None:
        """Count one seed."""
        self.seeds += 1
        if report.failure:
            self.failed.append(report)
        self.steps.append(report.steps)
        self.struck.update(report.struck)
        self.struck_in.update(fault for fault, times in report.struck.items() if times)
        self.deaths.update(report.deaths)
        self.outcomes.update(report.outcomes)
        self.groups.update(report.groups)
        self.ambushed.update(report.ambushed)
        self.settled_s_max = max(self.settled_s_max, report.settled_s)
        self.wgl_gave_up += report.wgl_gave_up
        self.excused += bool(report.excused)


def run_seed(seed: int) -> Report:
    """One seed."""
    report = simulate(draw(seed))
    report.story = ((), ())  # large, and only needed to compare
    return report


def _begin_worker() -> None:
    """A worker looks for garbage between seeds alone, never at what it has imported, and gives way to all else."""
    os.nice(NICER)
    gc.disable()
    gc.freeze()


def _run_and_collect(seed: int) -> Report:
    report = run_seed(seed)
    gc.collect()
    return report


def run_seeds(
    first: int,
    count: int,
    *,
    processes: int | None = None,
    told: Callable[[Summary, Report], None] | None = None,
    known: Iterable[Report] = (),
) -> Summary:
    """Run these seeds on all cores; the order of results is that of the seeds.

    Args:
        told: Called after each seed, with what all have come to so far.
        known: What is known already of some of them; they are not run again.
    """
    summary = Summary()
    seeds = dict.fromkeys(range(first, first + count))
    for report in known:
        if report.seed in seeds:
            del seeds[report.seed]
            summary.add(report)
            summary.known += 1
    for report in _reports(list(seeds), processes or os.cpu_count() or 1):
        summary.add(report)
        if told is not None:
            told(summary, report)
    return summary


def _reports(seeds: Sequence[int], workers: int) -> Iterator[Report]:
    if workers == 1 or len(seeds) == 1:
        yield from map(run_seed, seeds)
        return
    with multiprocessing.get_context("forkserver").Pool(workers, _begin_worker) as pool:
        yield from pool.imap(_run_and_collect, seeds, chunksize=max(1, min(8, len(seeds) // (4 * workers))))


def tell_progress(summary: Summary, report: Report) -> None:
    """On stderr: each finding at once, and now and then how far it is: 20,000 seeds take an hour."""
    if report.failure:
        print(f"seed {report.seed}: {report.failure}", file=sys.stderr, flush=True)
    if summary.seeds % PROGRESS_SEEDS == 0:
        print(f"{summary.seeds} seeds, {len(summary.failed)} failed", file=sys.stderr, flush=True)


def print_summary(summary: Summary, seconds: float) -> None:
    """The table that `make sim` shows."""
    steps = sorted(summary.steps)
    before = f" ({summary.known} of them were run before, by the same code)" if summary.known else ""
    print(f"{summary.seeds} seeds in {seconds:.1f} s{before}, {summary.seeds - len(summary.failed)} green")
    print(f"steps a seed: least {steps[0]}, median {steps[len(steps) // 2]}, most {steps[-1]}")
    print(f"the slowest core settled in {summary.settled_s_max:.1f} s; wgl gave up on {summary.wgl_gave_up} keys")
    print(f"{summary.excused} seeds ended with a lost majority, which is excused from liveness")
    print("requests: " + ", ".join(f"{count} {what}" for what, count in sorted(summary.outcomes.items())))
    print("deaths: " + ", ".join(f"{count} {what}" for what, count in sorted(summary.deaths.items())))
    print("groups: " + ", ".join(f"{count} {what}" for what, count in sorted(summary.groups.items())))
    if summary.ambushed:
        print("leadership lost: " + ", ".join(f"{summary.ambushed[step.value]} {step.value}" for step in Step))
    print(f"{'fault':<16} {'strikes':>8} {'in seeds':>9}")
    for fault in FAULTS:
        print(f"{fault:<16} {summary.struck[fault]:>8} {summary.struck_in[fault]:>9}")
    for report in summary.failed:
        print(f"FAILED seed {report.seed}: {report.failure}")
    if summary.failed:
        print(f"replay with: python -m tests.sim.run --seed {summary.failed[0].seed} --trace")


def run_and_keep(first: int, count: int, keep: Path, *, processes: int | None) -> Summary:
    """`run_seeds` with what an earlier call has left in this file."""
    with KeptReports(keep) as kept:

        def told(summary: Summary, report: Report) -> None:
            kept.add(report)
            tell_progress(summary, report)

        return run_seeds(first, count, processes=processes, told=told, known=kept.reports)


def replay(seed: int, *, trace: bool) -> int:
    """One seed, with its trace if asked for; the exit status."""
    report = simulate(draw(seed), keep_trace=trace)
    if trace:
        print(report.trace, end="")
    print(f"# seed {seed}: {report.failure or 'green'}")
    print(f"# {report.steps} steps, {report.true_s:.1f} s, trace {report.digest}, requests {report.outcomes}")
    return 1 if report.failure else 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.run", description=__doc__)
    parser.add_argument("--seeds", type=int, default=300)
    parser.add_argument("--first", type=int, default=1)
    parser.add_argument("--seed", type=int, help="replay this one alone")
    parser.add_argument("--trace", action="store_true", help="with --seed: print the options and every change")
    parser.add_argument("--processes", type=int)
    parser.add_argument("--keep", type=Path, help="note each seed in this file, and go on from what is in it")
    arguments = parser.parse_args()
    if arguments.seed is not None:
        return replay(arguments.seed, trace=arguments.trace)
    began = time.monotonic()
    first, seeds, processes = arguments.first, arguments.seeds, arguments.processes
    if arguments.keep is not None:
        summary = run_and_keep(first, seeds, arguments.keep, processes=processes)
    else:
        summary = run_seeds(first, seeds, processes=processes, told=tell_progress)
    print_summary(summary, time.monotonic() - began)
    return 1 if summary.failed else 0


if __name__ == "__main__":
    sys.exit(main())
