"""Real ledgers on the loopback: links, disks and all, a few nodes in one process."""

from __future__ import annotations

import os
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ledger.boot import begin_boot
from consensus.ledger.ledger import Ledger, LedgerChanged
from consensus.ledger.ledger_entries import AddInvite, Admit, CreateMesh, Noop, PutApiToken
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ApiToken, Invite, Member, MemberStatus, MeshRecord
from consensus.ledger.recovery import ANNOUNCE, Announcement
from consensus.ledger.watchers import BURST
from consensus.log.disk import RealDisk
from consensus.log.log_store import LogOptions, LogStore
from consensus.log.snapshot_store import SnapshotStore
from consensus.proposals import read_indexes
from consensus.raft.messages import TimeoutNow
from consensus.replica.epochs import epoch_number
from consensus.replica.group_effects import GroupConfig, Mode
from consensus.replica.host_pulls import PULL_LOG
from consensus.replica.pull import PullRequest
from mesh.errors import ConflictError, DeadlineError, NoQuorumError, OutcomeUnknown, RefusedError
from mesh.loop.future import OneShotFuture
from mesh.names import MeshId, NodeId
from tests.unit.mesh.nodes import MESH, Node, make_nodes, running

SMALL = LogOptions(segment_bytes=64 * 1024, ballast_bytes=64 * 1024)


def wall_ms() -> int:
    return int(time.time() * 1000)


def soon(seconds: float = 20.0) -> float:
    return trio.current_time() + seconds


def token(name: str) -> PutApiToken:
    return PutApiToken(ApiToken(name, name, b"h" * 32, ("read",), 0, 0))


async def propose(ledger: Ledger, name: str) -> None:
    await ledger.propose(token(name), deadline=soon())


@dataclass
class LedgerNode:
    """A node with its ledger; `start` and `stop` as often as a test likes."""

    node: Node
    home: Path
    founder: bool = False
    contacts: tuple[NodeId, ...] = ()
    state: Callable[[Path], LedgerState] = lambda home: LedgerState()
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    async def start(self, nursery: trio.Nursery) -> None:
        self.scope = trio.CancelScope()
        self.done = trio.Event()
        self.node.replace_server()  # a restart registers its methods anew
        store = LogStore.open(RealDisk(self.home / "log"), b"k" * 32, random_bytes=os.urandom, options=SMALL)
        start = begin_boot(RealDisk(self.home), store.store_id, os.urandom)
        self.boot = start.boot
        self.ledger = Ledger(
            self.node.id,
            MESH,
            start,
            log=store,
            snapshots=SnapshotStore(RealDisk(self.home / "snapshots"), b"s" * 32, random_bytes=os.urandom),
            founder=self.founder,
            peers=self.node.peers,
            server=self.node.server,
            rng=random.Random(self.node.id + str(self.boot.counter)),
            wall_ms=wall_ms,
            contacts=self.contacts,
            config=GroupConfig(snapshot_entries=50),
            state=self.state(self.home),
        )
        await nursery.start(self._run)

    async def _run(self, *, task_status: trio.TaskStatus[None]) -> None:
        with self.scope:
            await self.ledger.run(task_status=task_status)
        self.done.set()

    async def stop(self) -> None:
        self.scope.cancel()
        await self.done.wait()
        self.node.replace_server()  # what is stopped answers nothing

    def record(self) -> Member:
        identity = self.node.identity
        return Member(
            node_id=identity.node_id,
            name=identity.node_id[:4],
            public_key=identity.public_key,
            certificate=identity.certificate,
            trusted=True,
            may_invite=True,
            may_vote=True,
            zone="z",
            provider="",
            labels=(),
            addresses=(self.node.address,),
            status=MemberStatus.ACTIVE,
            boot=self.boot,
            joined_ms=1,
            seen_alive=True,
            feature_level=1,
            away_until_ms=0,
            relearn=False,
        )


@dataclass
class Mesh:
    nursery: trio.Nursery
    members: list[LedgerNode]

    def leader(self) -> LedgerNode | None:
        return next((member for member in self.members if not member.done.is_set() and member.ledger.is_leader), None)

    async def wait_leader(self) -> LedgerNode:
        async with trio.open_nursery() as nursery:
            for member in self.members:
                if not member.done.is_set():
                    nursery.start_soon(self._leads, member, nursery.cancel_scope)
        found = self.leader()
        assert found is not None
        return found

    async def _leads(self, member: LedgerNode, scope: trio.CancelScope) -> None:
        async with member.ledger.watch() as changes:
            while not member.ledger.is_leader:
                await changes.receive()
        scope.cancel()


