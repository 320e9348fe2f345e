"""Fixtures of the browser tests. All files share one mesh, so a test uses names of its own and kills no node of it."""

import os
import shutil
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.browser import AXE, chromium, chromium_path, new_page, sign_in
from tests.e2e.cluster import COMMAND, cluster
from tests.e2e.wheel import install_wheel


@contextmanager
def _folder():
    """Make a temporary folder that the users of sandboxed apps can pass through."""
    folder = Path(tempfile.mkdtemp(prefix="fc-"))
    folder.chmod(0o711)
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="package")
def browser():
    if chromium_path() is None or not AXE.exists():
        pytest.skip("the browser tests need Chromium and the dashboard's npm packages; run `make system page`")
    with chromium() as started:
        yield started


@pytest.fixture(scope="package")
def command():
    """The `freecloud` command of the installed wheel. FREECLOUD_TEST_CHECKOUT=1 uses the checkout, which is faster."""
    if os.environ.get("FREECLOUD_TEST_CHECKOUT"):
        yield COMMAND
        return
    with _folder() as folder:
        yield install_wheel(folder)


@pytest.fixture(scope="package")
def mesh(browser, command):
    """The shared mesh of the nodes n1, n2 and n3."""
    with _folder() as folder, cluster(folder, command) as made:
        made.start(3)
        yield made


@pytest.fixture
def own_mesh(browser, command):
    """A cluster without nodes, for a test that stops nodes or needs other settings."""
    with _folder() as folder, cluster(folder, command) as made:
        yield made


@pytest.fixture
def blank_page(browser):
    with new_page(browser) as page:
        yield page


@pytest.fixture
def page(blank_page, mesh):
    """A page that is signed in at n1 with the admin scope."""
    sign_in(blank_page, mesh.nodes[0])
    return blank_page
