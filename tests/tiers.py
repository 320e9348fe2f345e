"""Test tiers: which tests a run includes, and at what size.

    make quick   tests without the `slow` or `soak` mark
    make test    tests without the `soak` mark
    make soak    all tests, at full size

A test that starts a node, a database server, a sandbox or a pool of processes is `slow`. Long seed ranges, repeats and
attack runs are `soak`. On a parametrized test, `soak_except("a", "b")` marks every case as `soak` unless its id matches
one of these regular expressions. `sized` gives a test a smaller input outside `make soak`.
"""

from __future__ import annotations

import os
import re
from typing import NoReturn, TypeVar

import pytest

T = TypeVar("T")

FULL_SIZE = "FREECLOUD_TEST_FULL_SIZE"
"""The environment variable that `pytest --full-size` sets, so that child processes see it too."""

SLOW_FOLDERS = ("tests/acceptance/", "tests/browser/", "tests/conformance/clients/", "tests/unit/scheduler_runtime/")
SLOW_FIXTURES = frozenset({"postgres"})


def sized(default: T, *, full: T) -> T:
    """Return `full` under `make soak`, and `default` in the other tiers."""
    return full if os.environ.get(FULL_SIZE) else default


def simulator_seeds() -> int:
    """Return how many seeds the simulator's tests run. SIM_SEEDS overrides the tier."""
    return int(os.environ.get("SIM_SEEDS") or sized(6, full=100))


def assign_tier(item: pytest.Item) -> None:
    """Add the marks that follow from a test's folder, its fixtures and `soak_except`."""
    if item.nodeid.startswith(SLOW_FOLDERS) or SLOW_FIXTURES.intersection(getattr(item, "fixturenames", ())):
        item.add_marker(pytest.mark.slow)
    if kept := item.get_closest_marker("nightly_except"):
        case = item.name.partition("[")[2].removesuffix("]")
        if not any(re.search(pattern, case) for pattern in kept.args):
            item.add_marker(pytest.mark.nightly)


def requires_data() -> bool:
    return os.environ.get("FREECLOUD_REQUIRE_DATA") == "1"


def missing_data(reason: str) -> NoReturn:
    """Skip a test or module that lacks git history or outside test data. Fail if FREECLOUD_REQUIRE_DATA=1."""
    __tracebackhide__ = True  # the list of skipped tests names the caller
    if requires_data():
        pytest.fail(f"{reason} (FREECLOUD_REQUIRE_DATA=1)", pytrace=False)
    pytest.skip(reason, allow_module_level=True)
