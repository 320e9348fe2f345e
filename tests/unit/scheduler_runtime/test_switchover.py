"""The successor of an app's only replica gets no connection before the last look at that replica's folder."""

from __future__ import annotations

from contextlib import asynccontextmanager
from math import inf

import pytest
import trio

from gossip.record import ReplicaHealth
from mesh.errors import RefusedError
from scheduler.agent import switchover
from scheduler.ingress.local import LocalReplicas
from tests.unit.scheduler_runtime.test_kept_folders import Setting
from tests.unit.scheduler_runtime.test_runner import end

pytestmark = pytest.mark.integration

IGNORES_SIGTERM = "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN)\n"


@asynccontextmanager
async def overlap(home, lines=""):
    """Run web-1 and web-2, and yield a function that connects to one. Both stay for a while after their stop."""
    setting = Setting(home, f"stop: {{grace: 3s}}\n{lines}", IGNORES_SIGTERM)
    async with setting.running() as node:
        local = LocalReplicas(node.runner.local_port)
        local.admission = node.runner.switchovers

        async def connect(replica_id):
            index = node.runner.replica(replica_id).plan.assignment_index
            await (await local.connect(replica_id, index, deadline=inf)).aclose()

        await node.until_healthy("web-1")
        await node.until_healthy(setting.ledger.assign("web", 1))
        try:
            yield setting, node, connect
        finally:
            await end(node)


@pytest.mark.parametrize("has_quorum", [True, False])
async def test_a_connection_waits_for_the_last_look_and_not_for_the_end(tmp_path, monkeypatch, has_quorum):
    monkeypatch.setattr(switchover, "HOLD_S", inf)
    async with overlap(tmp_path) as (setting, node, connect):
        await connect("web-1")
        assert node.runner.switchovers.must_wait("web-2")
        setting.ledger.has_quorum = has_quorum
        async with trio.open_nursery() as nursery:
            nursery.start_soon(connect, "web-2")
            setting.ledger.unassign("web-1")
        assert node.runner.replica("web-1").report.health is ReplicaHealth.STOPPING
        assert not node.runner.switchovers.must_wait("web-2")
        with pytest.raises(RefusedError, match="not running"):
            await connect("web-1")
        setting.ledger.has_quorum = True


async def test_a_successor_takes_no_connection_while_its_predecessor_has_data(tmp_path, monkeypatch):
    monkeypatch.setattr(switchover, "HOLD_S", 0.0)
    async with overlap(tmp_path) as (setting, node, connect):
        await setting.write(node)
        setting.ledger.unassign("web-1")
        await node.until(lambda reports: reports[0].holds_data)
        with pytest.raises(RefusedError, match="lacks the data of its predecessor"):
            await connect("web-2")


async def test_a_successor_serves_if_the_last_look_does_not_come(tmp_path, monkeypatch):
    monkeypatch.setattr(switchover, "HOLD_S", 0.0)
    async with overlap(tmp_path) as (_, node, connect):
        await connect("web-2")
        assert node.runner.switchovers.must_wait("web-2"), "the predecessor still serves, and may write"


@pytest.mark.parametrize("lines", ["replicas: 2", "volumes: {}"])
async def test_no_connection_waits_if_the_data_would_get_no_volume(tmp_path, lines):
    async with overlap(tmp_path, lines) as (_, node, _):
        assert not node.runner.switchovers.must_wait("web-2")
