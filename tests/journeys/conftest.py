"""Journeys: the main things that a user does, on real daemons. `make test` runs them.

They need only Python and the locked packages, run as any user, and never skip. Most share one mesh, so a journey uses
names of its own, and leaves all three nodes running. The files run in alphabetical order, which puts the kills last.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.loopback import loopback_cluster
from tests.e2e.sample_app import app as app


@pytest.fixture(scope="package")
def shared_mesh() -> Iterator[Cluster]:
    with loopback_cluster() as made:
        made.start(3)
        yield made


@pytest.fixture
def mesh(shared_mesh: Cluster) -> Cluster:
    """The nodes n1, n2 and n3, running and in agreement, even if the previous journey failed after killing one."""
    for node in shared_mesh.nodes:
        if node.pid is None:
            done = node.up()
            assert done.status == 0, done.err
    shared_mesh.settle()
    return shared_mesh


@pytest.fixture
def new_mesh() -> Iterator[Cluster]:
    """A cluster without nodes, for one journey."""
    with loopback_cluster() as made:
        yield made


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the end of each node's log to the report of a failure, because the logs are deleted afterwards."""
    report = yield
    if report.failed:
        for folder in {each.folder for each in (item.funcargs or {}).values() if isinstance(each, Cluster)}:
            for log in sorted(folder.glob("*/daemon.log")):
                report.sections.append((str(log), log.read_text(errors="replace")[-2000:]))
    return report