@asynccontextmanager
async def mesh_of(
    folder: Path, count: int, *, voters: int, state: Callable[[Path], LedgerState] = lambda home: LedgerState()
) -> AsyncIterator[Mesh]:
    """A mesh of so many nodes, the first of them voters; `state` is made at each start of one, in its home."""
    nodes = make_nodes(folder / "identities", count)
    async with running(nodes) as nursery:
        members = [LedgerNode(node, folder / str(number), state=state) for number, node in enumerate(nodes)]
        members[0].founder = True
        for member in members:
            member.contacts = tuple(node.id for node in nodes if node is not member.node)
            await member.start(nursery)
        first = members[0].ledger
        created = CreateMesh(MeshRecord(MESH, 1, 1, wall_ms()), members[0].record(), ())
        await first.create_mesh(created, deadline=soon())
        invite = Invite("t", b"k" * 32, 50, 0, nodes[0].id, True, (), (), False)
        await first.propose(AddInvite(invite, 3_600_000), deadline=soon())
        for member in members[1:]:
            await first.propose(Admit("t", member.record(), ()), deadline=soon())
        for upto in range(1, voters):
            ids = frozenset(node.id for node in nodes[:upto])
            learner = frozenset({nodes[upto].id})
            await first.change_membership(ids, learner, deadline=soon())
            await _promote(first, ids | learner)
        for member in members:
            await member.ledger.wait_index(first.state.applied, deadline=soon())
        yield Mesh(nursery, members)
        for member in members:
            member.scope.cancel()


async def _promote(ledger: Ledger, voters: frozenset[NodeId]) -> None:
    """As soon as the learner has caught up, which the leader finds out by its next heartbeat."""
    while True:
        try:
            await ledger.change_membership(voters, frozenset(), deadline=soon())
        except RefusedError, ConflictError:
            await ledger.read_barrier(deadline=soon())  # a round of heartbeats
        else:
            return


async def test_a_founder_alone_creates_a_mesh_and_finds_it_after_a_restart(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 1, voters=1) as mesh:
        (one,) = mesh.members
        committed = await one.ledger.propose(token("a"), deadline=soon())
        assert one.ledger.state.applied >= committed.index
        await one.stop()
        await one.start(mesh.nursery)
        await one.ledger.read_barrier(deadline=soon())
        assert "a" in one.ledger.state.tokens
        await one.ledger.propose(token("b"), deadline=soon())


async def test_any_node_proposes_reads_and_sees_the_same(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 4, voters=3) as mesh:
        assert mesh.members[3].ledger.status().mode is Mode.OBSERVER
        async with trio.open_nursery() as nursery:
            for number, member in enumerate(mesh.members):
                for turn in range(10):
                    nursery.start_soon(propose, member.ledger, f"{number}-{turn}")
        for member in mesh.members:
            await member.ledger.read_barrier(deadline=soon())
            assert len(member.ledger.state.tokens) == 40
            assert member.ledger.age() < 10
            assert member.ledger.quorum().voters == mesh.members[0].ledger.quorum().voters
        assert len({member.ledger.state.digest() for member in mesh.members}) == 1


async def test_direct_reads_work_on_every_node(tmp_path: Path) -> None:
    async def is_confirmed(ledger: Ledger) -> bool:
        outcome = OneShotFuture[bool]()
        ledger.try_read_barrier(outcome.set_result)
        return await outcome.wait()

    async with mesh_of(tmp_path, 4, voters=3) as mesh:
        ledgers = [member.ledger for member in mesh.members]
        for number, ledger in enumerate(ledgers):
            while not await is_confirmed(ledger):  # its first round is only a trial
                await ledger.read_barrier(deadline=soon())
            await propose(ledgers[number - 1], str(number))
            assert await is_confirmed(ledger)
            assert len(ledger.state.tokens) == number + 1


async def test_a_leader_need_not_ask_each_time_and_nobody_else_may_go_by_its_own_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(read_indexes, "RENEWED_S", 1.0)  # at once
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        leader = (await mesh.wait_leader()).ledger
        while not leader.has_lease():  # on a busy machine a lease may be over by now
            await leader.read_barrier(deadline=soon())
        assert [member.ledger.has_lease() for member in mesh.members].count(True) <= 1
        read, asked = leader._group.read, trio.Event()

        def noted(now: float, token: int) -> None:
            read(now, token)
            asked.set()

        monkeypatch.setattr(leader._group, "read", noted)
        while not asked.is_set():  # it is renewed for as long as somebody wants to know
            leader.has_lease()
            await trio.sleep(0.001)


