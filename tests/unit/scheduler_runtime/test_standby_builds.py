"""A runner prepares the releases of its standbys. The volumes' record is a double; builds and replicas are real."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio
import trio.testing

from consensus.ledger.features.replica_sets import Member
from consensus.ledger.features.volume_records import AppVolumes, Replication, Volume
from consensus.ledger.ledger_entries import SetApp
from consensus.ledger.records import Assignment, ReleaseState, SecretRecord
from gossip.record import StandbyBuildReport
from scheduler.agent import standby_builds
from scheduler.agent.context import prepare
from scheduler.agent.replica_files import STANDBY, ReplicaFolder, read_built
from scheduler.agent.written_files import written_files
from scheduler.builds import store
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources

pytestmark = pytest.mark.slow

VOLUMES = "volumes: {data: {path: data, replicate: true}}\n"
BUILD = "build: 'echo \"$TOKEN\" > built'\nsecrets: [TOKEN]\n"


class Standby(Node):
    def __init__(self, home, ledger=None, token="one"):
        sources = Sources()
        sources.bundles["source"] = {"app.py": SERVER}
        super().__init__(home, ledger or LocalLedger(31), sources, TOKEN=token)

    def deploy(self, keys):
        number = self.ledger.deploy(MANIFEST + VOLUMES + keys, "source")
        self.ledger.say(SetApp(number, replace(self.ledger.state.apps["web"], state=ReleaseState.STABLE)))

    def set_members(self, *nodes):
        chain = tuple(Member(f"{at:016x}", node or self.ledger.me.node_id) for at, node in enumerate(nodes))
        volumes = (Volume("data", "f" * 16, is_replicated=True),)
        record = AppVolumes("web", chain[0].node, "r", volumes=volumes, replication=Replication("g", chain))
        self.ledger.state.volumes._apps["web"] = record
        self.ledger._tell_watchers()

    async def until_reported(self, *expected):
        await self.until(lambda _: self.runner.standby_builds() == expected)

    @property
    def folders(self):
        return [ReplicaFolder(path) for path in self.home.glob(f"apps/{STANDBY}/*")]

    async def until_tidy(self, count):
        while len(self.folders) != count:  # noqa: ASYNC110 - files
            await trio.sleep(0.01)

    async def prepare_replica(self):
        """Prepare a folder as a replica does before it asks for its volumes."""
        source = self.runner._source
        assignment = Assignment("web-1", "web", 1, self.ledger.me.node_id, 5, 0, "")
        plan, folder = source.plan_for(assignment), ReplicaFolder(self.home / "apps" / "web-1")
        await prepare(plan, self.runner.context, folder)
        return plan, folder


@pytest.mark.parametrize("keys", ["", BUILD], ids=["source", "build"])
async def test_a_promoted_node_starts_in_the_prepared_folder(tmp_path, keys):
    async with Standby(tmp_path).running() as node:
        node.deploy(keys)
        node.set_members("other", None)
        await node.until_reported(StandbyBuildReport("web", 1))
        assert node.runner.reports() == ()
        assert not list(tmp_path.glob("logs/*/*"))
        inode = node.folders[0].work.stat().st_ino
        node.set_members(None, "other")
        await trio.testing.wait_all_tasks_blocked()
        plan, folder = await node.prepare_replica()
        assert folder.work.stat().st_ino == inode
        assert not (await written_files(plan, node.runner.context, folder)).changes
        node.set_members(None, "other")
        await node.until_tidy(0)


async def test_a_changed_secret_is_built_again_and_an_outdated_copy_is_never_used(tmp_path):
    async with Standby(tmp_path).running() as node:
        node.deploy(BUILD)
        node.set_members("other", None)
        await node.until_reported(StandbyBuildReport("web", 1))
        node._secrets["TOKEN"] = "two"
        node.ledger.state._facts.secrets["TOKEN"] = SecretRecord("TOKEN", 1, b"two", 0)
        node.set_members("other", None)
        await node.until_reported()
        await node.until_reported(StandbyBuildReport("web", 1))
        assert (node.folders[0].work / "built").read_text() == "two\n"
        node._secrets["TOKEN"] = "three"
        _, folder = await node.prepare_replica()
        assert (folder.work / "built").read_text() == "three\n"


async def test_the_copy_outlasts_pruning_and_a_restart_but_not_the_standby(tmp_path, monkeypatch):
    monkeypatch.setattr(store, "KEPT_PER_APP", 0)
    async with Standby(tmp_path).running() as node:
        node.deploy(BUILD)
        node.set_members("other", None)
        await node.until_reported(StandbyBuildReport("web", 1))
        await node.runner.context.builder.prune(frozenset(["web"]))
        (folder,) = node.folders
        assert (tmp_path / "builds/web/results" / read_built(folder.path).key).exists()
        inode = folder.work.stat().st_ino
    async with Standby(tmp_path, node.ledger).running() as node:
        await node.until_reported(StandbyBuildReport("web", 1))
        assert folder.work.stat().st_ino == inode
        node.deploy("")
        await node.until_reported(StandbyBuildReport("web", 2))
        await node.until_tidy(1)
        assert not folder.path.exists()
    del node.ledger.state.volumes._apps["web"]
    async with Standby(tmp_path, node.ledger).running() as node:
        await node.until_tidy(0)


async def test_a_failure_is_reported_and_tried_again(tmp_path, monkeypatch):
    monkeypatch.setattr(standby_builds, "RETRY_FIRST_S", 0.05)
    async with Standby(tmp_path).running() as node:
        sources = node.runner.context.bundles
        source = sources.bundles.pop("source")
        node.deploy("")
        node.set_members("other", None)
        await node.until_reported(StandbyBuildReport("web", 1, "nobody has the bundle source"))
        sources.bundles["source"] = source
        await node.until_reported(StandbyBuildReport("web", 1))


async def test_a_release_is_prepared_during_its_rollout_beside_the_serving_one(tmp_path):
    async with Standby(tmp_path).running() as node:
        node.deploy("")
        node.set_members("other", None)
        number = node.ledger.deploy(MANIFEST + VOLUMES + BUILD, "source")
        app = replace(node.ledger.state.apps["web"], state=ReleaseState.ROLLING, previous_stable=1)
        node.ledger.say(SetApp(number, app))
        await node.until_reported(StandbyBuildReport("web", 1), StandbyBuildReport("web", 2))
        node.ledger.say(SetApp(number, replace(app, state=ReleaseState.STABLE)))
        await node.until_reported(StandbyBuildReport("web", 2))
        await node.until_tidy(1)
        assert (node.folders[0].work / "built").read_text() == "one\n"
