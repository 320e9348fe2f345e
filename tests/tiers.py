"""Test tiers: which tests a run includes, and at what size.

    make quick   tests without the `slow` or `soak` mark
    make test    tests without the `soak` mark
    make soak    all tests, at full size

A test that starts a node or another server is `slow`. Long seed ranges, repeats and attack runs are `soak`.
"""

from __future__ import annotations

import os
from typing import NoReturn, TypeVar

import pytest

T = TypeVar("T")

FULL_SIZE = os.environ.get("FREECLOUD_TEST_SIZE") == "full"

SLOW_FOLDERS = ("tests/acceptance/", "tests/conformance/clients/")
SLOW_FIXTURES = frozenset({"postgres"})


def sized(default: T, *, full: T) -> T:
    """Return `full` under `make soak`, and `default` in the other tiers."""
    return full if FULL_SIZE else default


def mark_slow(item: pytest.Item) -> None:
    """Add the `slow` mark to a test whose folder or fixtures show that it starts a server."""
    if item.nodeid.startswith(SLOW_FOLDERS) or SLOW_FIXTURES.intersection(getattr(item, "fixturenames", ())):
        item.add_marker(pytest.mark.slow)


def missing_data(reason: str) -> NoReturn:
    """Skip a test or module that lacks git history or outside test data. Fail if FREECLOUD_REQUIRE_DATA=1."""
    if os.environ.get("FREECLOUD_REQUIRE_DATA") == "1":
        pytest.fail(f"{reason} (FREECLOUD_REQUIRE_DATA=1)", pytrace=False)
    pytest.skip(reason, allow_module_level=True)
