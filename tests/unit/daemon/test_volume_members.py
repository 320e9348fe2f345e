"""How a node drives the member of a replicated volume. The cluster state, the runs and the process are doubles."""

from contextlib import asynccontextmanager
from dataclasses import replace
from math import inf
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from consensus.ledger.features.replica_sets import Member
from consensus.ledger.features.volume_records import ConfirmBarrier, Replication
from consensus.raft.messages import configuration_of
from daemon.apps.volumes.messages import Follow
from daemon.apps.volumes.replication import primary as primary_module
from daemon.apps.volumes.replication.duties import duty_of, report_of
from daemon.apps.volumes.replication.primary import LEASE_S, IsolatedError, RunningPrimary
from daemon.apps.volumes.replication.restarts import Restarts
from daemon.base.changes import ChangeSignal
from gossip.members import MemberState
from mesh.errors import UnavailableError
from scheduler.replication.model import UNKNOWN_END, State
from scheduler.replication.volume_model import NodeReport, StoreReport
from scheduler.volumes.member.control import FOLLOWER, PRIMARY, Duty, FollowerStatus, Status

pytestmark = pytest.mark.autojump

A, B, C = Member("a", "n1"), Member("b", "n2"), Member("c", "n3")
THREE = Replication("r", (A, B, C), epoch=5, in_sync=True, is_alone=False)


def test_only_the_primary_learns_who_may_acknowledge():
    two = replace(THREE, chain=(A, B), joiner=C)
    assert duty_of(two, "a") == Duty(5, ("b",), ("c",))
    assert duty_of(replace(two, is_cut_off=True), "b") == Duty(5, is_cut_off=True)


@pytest.mark.parametrize(
    ("is_cut_off", "is_complete", "end"), [(True, True, (4, 9)), (True, False, UNKNOWN_END), (False, True, UNKNOWN_END)]
)
def test_only_a_complete_standby_that_is_cut_off_reports_its_end(is_cut_off, is_complete, end):
    status = Status(FOLLOWER, "b", 1, 5, last=(4, 9), is_cut_off=is_cut_off, is_complete=is_complete)
    assert report_of("app", status, status).end == end


def test_a_slow_standby_is_not_stalled():
    def status(last, slow, stuck):
        followers = FollowerStatus("slow", True, synced=slow), FollowerStatus("stuck", True, synced=stuck)
        return Status(PRIMARY, "a", 1, 5, last=(5, last), followers=followers)

    assert report_of("app", status(30, 12, 10), status(20, 11, 10)).stalled == ("stuck",)
    assert report_of("app", status(11, 10, 10), status(10, 10, 10)).stalled == ()


def test_a_restart_lasts_until_the_node_reports_its_members():
    restarts, running = Restarts(), NodeReport((StoreReport(state=State.RUNNING),))
    restarts.see_gossip({"n1": MemberState.AWAY, "n2": MemberState.AWAY, "n3": MemberState.AWAY}, 0)
    restarts.see_report("n1", running, has_member=True)  # from the daemon that is stopping
    restarts.see_gossip({"n1": MemberState.ALIVE, "n2": MemberState.DOWN, "n3": MemberState.ALIVE}, 10)
    restarts.see_report("n1", NodeReport(), has_member=True)
    restarts.see_report("n1", NodeReport((StoreReport(state=State.STARTING),)), has_member=True)
    assert sorted(restarts.nodes(20)) == ["n1", "n3"]
    restarts.see_report("n1", running, has_member=True)
    assert (restarts.nodes(20), restarts.nodes(60)) == (["n3"], [])


class Process:
    """A double of a mounted primary."""

    pid = 1

    def __init__(self):
        self.first_status = Status(PRIMARY, "a", 1, 5, last=(5, 7), is_mounted=True, barrier_epoch=5)
        self.duties, self.leases, self.has_standby, self.is_stopped = [], [], True, False

    @asynccontextmanager
    async def watch(self):
        async def next_status():
            await trio.sleep(1)
            return self.first_status

        yield next_status

    async def set_duty(self, duty):
        self.duties.append(duty)
        self.first_status = self.first_status._replace(epoch=duty.epoch)
        return self.first_status

    async def renew(self, until):
        self.leases.append(until)

    async def barrier(self, timeout_s):
        await trio.sleep(0 if self.has_standby else inf)

    async def stop(self, timeout_s):
        self.is_stopped = True
        return self.first_status


