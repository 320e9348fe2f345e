"""The installed TypeScript SDK, and a mesh of three nodes whose APIs use TLS."""

from contextlib import contextmanager

import pytest

from bench.meshes import scratch
from tests.e2e import typescript_sdk
from tests.e2e.cluster import cluster
from tests.e2e.git_server import git_server
from tests.e2e.isolation import is_apart


@pytest.fixture(scope="package")
def project():
    if why := typescript_sdk.missing():
        pytest.skip(why)
    with scratch() as folder:
        yield typescript_sdk.install(folder)


@contextmanager
def tls_mesh(*flags):
    if not is_apart():
        pytest.skip("listens beyond loopback, which needs the network namespace of a pytest worker")
    with scratch() as folder, cluster(folder) as made:
        made.start(3, *typescript_sdk.TLS, *flags)
        yield made


@pytest.fixture(scope="package")
def git():
    with scratch() as folder, git_server(folder) as server:
        yield server


@pytest.fixture(scope="package")
def mesh(git):
    with tls_mesh("--local-git-hosts", git.host) as made:
        yield made


@pytest.fixture(scope="package")
def variables(mesh):
    return typescript_sdk.variables_of(mesh)


@pytest.fixture
def js(project, variables):
    """A function that runs JavaScript in which `cloud` is connected to the mesh."""
    return lambda text, **more: typescript_sdk.run(project, "const cloud = sdk.connect();" + text, variables | more)
