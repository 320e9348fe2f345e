"""The leader's loop: acts only while it leads, and forgets what it saw with every term."""

from __future__ import annotations

from dataclasses import fields
from types import SimpleNamespace
from typing import cast

import pytest
import trio
import trio.testing

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import Assign, Entry
from consensus.ledger.records import SecretRecord
from consensus.proposals.outcomes import Committed
from gossip.members import MemberState
from gossip.view import MemberView
from mesh.errors import ConflictError
from mesh.names import NodeId
from scheduler.leader import DISTANCES_S, SchedulerLeader
from scheduler.manifest.manifest import Manifest, Rollout
from scheduler.planning.model import EXCLUSIVE_WAIT_S
from tests.unit.scheduler.cluster import Cluster, member

ONE = Manifest("one", "run", exclusive=True, rollout=Rollout(1, 0))


class FakeLedger:
    """The facts of a small cluster, one replica of the log, and a switch for who leads."""

    def __init__(self, cluster: Cluster) -> None:
        self.is_leader = False
        self.leader = member(1).node_id
        self.pair = None
        self.term = 1
        self.refuse = 0
        self.proposed: list[Entry] = []
        self._cluster = cluster

    @property
    def state(self) -> SimpleNamespace:
        facts = self._cluster.facts
        return SimpleNamespace(
            **{each.name: getattr(facts, each.name) for each in fields(facts)},
            runs=self._cluster.runs,
            hosted={},
            sleep=SimpleNamespace(nodes={}),
            volumes=SimpleNamespace(apps={}, outcomes=()),
            postgres=SimpleNamespace(server=None, databases={}),
        )

    async def propose(self, entry: Entry, *, deadline: float) -> Committed:
        await trio.lowlevel.checkpoint()
        if self.refuse:
            self.refuse -= 1
            raise ConflictError("changed meanwhile")
        self.proposed.append(entry)
        assert self._cluster.say(entry)
        return Committed(self._cluster.index, "")


class Setting:
    def __init__(self) -> None:
        self.cluster = Cluster()
        for number in (1, 2, 3):
            self.cluster.join(member(number))
        self.ledger = FakeLedger(self.cluster)
        self.notes: list[tuple[str, str]] = []
        self._changed = trio.Event()
        self.leader = SchedulerLeader(
            cast(Ledger, self.ledger),
            sights=self.sights,
            wait=self._wait,
            note=lambda kind, text: self.notes.append((kind, text)),
            round_trips=self._round_trips,
        )
        self.asked: list[NodeId] = []

    async def _round_trips(self, host: NodeId) -> dict[NodeId, float]:
        self.asked.append(host)
        return {member(2).node_id: 0.08, member(3).node_id: 0.004}

    def sights(self) -> dict[NodeId, MemberView]:
        return {
            node: MemberView(node, MemberState.ALIVE, 1, 0.0, self.cluster.record(node), 0.0, "")
            for node in self.cluster.machines
        }

    async def _wait(self, until: float) -> None:
        with trio.move_on_at(until):
            await self._changed.wait()

    async def change(self) -> None:
        self._changed.set()
        self._changed = trio.Event()
        await trio.testing.wait_all_tasks_blocked()

    def starts(self) -> list[Assign]:
        return [entry for entry in self.ledger.proposed if isinstance(entry, Assign)]


@pytest.mark.autojump
async def test_it_proposes_only_while_it_leads_and_once() -> None:
    setting = Setting()
    setting.cluster.deploy(Manifest("web", "run", replicas=2))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(setting.leader.run)
        await setting.change()
        assert not setting.ledger.proposed
        setting.ledger.is_leader = True
        await setting.change()
        await setting.change()
        assert len(setting.starts()) == 2
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_round_trips_are_asked_for_only_when_there_is_work_and_an_app_has_a_database() -> None:
    setting = Setting()
    setting.ledger.is_leader = True
    setting.cluster.deploy(Manifest("plain", "run"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(setting.leader.run)
        await setting.change()
        assert (len(setting.starts()), setting.asked) == (1, [])
        setting.cluster.facts.secrets["database:web"] = SecretRecord("database:web", 1, b"", 0)
        setting.cluster.deploy(Manifest("web", "run", replicas=2, secrets=("database:web",)))
        await setting.change()
        assert [entry.node for entry in setting.starts()[1:]] == [member(1).node_id, member(3).node_id]
        await trio.sleep(2 * DISTANCES_S)
        await setting.change()
        assert setting.asked == [member(1).node_id]
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_a_refused_plan_is_made_anew() -> None:
    setting = Setting()
    setting.cluster.deploy(Manifest("web", "run", replicas=2))
    setting.ledger.is_leader, setting.ledger.refuse = True, 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(setting.leader.run)
        await trio.sleep(2)
        assert len(setting.starts()) == 2
        assert ("scheduler.refused", "changed meanwhile") in setting.notes
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
@pytest.mark.parametrize("noticed", [True, False])
async def test_another_term_begins_the_wait_of_an_exclusive_app_anew(noticed: bool) -> None:
    setting = Setting()
    setting.ledger.is_leader = True
    setting.cluster.deploy(ONE)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(setting.leader.run)
        await trio.sleep(EXCLUSIVE_WAIT_S - 1)
        assert not setting.starts()
        if noticed:
            setting.ledger.is_leader = False
            await setting.change()
            setting.ledger.is_leader = True
        setting.ledger.term += 1
        await setting.change()
        await trio.sleep(EXCLUSIVE_WAIT_S - 1)
        assert not setting.starts()
        await trio.sleep(2)
        assert len(setting.starts()) == 1
        nursery.cancel_scope.cancel()