class Node:
    """A double of a `VolumeContext`, with a primary."""

    patience = 1

    def __init__(self, monkeypatch, replication=THREE, voters=3, may_fail_over=True):
        monkeypatch.setattr(primary_module, "current_view", lambda core: None)
        monkeypatch.setattr(primary_module, "may_fail_over", lambda view, record: may_fail_over)
        monkeypatch.setattr(primary_module, "boottime", lambda: 0.0)
        monkeypatch.setattr(primary_module.runs, "have_ended", self._have_runs_ended)
        monkeypatch.setattr(primary_module, "keep_new_data", AsyncMock(return_value=()))
        self.replication, self.has_quorum, self.has_runs, self.proposed, self.mounted = replication, True, True, [], {}
        configuration = configuration_of(frozenset(f"n{number + 1}" for number in range(voters)))
        ledger = SimpleNamespace(configuration=configuration, is_full=False, state=SimpleNamespace(applied=1))
        ledger.age = lambda: 0 if self.has_quorum else 60
        self.core = SimpleNamespace(ledger=ledger, change_signal=ChangeSignal())
        mounts = SimpleNamespace(clear=lambda app: self.mounted.clear())
        mounts.set = lambda app, pid, has_owners: self.mounted.update({app: pid})
        self.attachments, self.waiter = SimpleNamespace(mounts=mounts), self.core.change_signal.reader
        self.process, self.is_current = Process(), trio.Event()
        self.primary = RunningPrimary(self, "app", self.process, self.is_current, has_owners=False)

    def record(self, app):
        return self

    def replication_with(self, app, member_id):
        return self.replication

    def change(self, **fields):
        self.replication = replace(self.replication, **fields)
        self.core.change_signal.notify()

    async def read_barrier(self):
        await trio.sleep(0 if self.has_quorum else inf)

    async def propose(self, change):
        self.proposed.append(change)
        self.change(in_sync=True)

    async def _have_runs_ended(self, context, app):
        await trio.sleep(0.5)
        return not self.has_runs

    @asynccontextmanager
    async def running(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.primary.run)
            await trio.sleep(2)
            yield
            nursery.cancel_scope.cancel()


async def test_an_adopted_primary_serves_but_gets_no_duty_from_a_state_that_may_be_old(monkeypatch):
    node = Node(monkeypatch, replace(THREE, chain=(B, A), epoch=2))
    async with node.running():
        assert node.mounted and node.process.leases and not node.process.duties
        node.replication = THREE
        node.is_current.set()
        await trio.sleep(1)
        assert [duty.epoch for duty in node.process.duties] == [5]


async def test_an_epoch_is_confirmed_only_after_its_own_barrier(monkeypatch):
    node = Node(monkeypatch, replace(THREE, epoch=6, in_sync=False))
    node.is_current.set()
    async with node.running():
        assert not node.proposed
        node.process.first_status = node.process.first_status._replace(barrier_epoch=6)
        await trio.sleep(2)
        assert node.proposed == [ConfirmBarrier("app", "a", 6)]


@pytest.mark.parametrize(
    ("facts", "has_standby", "is_stopped"),
    [
        ({}, False, True),
        ({}, True, False),
        ({"may_fail_over": False}, False, False),
        ({"voters": 2}, False, False),
        ({"replication": replace(THREE, chain=(A,), is_alone=True)}, False, False),
    ],
)
async def test_an_isolated_primary_ends_only_if_it_could_be_replaced(monkeypatch, facts, has_standby, is_stopped):
    node = Node(monkeypatch, **facts)
    node.is_current.set()
    node.has_quorum, node.process.has_standby = False, has_standby
    with pytest.raises(IsolatedError if is_stopped else trio.TooSlowError), trio.fail_after(3):
        await node.primary.run()
    assert (node.process.leases[-1] == LEASE_S) == (not facts)


async def test_a_primary_that_was_stopped_needlessly_waits_longer_the_next_time(monkeypatch):
    node = Node(monkeypatch)
    node.is_current.set()
    node.has_quorum, node.process.has_standby = False, False
    node.primary.needless_stop_at = began = trio.current_time()
    with pytest.raises(IsolatedError), trio.fail_after(LEASE_S):
        await node.primary.run()
    assert trio.current_time() - began > 5


async def test_a_hand_over_waits_for_the_runs_and_can_be_given_up(monkeypatch):
    node = Node(monkeypatch)
    node.is_current.set()
    async with node.running():
        node.change(successor="b")
        await trio.sleep(5)
        node.change(successor="", epoch=6)
        node.has_runs = False
        await trio.sleep(5)
        assert node.mounted and not node.process.is_stopped
        node.change(successor="b")
        await trio.sleep(1)
        assert node.primary.end == (5, 7) and not node.mounted


@pytest.mark.parametrize(
    ("peer", "request_"),
    [("n2", Follow("app", "b", "a", 4)), ("n2", Follow("app", "b", "a", 6)), ("n3", Follow("app", "b", "a", 5))],
)
async def test_a_stream_of_another_epoch_or_node_is_refused(monkeypatch, peer, request_):
    node = Node(monkeypatch)
    node.is_current.set()
    async with node.running():
        with pytest.raises(UnavailableError, match="do not agree"):
            await node.primary.serve_stream(peer, request_, None)
