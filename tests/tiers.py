"""Test tiers: which tests a run includes, and at what size. CONTRIBUTING.md says what belongs in each tier.

Every test is in exactly one tier, and `pytest --tier NAME` selects it. The marks `integration`, `nightly` and `soak`
choose a tier, and a test's own mark overrides that of its file. An unmarked test is in the tier `test` if it is in one
of `TEST_FOLDERS` and is not `slow`. Otherwise it is in `integration`.

On a parametrized test, `nightly_except("a", "b")` marks every case as `nightly` unless its id matches one of these
regular expressions. `sized` gives a test a smaller input outside `make soak`.
"""

from __future__ import annotations

import os
import re
from typing import NoReturn

import pytest

TIERS = ("test", "integration", "nightly", "soak")

FULL_SIZE = "FREECLOUD_TEST_FULL_SIZE"
"""The environment variable that `pytest --full-size` sets, so that child processes see it too."""

TEST_FOLDERS = ("tests/unit/", "tests/sim/", "tests/fuzz/", "tests/journeys/")
SLOW_FOLDERS = ("tests/acceptance/", "tests/browser/", "tests/conformance/clients/", "tests/unit/scheduler_runtime/")
SLOW_FIXTURES = frozenset({"postgres"})

MISSING_DATA = "missing data: "
MISSING_IN_KERNEL = "not available in this kernel or file system: "


def sized[T](default: T, *, full: T) -> T:
    """Return `full` under `make soak`, and `default` in the other tiers."""
    return full if os.environ.get(FULL_SIZE) else default


def simulator_seeds() -> int:
    """Return how many seeds the simulator's tests run. SIM_SEEDS overrides the tier."""
    return int(os.environ.get("SIM_SEEDS") or sized(6, full=100))


def add_implied_marks(item: pytest.Item) -> None:
    """Add the marks that follow from a test's folder, its fixtures and `nightly_except`."""
    if item.nodeid.startswith(SLOW_FOLDERS) or SLOW_FIXTURES.intersection(getattr(item, "fixturenames", ())):
        item.add_marker(pytest.mark.slow)
    if kept := item.get_closest_marker("nightly_except"):
        case = item.name.partition("[")[2].removesuffix("]")
        if not any(re.search(pattern, case) for pattern in kept.args):
            item.add_marker(pytest.mark.nightly)


def tier_of(item: pytest.Item) -> str:
    for node in item.iter_parents():
        if marked := [mark.name for mark in node.own_markers if mark.name in TIERS]:
            return max(marked, key=TIERS.index)
    return "test" if item.nodeid.startswith(TEST_FOLDERS) and not item.get_closest_marker("slow") else "integration"


def requires_data() -> bool:
    return os.environ.get("FREECLOUD_REQUIRE_DATA") == "1"


def missing_data(reason: str) -> NoReturn:
    """Skip a test or module that lacks git history or outside test data. Fail if FREECLOUD_REQUIRE_DATA=1."""
    __tracebackhide__ = True  # the list of skipped tests names the caller
    if requires_data():
        pytest.fail(f"{reason} (FREECLOUD_REQUIRE_DATA=1)", pytrace=False)
    pytest.skip(MISSING_DATA + reason, allow_module_level=True)


def missing_in_kernel(reason: str) -> NoReturn:
    """Skip a test that needs something which no package can provide, such as a newer Landlock or control groups."""
    __tracebackhide__ = True
    pytest.skip(MISSING_IN_KERNEL + reason)


def refuse_skip(report: pytest.TestReport | pytest.CollectReport) -> None:
    """Turn a skip into a failure if FREECLOUD_REQUIRE_PROGRAMS=1, unless data or a feature of the kernel is missing."""
    if os.environ.get("FREECLOUD_REQUIRE_PROGRAMS") != "1" or not report.skipped or hasattr(report, "wasxfail"):
        return
    reason = report.longrepr[2].removeprefix("Skipped: ")
    if not reason.startswith((MISSING_DATA, MISSING_IN_KERNEL)):
        report.outcome, report.longrepr = "failed", f"may not skip with FREECLOUD_REQUIRE_PROGRAMS=1: {reason}"
