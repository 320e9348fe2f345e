"""The figures of the endurance run: availability, latency, and the growth of memory, disk use and open files."""

from __future__ import annotations

import shutil
import statistics
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise

from bench.endurance.clients import Request
from bench.harness import Figure, Run
from bench.processes import PROC, own_mib, processes
from bench.samples import NotMeasuredError, percentile
from tests.e2e.internet import Node

SLOPE_S_MIN = 1200.0
SQL_PROCESS = "query.process"


@dataclass(frozen=True, slots=True)
class Outage:
    """A round of faults, from their start until the mesh was fully healthy again."""

    name: str
    faults: int
    began: float
    repaired: float
    recovered: float

    def overlaps(self, request: Request) -> bool:
        return self.began <= request.ended and request.began <= self.recovered

    def excuses(self, request: Request) -> bool:
        """Return whether a read may be stale because it could reach a PostgreSQL primary that had just resumed."""
        return request.store == "PostgreSQL" and f"pause of {request.node}" in self.name and self.overlaps(request)


@dataclass(frozen=True, slots=True)
class Sample:
    at: float
    values: dict[tuple[str, str], float]  # by name and unit

    def __str__(self) -> str:
        return ", ".join(f"{name} {value:.0f}" for (name, _), value in self.values.items())


def sample(node: Node) -> Sample:
    daemon = node.pid
    assert daemon is not None, f"the daemon of {node.name} has exited"
    pids = {"daemon": daemon}
    for process in processes().values():
        if process.parent == daemon and SQL_PROCESS in process.words:
            pids["SQL process"] = process.pid
    values = {("disk use", "MiB"): shutil.disk_usage(node.home).used / 2**20}
    for name, pid in pids.items():
        with suppress(OSError, NotMeasuredError):  # a child has ended since it was listed
            values[f"memory of the {name}", "MiB"] = own_mib(pid)
            values[f"open files of the {name}", "files"] = len(list((PROC / f"{pid}/fd").iterdir()))
    return Sample(time.time(), values)


def slope_per_hour(points: Sequence[tuple[float, float]]) -> float | None:
    """Fit a line to the second half of (time, value) points, when caches have filled. Return None if it is short."""
    warm = [point for point in points if point[0] >= (points[0][0] + points[-1][0]) / 2]
    if warm[-1][0] - warm[0][0] < SLOPE_S_MIN:
        return None
    return 3600 * statistics.linear_regression(*zip(*warm, strict=True)).slope


def report_growth(run: Run, samples: Sequence[Sample]) -> None:
    for name, unit in samples[-1].values:
        points = [(each.at, each.values[name, unit]) for each in samples if (name, unit) in each.values]
        slope = slope_per_hour(points)
        trend = "too short for a trend" if slope is None else f"{slope:+.1f} an hour in the second half"
        run.figure(Figure(f"n1: {name}", points[-1][1], unit, f"{points[0][1]:.0f} at the start; {trend}"))


def longest_pause(requests: Sequence[Request]) -> float:
    """Return the longest time without an acknowledged write."""
    times = [each.ended for each in requests if each.operation == "write" and not each.error]
    times += [min(each.began for each in requests), max(each.began for each in requests)]
    return max(later - earlier for earlier, later in pairwise(sorted(times)))


def report_requests(run: Run, requests: Sequence[Request], outages: Sequence[Outage]) -> None:
    """Report all balanced requests against the targets, and then by the number of faults and by store."""
    balanced = [each for each in requests if each.balanced]
    _report(run, "all requests", balanced, (99.9, 0.1, 500))

    def faults_during(request: Request) -> int:
        return max((each.faults for each in outages if each.overlaps(request)), default=0)

    for count, name in enumerate(("between faults", "with one fault", "with two faults")):
        if chosen := [each for each in balanced if faults_during(each) == count]:
            _report(run, name, chosen)
    for store in sorted({each.store for each in balanced}):
        chosen = [each for each in balanced if each.store == store]
        _report(run, store, chosen)
        run.figure(Figure(f"{store}: longest pause", longest_pause(chosen), "s", "between acknowledged writes"))


def _report(run: Run, name: str, requests: Sequence[Request], targets: Sequence[float | None] = (None,) * 3) -> None:
    """Availability is the share of seconds, counted for each store, in which no request that started then failed."""
    failed = [each for each in requests if each.error]
    seconds, bad = (len({(each.store, int(each.began)) for each in chosen}) for chosen in (requests, failed))
    basis = f"{bad} of {seconds} s with a failure"
    run.figure(Figure(f"{name}: availability", 100 * (1 - bad / seconds), "%", basis, targets[0], at_least=True))
    basis = f"{len(failed)} of {len(requests)}"
    run.figure(Figure(f"{name}: error rate", 100 * len(failed) / len(requests), "%", basis, targets[1]))
    p99_s = percentile([each.ended - each.began for each in requests], 0.99)
    run.figure(Figure(f"{name}: latency", 1000 * p99_s, "ms", "p99, with the failed requests", targets[2]))