async def test_who_reads_while_a_question_is_under_way_shares_the_next_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        leader = await mesh.wait_leader()
        reader = next(member.ledger for member in mesh.members if member is not leader)
        await reader.read_barrier(deadline=soon())
        asked: list[int] = []
        read = reader._group.read

        def counted(now: float, token: int) -> None:
            asked.append(token)
            read(now, token)

        monkeypatch.setattr(reader._group, "read", counted)
        done = 0

        async def barrier(deadline: float) -> None:
            nonlocal done
            await reader.read_barrier(deadline=deadline)
            done += 1

        async with trio.open_nursery() as nursery:
            with trio.CancelScope() as given_up:
                async with trio.open_nursery() as first:
                    for _ in range(2):  # the second one would ask for all others
                        first.start_soon(barrier, soon())
                    await trio.lowlevel.checkpoint()
                    for _ in range(20):
                        nursery.start_soon(barrier, soon())
                    await trio.lowlevel.checkpoint()
                    given_up.cancel()
        assert done == 20, "they do not depend on one who gives up"
        assert len(asked) < 5


async def test_a_refusal_by_the_ledger_is_the_error_that_it_is(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 2, voters=1) as mesh:
        await mesh.members[1].ledger.propose(token("a"), deadline=soon())
        with pytest.raises(ConflictError, match="already exists"):
            await mesh.members[1].ledger.propose(token("a"), deadline=soon())


