"""Millions of inputs to every parser: `python -m tests.fuzz.run --inputs 10000000`; `--grow` finds new ones to keep.

What is looked for: anything raised, an input that takes over 100 ms, memory that grows. What is found is printed as a
bytes literal: it becomes a line of tests/fuzz/inputs, and then a fix.
"""

from __future__ import annotations

import argparse
import gc
import math
import multiprocessing
import os
import random
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from tests.fuzz.corpus import branches, grow, keep, kept
from tests.fuzz.mutations import swollen
from tests.fuzz.targets import TARGETS, Target

SLOW_S = 0.1
GROWTH_MIB_MAX = 64.0
"""Of all targets together. Each has one process for all its inputs, so the smallest leak adds up."""

FLOOR = 0.85
"""Of the branches of each file."""

WARM_UP = 2_000
"""Caches with a bound are filled by then. A shorter run warms up for half of its inputs."""

SWOLLEN_EVERY = 200
FINDINGS_MAX = 5
SHARE_MIN = 0.2
"""Of tries to find new inputs, for a parser that is slow."""


@dataclass(slots=True)
class Found:
    """What all inputs of one target came to."""

    target: str
    inputs: int
    slowest_s: float  # of the processor, at an input's first time
    growth_mib: float
    findings: list[str]
    repeated: int = 0  # took too long at their first time


def resident_mib() -> float:
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def hammer(target: Target, count: int, seed: int) -> Found:
    """So many changes of what is kept; every exception is a finding."""
    rng, inputs = random.Random(f"{target.name}:{seed}"), kept(target)
    found = Found(target.name, 0, 0.0, 0.0, [])
    before = resident_mib()
    for number in range(count):
        if number == min(WARM_UP, count // 2):
            gc.collect()
            before = resident_mib()
        raw = target.another(inputs, rng)
        if number % SWOLLEN_EVERY == 1:
            raw = swollen(rng.choice(inputs), target.swollen_bytes, rng)
        found.inputs += 1
        began = time.thread_time()
        try:
            target.parse(raw)
        except Exception as error:
            found.findings.append(f"{type(error).__name__}: {error}: {raw!r}")
        taken = time.thread_time() - began
        found.slowest_s = max(found.slowest_s, taken)
        found.repeated += taken > SLOW_S
        if taken > SLOW_S and (taken := cpu_s(target, raw)) > SLOW_S:
            found.findings.append(f"{taken:.3f} s: {raw!r}")
        if len(found.findings) >= FINDINGS_MAX:
            break
    gc.collect()
    found.growth_mib = max(0.0, resident_mib() - before)
    return found


def cpu_s(target: Target, raw: bytes) -> float:
    """What this input costs by itself: its first time may have met an import, or a collection of garbage."""
    costs = []
    for _ in range(3):
        began = time.thread_time()
        target.parse(raw)
        costs.append(time.thread_time() - began)
    return min(costs)


def shared_out(inputs: int, seed: int) -> list[tuple[Target, int, int]]:
    """The arguments of `hammer` for each target."""
    shares = sum(target.share for target in TARGETS)
    return [(target, math.ceil(inputs * target.share / shares), seed) for target in TARGETS]


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz.run", description=__doc__)
    parser.add_argument("--inputs", type=int, default=100_000)
    parser.add_argument("--grow", type=int, metavar="TRIES", help="look for inputs to keep, so many tries a target")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    if arguments.grow:
        for target in TARGETS:
            keep(
                target,
                grow(target, round(arguments.grow * max(target.share, SHARE_MIN)), random.Random(arguments.seed)),
            )
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["tests.fuzz.corpus"])
    with context.Pool(maxtasksperchild=1) as pool:
        results = pool.starmap(hammer, shared_out(arguments.inputs, arguments.seed), chunksize=1)
    growth_mib = sum(found.growth_mib for found in results)
    failed = growth_mib > GROWTH_MIB_MAX
    print(f"{'parser':<12}{'inputs':>10}{'slowest':>10}{'repeated':>10}{'growth':>10}  branches by what is kept")
    for target, found in zip(TARGETS, results, strict=True):
        files = branches(target)
        short = [each for each in files if each.taken < FLOOR * each.total]
        failed |= bool(found.findings or short)
        counts = ", ".join(f"{Path(each.file).stem} {each.taken}/{each.total}" for each in files)
        cost = f"{found.slowest_s * 1000:>7.1f} ms{found.repeated:>10}{found.growth_mib:>6.1f} MiB"
        print(f"{target.name:<12}{found.inputs:>10}{cost}  {counts}")
        for finding in found.findings:
            print(f"FOUND {finding}")
        for each in short:
            print(f"  not taken in {each.file}: {' '.join(each.missing)}")
    print(f"memory grew by {growth_mib:.0f} MiB in all; the limit is {GROWTH_MIB_MAX:.0f} MiB")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
