"""An unexpected exception in one replica or run ends that one's process, and leaves the others alone."""

from pathlib import Path

import pytest
import trio

from consensus.ledger.features.runs import RunState
from gossip.record import ReplicaHealth
from mesh.errors import DamagedError
from mesh.faults import REPORTER
from mesh.rpc.failures import leaves_of
from scheduler.agent.one_off import OneOff
from scheduler.agent.replica import Replica
from scheduler.agent.run_limits import RunLimits
from scheduler.planning.rollout import CANNOT_START
from tests.unit.scheduler_runtime.node import MANIFEST, SERVER, LocalLedger, Node, Sources, get
from tests.unit.scheduler_runtime.test_one_off import Setting, until


def collect_reports():
    reports = []
    REPORTER.set(lambda what, errors: reports.append(what))
    return reports


def make_node(home):
    node = Node(home, LocalLedger(), sources := Sources())
    sources.bundles["source"] = {"app.py": SERVER}
    for app in ("web", "other"):
        node.ledger.deploy(MANIFEST.replace("web", app), "source")
        node.ledger.assign(app, 1)
    return node


def inject(monkeypatch, method, error=KeyError, trigger=None, owner=Replica):
    """Make a method fail for the replicas of `web`: always, or once when `trigger` is set."""
    real = getattr(owner, method)

    async def faulty(self, *arguments):
        if self.plan.app != "web" or (trigger is not None and trigger.is_set()):
            return await real(self, *arguments)
        if trigger is not None:
            await trigger.wait()
        raise error

    monkeypatch.setattr(owner, method, faulty)


async def pid_of(node, replica_id, **wanted):
    return int(await get((await node.until_healthy(replica_id, **wanted)).port, "/"))


async def until_ended(pid):
    await until(lambda: not Path(f"/proc/{pid}").exists())


async def test_a_replica_whose_supervision_fails_is_restarted_alone(tmp_path, monkeypatch):
    reports = collect_reports()
    inject(monkeypatch, "watch_disk", trigger=(trigger := trio.Event()), owner=RunLimits)
    async with make_node(tmp_path).running() as node:
        first, other = await pid_of(node, "web-1"), await pid_of(node, "other-1")
        trigger.set()
        assert await pid_of(node, "web-1", restarts=1) != first
        await until_ended(first)
        assert await pid_of(node, "other-1", restarts=0) == other
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    assert reports == ["a replica of web"]


async def test_a_replica_whose_start_keeps_failing_ends_its_rollout(tmp_path, monkeypatch):
    collect_reports()
    inject(monkeypatch, "_start")
    async with make_node(tmp_path).running() as node:
        verdict = f"{CANNOT_START}internal error on its node: KeyError at test_faults.py"
        other, _ = await node.until(lambda found: len(found) == 2 and found[1].detail.startswith(verdict))
        assert other.restarts == 0 and other.health is not ReplicaHealth.FAILED
        await node.runner.stop_all(deadline=trio.current_time() + 30)


async def test_a_replica_that_cannot_be_stopped_gracefully_is_killed(tmp_path, monkeypatch):
    reports = collect_reports()
    inject(monkeypatch, "_drain")
    async with make_node(tmp_path).running() as node:
        pid = await pid_of(node, "web-1")
        await node.runner.stop_all(deadline=trio.current_time() + 30)
    await until_ended(pid)
    assert reports == ["stopping a replica of web"]


async def test_damage_that_a_replica_does_not_handle_still_stops_the_node(tmp_path, monkeypatch):
    reports = collect_reports()
    inject(monkeypatch, "_adopt", error := DamagedError("corrupt"))
    with pytest.raises(ExceptionGroup) as raised:
        async with make_node(tmp_path).running():
            await trio.sleep_forever()
    assert (leaves_of(raised.value), reports) == ([error], [])


async def test_a_run_whose_supervision_fails_is_killed_and_reported_as_failed(tmp_path, monkeypatch):
    reports, setting = collect_reports(), Setting(tmp_path, "echo $$; exec sleep 600")

    async def faulty(*arguments):
        await setting.until_begun()
        raise KeyError

    monkeypatch.setattr(OneOff, "_watch_disk", faulty)
    async with setting.node().running():
        result = await setting.result()
    await until_ended(setting.output()[0])
    assert (result.state, reports) == (RunState.FAILED, ["a cron job of web"])
    assert "internal error on its node: KeyError" in result.detail
