"""Builds that follow dependency locks, with the real pip and npm, doubles of others, and an index on loopback."""

from __future__ import annotations

import json
import os
import shutil
from dataclasses import replace

import pytest
import trio

from consensus.ledger.features.packages import listing_of
from gossip.record import ReplicaHealth
from tests.tools.package_index import BUNDLER_DOUBLE, package_index
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources
from tests.unit.scheduler_runtime.test_builds import log_of, needs_npm

pytestmark = [pytest.mark.nightly, pytest.mark.slow]

PACKAGE = json.dumps({"dependencies": {"greeting": "^1"}})
PIP_SHOWS = "python -c 'import greeting; print(greeting.VERSION)' > version"
NPM_SHOWS = "node -p 'require(\"greeting/package.json\").version' > $HOME/version"
GEMS = {"Gemfile": "gem 'greeting'", "bundle": BUNDLER_DOUBLE}
BUN = ("", "bun --version > version", {"package.json": "{}"})
CASES = {
    "another language": ("", "python bundle install > version", GEMS),
    "requirements": ("install: requirements.txt", PIP_SHOWS, {"requirements.txt": "greeting"}),
    "pip in the build": ("", f"pip install greeting; {PIP_SHOWS}", {}),
    "no lock files": ("install: package.json", NPM_SHOWS, {"package.json": PACKAGE, ".npmrc": "package-lock=false"}),
    "npm in the build": ("", f"cd web && npm install && {NPM_SHOWS}", {"web/package.json": PACKAGE}),
    "outdated lock file": (
        "install: package.json\nraise_versions: true",
        NPM_SHOWS,
        {"package.json": PACKAGE, "package-lock.json": '{"lockfileVersion": 3, "packages": {"": {}}}'},
    ),
}


class Locks:
    """The mesh's locks. While `is_behind`, a node finds none, as when another one builds at the same time."""

    is_trusted = True

    def __init__(self):
        self.recorded, self.is_behind = {}, False

    async def find(self, plan, key, *, needs_build):
        return await self.look_up(plan, key)

    async def look_up(self, plan, key):
        return None if self.is_behind else self.recorded.get(key)

    async def record(self, lock):
        self.is_behind = False
        self.recorded[lock.key] = self.recorded.get(lock.key, lock).extended(lock)
        return self.recorded[lock.key]


@pytest.fixture
def index(monkeypatch):
    with package_index() as server:
        server.offer("1.0.0")
        for name in [name for name in os.environ if name.upper().startswith(("PIP_", "NPM_CONFIG_"))]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("PIP_INDEX_URL", server.pip_url)
        monkeypatch.setenv("NPM_CONFIG_REGISTRY", server.npm_url)
        yield server


async def build(home, locks, keys, command, files):
    """Start a replica, and return the version that its build has seen, or else its failure."""
    home.mkdir(exist_ok=True)
    ledger, sources = LocalLedger(), Sources()
    sources.bundles["source"] = {"app.py": SERVER, **files}
    async with Node(home, ledger, sources, locks=locks).running() as node:
        ledger.assign("web", ledger.deploy(f"{MANIFEST}build: {json.dumps(command)}\n{keys}\n", "source"))
        ends = (ReplicaHealth.HEALTHY, ReplicaHealth.BACKING_OFF)
        (report,) = await node.until(lambda reports: bool(reports) and reports[0].health in ends)
        seen = report.detail
        if report.health is ReplicaHealth.HEALTHY:
            seen = (home / "apps" / "web-1" / "work" / "version").read_text().strip()
        ledger.unassign("web-1")
        await node.until(lambda reports: not reports)
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    return seen


@needs_npm
@pytest.mark.parametrize("case", CASES)
async def test_the_node_that_loses_the_race_builds_again_with_the_recorded_versions(tmp_path, index, case):
    locks = Locks()
    assert await build(tmp_path / "first", locks, *CASES[case]) == "1.0.0"
    index.offer("1.0.0", "1.1.0")
    locks.is_behind = True
    assert await build(tmp_path / "second", locks, *CASES[case]) == "1.0.0"
    assert any("Starting again" in line for line in log_of(tmp_path / "second"))


@needs_npm
@pytest.mark.parametrize("case", ["requirements", "no lock files"])
async def test_an_older_build_with_other_versions_is_replaced(tmp_path, index, case):
    locks = Locks()
    assert await build(tmp_path / "first", locks, *CASES[case]) == "1.0.0"
    index.offer("1.0.0", "1.1.0")
    assert await build(tmp_path / "second", None, *CASES[case]) == "1.1.0"
    for path in tmp_path.glob("second/builds/web/results/*/versions"):
        path.unlink()  # an earlier version of freecloud writes none
    for path in tmp_path.glob("second/apps/.kept.*"):
        shutil.rmtree(path)  # or the next replica of the release would start in it
    assert await build(tmp_path / "second", locks, *CASES[case]) == "1.0.0"


@needs_npm
@pytest.mark.parametrize("case", ["requirements", "no lock files"])
async def test_a_recorded_version_that_is_gone_is_named(tmp_path, index, case):
    locks = Locks()
    await build(tmp_path / "first", locks, *CASES[case])
    index.offer("1.1.0")
    assert "cannot install the recorded greeting 1.0.0" in await build(tmp_path / "second", locks, *CASES[case])


async def test_a_build_that_asks_for_the_newest_versions_gets_them_with_a_warning(tmp_path, index):
    locks, case = Locks(), ("", "python bundle update > version", GEMS)
    assert await build(tmp_path / "first", locks, *case) == "1.0.0"
    assert any("the build updates Gemfile.lock" in line for line in log_of(tmp_path / "first"))
    index.offer("1.0.0", "1.1.0")
    assert await build(tmp_path / "second", locks, *case) == "1.1.0"


@needs_npm
async def test_a_downloaded_package_manager_keeps_its_version(tmp_path, index):
    locks = Locks()
    index.offer_double("bun", "1.0.0")
    assert await build(tmp_path / "first", locks, *BUN) == "1.0.0"
    index.offer_double("bun", "1.0.0", "1.1.0")
    assert await build(tmp_path / "second", locks, *BUN) == "1.0.0"
    locks.is_behind = True  # this node downloads the newer one first, and must not reuse it
    assert await build(tmp_path / "third", locks, *BUN) == "1.0.0"
    newer = BUN[2] | {"bun.lock": '{"lockfileVersion": 9}'}
    assert await build(tmp_path / "fourth", locks, *BUN[:2], newer) == "1.1.0"


async def test_a_package_that_only_this_kind_of_node_needs_joins_the_lock(tmp_path, index):
    locks = Locks()
    await build(tmp_path / "first", locks, *CASES["requirements"])
    ((key, lock),) = locks.recorded.items()
    locks.recorded[key] = replace(lock, listing=listing_of({"elsewhere": "3.0"}))
    assert await build(tmp_path / "second", locks, *CASES["requirements"]) == "1.0.0"
    assert locks.recorded[key].versions == {"elsewhere": "3.0", "greeting": "1.0.0"}