async def test_the_leader_ends_and_the_others_go_on_and_it_comes_back(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        first = await mesh.wait_leader()
        await first.stop()
        others = [member for member in mesh.members if member is not first]
        await others[0].ledger.propose(token("a"), deadline=soon())
        assert others[0].ledger.term > 1
        await first.start(mesh.nursery)
        await first.ledger.read_barrier(deadline=soon())
        assert "a" in first.ledger.state.tokens


async def test_without_a_quorum_a_write_names_it_and_reads_go_on(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        stays = mesh.members[1]
        for member in mesh.members:
            if member is not stays:
                await member.stop()
        async with stays.ledger.watch() as changes:
            while stays.ledger.leader is not None:
                await changes.receive()
        with pytest.raises(NoQuorumError, match=r"of 3 voters reached \(.*, 2 needed"):
            await stays.ledger.propose(token("a"), deadline=soon(1.0))
        with pytest.raises(NoQuorumError):
            await stays.ledger.read_barrier(deadline=soon(0.5))
        assert not stays.ledger.quorum().has_leader
        assert len(stays.ledger.state.members) == 3


async def test_what_was_sent_and_never_answered_is_told_as_unknown(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        leader = await mesh.wait_leader()
        for member in mesh.members:
            if member is not leader:
                await member.stop()
        with pytest.raises(OutcomeUnknown):
            await leader.ledger.propose(token("a"), deadline=soon(3.0))


async def test_leadership_can_be_handed_over(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        leader = await mesh.wait_leader()
        successor = await leader.ledger.transfer_leadership(deadline=soon())
        assert successor != leader.node.id
        with pytest.raises(ConflictError):
            await leader.ledger.transfer_leadership(deadline=soon())


async def test_leadership_is_handed_over_though_the_word_for_it_is_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        leader = await mesh.wait_leader()
        notify_all, lost = leader.node.peers.notify_all, list[object]()

        def lose_the_first(peers: Sequence[NodeId], method: Any, envelope: Any) -> int:
            if isinstance(envelope.body, TimeoutNow) and not lost:
                lost.append(envelope)
                return 1
            return notify_all(peers, method, envelope)

        monkeypatch.setattr(leader.node.peers, "notify_all", lose_the_first)
        assert await leader.ledger.transfer_leadership(deadline=soon(10.0)) != leader.node.id
        assert lost


async def test_whoever_watches_is_told_and_a_slow_one_holds_nobody_up(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 1, voters=1) as mesh:
        ledger = mesh.members[0].ledger
        async with ledger.watch() as slow, ledger.watch() as changes:
            for number in range(5):
                committed = await ledger.propose(token(str(number)), deadline=soon())
            while (await changes.receive()).index < committed.index:
                pass
            assert isinstance(slow.receive_nowait(), LedgerChanged)
            with pytest.raises(trio.WouldBlock):
                slow.receive_nowait()


async def test_a_snapshot_is_taken_and_a_newcomer_starts_from_it(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 2, voters=1) as mesh:
        one, other = mesh.members
        await other.stop()
        for number in range(120):
            await one.ledger.propose(token(str(number)), deadline=soon())
        while one.ledger.status().snapshot_index == 0:
            await one.ledger.propose(Noop(), deadline=soon())
        await one.stop()
        await one.start(mesh.nursery)
        await one.ledger.read_barrier(deadline=soon())
        assert len(one.ledger.state.tokens) == 120
        await other.start(mesh.nursery)
        await other.ledger.wait_index(one.ledger.state.applied, deadline=soon())
        assert other.ledger.state.digest() == one.ledger.state.digest()


async def test_another_mesh_gets_nothing(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 2, voters=1) as mesh:
        one, other = mesh.members
        request = PullRequest(MeshId("b" * 26), 0, 1, 0, 0, 0)
        with pytest.raises(RefusedError, match="different mesh"):
            await other.node.peers.call(one.node.id, PULL_LOG, request, deadline=soon())


async def test_a_stranger_does_not_have_those_look_for_news_who_hear_the_leader(tmp_path: Path) -> None:
    """They would ask one another every second, until there is another leader."""
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        for member in mesh.members:
            await member.ledger.read_barrier(deadline=soon())
            member.ledger.catch_up()
            assert not member.ledger._group._observer.puller.is_running


async def test_the_last_survivor_recovers_and_says_before_that_it_need_not(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=3) as mesh:
        before = await mesh.members[0].ledger.propose(token("before"), deadline=soon())
        leader = await mesh.wait_leader()
        with pytest.raises(RefusedError, match="nothing to recover"):
            await leader.ledger.recover(2, deadline=soon())
        survivor = next(member for member in mesh.members if member is not leader)
        await survivor.ledger.wait_index(before.index, deadline=soon())  # the other two may have been the majority
        for member in mesh.members:
            if member is not survivor:
                await member.stop()
        async with survivor.ledger.watch() as changes:
            while survivor.ledger.leader is not None:
                await changes.receive()
        (alone,) = await survivor.ledger.survivors(deadline=soon())
        assert alone.node_id == await survivor.ledger.recover(2, deadline=soon())
        await survivor.ledger.propose(token("after"), deadline=soon())
        assert survivor.ledger.quorum().voters == (survivor.node.id,)
        assert epoch_number(survivor.ledger.status().epoch) == 2
        assert survivor.ledger.state.mesh is not None
        assert epoch_number(survivor.ledger.state.mesh.epoch) == 2
        assert set(survivor.ledger.state.tokens) == {"before", "after"}


async def test_what_was_changed_through_a_node_is_seen_there_at_once(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 4, voters=3) as mesh:
        for member in mesh.members:
            committed = await member.ledger.propose(token(f"of-{member.node.id}"), deadline=soon())
            assert member.ledger.state.applied >= committed.index


async def test_a_copy_is_waited_for_until_it_is_as_new_as_anothers(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=2) as mesh:
        leader = (await mesh.wait_leader()).ledger
        observer = mesh.members[2].ledger
        index = observer.state.applied + 1
        async with trio.open_nursery() as nursery:
            for ledger in (leader, observer):
                nursery.start_soon(partial(ledger.wait_position, 1, index, deadline=soon()))
            await propose(leader, "next")
        assert observer.state.applied >= index
        with pytest.raises(DeadlineError, match="caught up"):
            await observer.wait_position(2, 1, deadline=trio.current_time())


async def test_two_who_announce_an_epoch_at_once_are_both_answered(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 2, voters=2) as mesh:
        asker, asked = mesh.members
        announce = partial(asker.node.peers.call, asked.node.identity.node_id, ANNOUNCE, deadline=soon())
        async with trio.open_nursery() as nursery:
            for number in (2, 3):
                nursery.start_soon(announce, Announcement(number))
        assert asked.ledger.status().reserved_epoch == 3


async def test_the_last_of_a_long_row_of_changes_is_told_too(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 1, voters=1) as mesh:
        ledger = mesh.members[0].ledger
        async with ledger.watch() as changes:
            for _ in range(BURST + 50):
                done = await ledger.propose(Noop(), deadline=soon())
            with trio.fail_after(20):
                while (await changes.receive()).index < done.index:
                    pass
