"""A replica's folder outlives restarts of its release. The node here has no volumes, like an untrusted one."""

from __future__ import annotations

import os
import signal
from dataclasses import replace

import pytest

from consensus.ledger.features.runs import RestartApp, SwitchApp, for_runs
from scheduler.agent.kept import takeover
from scheduler.agent.kept.model import KEEP_S
from scheduler.agent.replica_files import ReplicaFolder, read_record, write_record
from scheduler.runtimes.messages import ReplicaRecord
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources
from tests.unit.scheduler_runtime.test_one_off import until
from tests.unit.scheduler_runtime.test_runner import end

pytestmark = pytest.mark.integration


class Setting:
    """One node with the first replica of an app assigned to it."""

    def __init__(self, home, lines="", code=""):
        self.home, self.ledger, self.sources = home, LocalLedger(), Sources()
        self.sources.bundles["source"] = {"app.py": code + SERVER, "shipped.txt": "of the release"}
        self.ledger.assign("web", self.ledger.deploy(MANIFEST + lines, "source"))

    def running(self, **secrets):
        return Node(self.home, self.ledger, self.sources, **secrets).running()

    def file(self, replica_id, name="notes.txt"):
        return self.home / "apps" / replica_id / "work" / name

    def kept(self):
        return [*self.home.glob("apps/.kept.*"), *self.home.glob("apps/.spent.*")]

    async def write(self, node, replica_id="web-1", name="notes.txt"):
        await node.until_healthy(replica_id)
        self.file(replica_id, name).write_text(f"of {replica_id}")


async def test_each_replica_gets_its_own_folder_back_after_down_and_up(tmp_path):
    setting = Setting(tmp_path, "replicas: 2")
    setting.ledger.assign("web", 1)
    async with setting.running() as node:
        await setting.write(node, "web-1")
        await setting.write(node, "web-2")
        setting.file("web-1", "shipped.txt").unlink()
        await end(node)
    async with setting.running() as node:
        for name in ("web-1", "web-2"):
            await node.until_healthy(name)
            assert setting.file(name).read_text() == f"of {name}"
        assert not setting.file("web-1", "shipped.txt").exists()
        await until(lambda: not setting.kept())
        await end(node)


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_the_folder_survives_a_power_cut_even_without_its_record(tmp_path, is_damaged):
    setting = Setting(tmp_path)
    async with setting.running() as node:
        await setting.write(node)
        shim = node.runner.replica("web-1").run_facts.shim_pid
    os.kill(shim, signal.SIGKILL)
    if is_damaged:
        (tmp_path / "apps/web-1/record.bin").write_bytes(b"")
    async with setting.running() as node:
        await node.until_healthy("web-1")
        assert setting.file("web-1").read_text() == "of web-1"
        await end(node)


async def test_a_stopped_app_starts_on_its_files_even_before_its_replica_has_ended(tmp_path):
    setting = Setting(tmp_path)
    async with setting.running() as node:
        await setting.write(node)
        setting.ledger.say(for_runs(SwitchApp("web", stop=True)))
        setting.ledger.unassign("web-1")
        setting.ledger.say(for_runs(SwitchApp("web", stop=False)))
        await node.until_healthy(setting.ledger.assign("web", 1))
        assert setting.file("web-2").read_text() == "of web-1"
        await end(node)


@pytest.mark.parametrize("lines", ["", "build: echo built > built.txt"])
async def test_a_successor_with_the_same_build_makes_no_copy_of_the_release(tmp_path, monkeypatch, lines):
    setting, copies = Setting(tmp_path, lines), []
    async with setting.running() as node:
        await setting.write(node)
        await end(node)
    publish = ReplicaFolder.publish_source
    monkeypatch.setattr(ReplicaFolder, "publish_source", lambda folder: (copies.append(folder), publish(folder)))
    async with setting.running() as node:
        await node.until_healthy("web-1")
        assert (setting.file("web-1").read_text(), copies) == ("of web-1", [])
        await end(node)


