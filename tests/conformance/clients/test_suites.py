"""SQLAlchemy's and Django's own tests pass here as they do with PostgreSQL; `suites` runs them all."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conformance import counts
from tests.conformance.clients import suites

SOME = {
    "sqlalchemy": ("InsertBehaviorTest", "ServerSideCursorsTest", "RowFetchTest", "HasTableTest"),
    "django/transactions": (),
    "django/aggregation": (),
}
"""What takes less than a minute."""


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("clients")
    try:
        suites.fetch(folder)
    except suites.NotFetchedError as error:
        pytest.skip(f"the package index does not give SQLAlchemy and Django: {error}")
    return folder


@pytest.fixture(scope="module")
def conninfo(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with suites.serving(tmp_path_factory.mktemp("served")) as found:
        yield found


@pytest.mark.nightly
@pytest.mark.parametrize("suite", SOME)
def test_what_passes_with_postgresql_passes_here(packages: Path, conninfo: str, suite: str) -> None:
    passed = suites.run(suite, packages, conninfo, *SOME[suite])
    assert not suites.unexplained(suite, passed)


def test_nine_tenths_of_each_suite_pass() -> None:
    known = counts.known()
    for suite in suites.SUITES:
        right, count = known[f"clients/{suite}"]
        assert right >= 0.9 * count, suite
