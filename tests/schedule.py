"""How a run is spread over workers and nightly parts, by the durations in tests/durations.tsv.

A group is what one worker runs in one piece: a test file, or a folder whose tests share a mesh. The longest groups
start first. `pytest --record-durations` updates the lines of the files that it ran.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path

import pytest
from xdist.scheduler import LoadScopeScheduling

from scheduler.runtimes.capacity import node_capacity
from tests.e2e.isolation import can_be_apart
from tests.tiers import TIERS

DURATIONS = Path(__file__).with_name("durations.tsv")
HEADER = "# Seconds that each file takes in each tier, on two cores. `pytest --record-durations` writes this file.\n"

UNMEASURED_S = {"test": 0.05, "integration": 5.0, "nightly": 30.0, "soak": 30.0}
UNMEASURED_FILE_S_MAX = 600.0
"""The estimate for each test of a file that has no recorded duration, and its limit for files with many cases."""

NIGHTLY_PARTS = 12
"""The matrix in .github/workflows/nightly.yml has the same number."""

WORKER_BYTES = {"test": 1 << 30, "integration": 3 << 29}
WORKERS_MAX = 8
"""Every worker imports all test files, so more workers than this save no time."""

ONE_MESH = (
    "tests/journeys/",
    "tests/acceptance/shared/",
    "tests/acceptance/postgres/",
    "tests/browser/",
    "tests/acceptance/typescript_sdk/",
)
"""The tests of each of these folders share a mesh, so one worker runs them."""

MACHINE_WIDE = frozenset({"acceptance", "browser", "e2e", "scheduler_runtime", "test_http_ws.py", "test_programs.py"})
"""Folders and files whose daemons listen on the default ports."""

Durations = dict[tuple[str, str], float]
"""Seconds by tier and test file."""


def file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


def group_of(nodeid: str) -> str:
    return next((folder for folder in ONE_MESH if nodeid.startswith(folder)), file_of(nodeid))


def read_durations(path: Path = DURATIONS) -> Durations:
    rows = (line.split("\t") for line in path.read_text().splitlines() if not line.startswith("#"))
    return {(tier, file): float(seconds) for tier, seconds, file in rows}


def write_durations(durations: Durations, path: Path = DURATIONS) -> None:
    keys = sorted(durations, key=lambda key: (TIERS.index(key[0]), key[1]))
    path.write_text(HEADER + "".join(f"{tier}\t{durations[tier, file]:.1f}\t{file}\n" for tier, file in keys))


def file_seconds(tests: Iterable[tuple[str, str]], durations: Durations) -> Counter[str]:
    """Return the expected duration of each file, given the tier and the id of every test."""
    seconds: Counter[str] = Counter()
    for (tier, file), count in Counter((tier, file_of(nodeid)) for tier, nodeid in tests).items():
        seconds[file] += durations.get((tier, file), min(count * UNMEASURED_S[tier], UNMEASURED_FILE_S_MAX))
    return seconds


def longest_first(items: list[pytest.Item], seconds: Mapping[str, float]) -> list[pytest.Item]:
    """Order the groups by their duration, and keep the order within each."""
    groups: Counter[str] = Counter()
    for file, taken in seconds.items():
        groups[group_of(file)] += taken
    return sorted(items, key=lambda item: (-groups[group_of(item.nodeid)], group_of(item.nodeid)))


def split_into_parts(seconds: Mapping[str, float], count: int) -> list[dict[str, float]]:
    """Divide files into parts of about equal duration. The files of one group may land in different parts."""
    parts: list[dict[str, float]] = [{} for _ in range(count)]
    for file in sorted(seconds, key=lambda file: (-seconds[file], file)):
        min(parts, key=lambda part: sum(part.values()))[file] = seconds[file]
    return parts


def worker_count(tier: str, cores: int, memory_bytes: int) -> int:
    """Return how many workers suit a machine.

    Unit tests keep a core busy, and the journeys get a worker beside them. Tests with daemons wait half of their time.
    """
    wanted = cores + 1 if tier == "test" else 2 * cores
    return max(1, min(wanted, memory_bytes // WORKER_BYTES.get(tier, WORKER_BYTES["integration"]), WORKERS_MAX))


def workers_here(tier: str) -> int:
    capacity = node_capacity()  # which respects a container's limits
    return worker_count(tier, math.ceil(capacity.cpus), capacity.memory_bytes)


class GroupScheduling(LoadScopeScheduling):
    """Give each group to one worker, in the order of collection.

    Without a network namespace for each worker, daemons on the default ports would collide, so their files form one
    group. The tests of partitions make networks of their own.
    """

    def _split_scope(self, nodeid: str) -> str:
        file = file_of(nodeid)
        machine_wide = MACHINE_WIDE.intersection(file.split("/")) and not file.endswith("/test_partitions.py")
        return "daemons" if machine_wide and not can_be_apart() else group_of(nodeid)


class DurationRecorder:
    """The plug-in behind `--record-durations`. A file with a failed or skipped test keeps its line, if it has one."""

    def __init__(self, tier: str) -> None:
        self.tier = tier
        self.seconds: Counter[str] = Counter()
        self.incomplete: set[str] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.seconds[file_of(report.nodeid)] += report.duration
        if not report.passed:
            self.incomplete.add(file_of(report.nodeid))

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        measured = {(self.tier, file): taken for file, taken in self.seconds.items()}
        complete = {key: taken for key, taken in measured.items() if key[1] not in self.incomplete}
        durations = measured | read_durations() | complete
        write_durations({key: taken for key, taken in durations.items() if (session.config.rootpath / key[1]).exists()})