@pytest.mark.parametrize("reached", ["the records", "the rename", "the commit"])
async def test_a_crash_during_a_takeover_loses_no_replicas_files(tmp_path, reached):
    setting = Setting(tmp_path, "replicas: 2")
    setting.ledger.assign("web", 1)
    async with setting.running() as node:
        await setting.write(node, "web-1")
        await setting.write(node, "web-2")
        await end(node)
    setting.ledger.unassign("web-1")
    setting.ledger.unassign("web-2")
    names = [setting.ledger.assign("web", 1) for _ in range(2)]
    [old] = [ReplicaFolder(path) for path in setting.kept() if ".web-1." in path.name]
    new, old_plan = ReplicaFolder(tmp_path / "apps/web-3"), read_record(old, "web-1").plan
    plan = replace(old_plan, replica_id="web-3", assignment_index=setting.ledger.state.assignments["web-3"].index)
    new.path.mkdir()
    write_record(new, ReplicaRecord(plan, run_id="ab" if reached == "the commit" else "", port=0, restarts=0))
    await takeover.take_over(old, old_plan, node.runner.context, new, plan)
    if reached == "the records":
        new.work.rename(old.work)
    async with setting.running() as node:
        for name in names:
            await node.until_healthy(name)
        assert sorted(setting.file(name).read_text() for name in names) == ["of web-1", "of web-2"]
        await until(lambda: not setting.kept())
        await end(node)


async def test_a_changed_secret_is_built_in_and_the_written_files_stay(tmp_path):
    setting = Setting(tmp_path, "secrets: [KEY]\nbuild: echo $KEY > built.txt")
    async with setting.running(KEY="old") as node:
        await setting.write(node)
        await end(node)
    async with setting.running(KEY="new") as node:
        await node.until_healthy("web-1")
        assert setting.file("web-1").read_text() == "of web-1"
        assert setting.file("web-1", "built.txt").read_text() == "new\n"
        await end(node)


@pytest.mark.parametrize(("name", "holds_data"), [("notes.txt", True), ("debug.log", False)])
async def test_the_node_answers_a_restart_with_whether_the_replica_holds_data(tmp_path, name, holds_data):
    setting = Setting(tmp_path)
    async with setting.running() as node:
        await setting.write(node, name=name)
        index = int(setting.ledger.say(for_runs(RestartApp("web"))))
        [report] = await node.until(lambda reports: reports[0].checked_restart == index)
        assert report.holds_data == holds_data
        await end(node)


@pytest.mark.parametrize(("name", "lines"), [("debug.log", ""), ("notes.txt", "volumes: {}")])
async def test_a_folder_goes_with_its_release_if_nothing_in_it_must_stay(tmp_path, name, lines):
    setting = Setting(tmp_path, lines)
    async with setting.running() as node:
        await setting.write(node, name=name)
        setting.ledger.remove("web")
        setting.ledger.unassign("web-1")
        await node.until_gone()
        await until(lambda: not setting.kept())


async def test_a_removed_apps_files_stay_for_a_week_and_do_not_reach_a_new_app(tmp_path):
    setting = Setting(tmp_path)
    async with setting.running() as node:
        await setting.write(node)
        setting.ledger.remove("web")
        setting.ledger.unassign("web-1")
        await node.until_gone()
        await node.until_healthy(setting.ledger.assign("web", setting.ledger.deploy(MANIFEST, "source")))
        assert not setting.file("web-1").exists()
    [kept] = setting.kept()
    assert (kept / "work/notes.txt").read_text() == "of web-1"
    kept.rename(kept.with_suffix(f".{int(kept.suffix[1:]) - KEEP_S}"))
    async with setting.running() as node:
        await until(lambda: not setting.kept())
        await end(node)


async def test_a_replica_over_its_disk_limit_keeps_its_data_and_starts_once_that_fits(tmp_path):
    code = """
import os
for name in () if os.path.exists("a.bin") else ("a.bin", "b.bin"):
    open(name, "wb").write(bytes(3 << 20))
"""
    setting = Setting(tmp_path, "resources: {disk: 4Mi}", code)
    async with setting.running() as node:
        await node.until(lambda reports: bool(reports) and "its data was kept" in reports[0].detail)
        assert setting.file("web-1", "a.bin").stat().st_size == 3 << 20
        setting.file("web-1", "b.bin").unlink()
        await node.until_healthy("web-1")
        await end(node)


async def test_a_replica_that_keeps_failing_says_that_it_holds_data(tmp_path):
    setting = Setting(tmp_path, code="open('notes.txt', 'w').write('a note')\nraise SystemExit(1)\n")
    async with setting.running() as node:
        [report] = await node.until(lambda reports: bool(reports) and reports[0].holds_data)
        assert report.restarts >= 2
        await end(node)
