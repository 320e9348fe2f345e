"""One mesh with a managed PostgreSQL server for the tests of this folder.

A test uses names of its own, and leaves all nodes running. Any node may be the primary when it begins.
"""

import pytest

from bench.meshes import scratch
from tests.e2e.managed_postgres import postgres_cluster, wait_for_copies


@pytest.fixture(scope="package")
def shared_mesh():
    with scratch() as folder, postgres_cluster(folder, 3) as made:
        yield made


@pytest.fixture
def mesh(shared_mesh):
    """The nodes n1, n2 and n3, each with a member of the server. The database `first` exists."""
    wait_for_copies(shared_mesh, 3)
    return shared_mesh
