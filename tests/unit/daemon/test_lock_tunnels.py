"""Between nodes with real ledgers: a database's process is told where the locks are kept, and when they have lapsed."""

from __future__ import annotations

from math import inf
from pathlib import Path

import pytest
import trio

from consensus.ledger.ledger_entries import ChangeMember, RaiseFeatureLevel
from daemon.sql.lock_tunnels import LockTunnels
from daemon.version import FEATURE_LEVEL
from query.channel.messages import AboutLocks, Closed, KeeperAt, Passed, ReplicaRole
from tests.unit.consensus.test_ledger import LedgerNode, mesh_of, propose, soon


def tunnels_of(member: LedgerNode) -> LockTunnels:
    return LockTunnels(member.node.id, member.ledger, member.node.peers, member.node.server)


def process_at(tunnels: LockTunnels, nursery: trio.Nursery) -> trio.MemoryReceiveChannel[AboutLocks]:
    """What it is told."""
    say, told = trio.open_memory_channel[AboutLocks](inf)
    nursery.start_soon(tunnels.run, say.send_nowait)
    return told


async def test_a_question_wakes_the_keeper_whose_answer_comes_behind_its_entries_while_it_leads(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 3, voters=3) as mesh, trio.open_nursery() as nursery:
        leader = await mesh.wait_leader()
        follower = next(each for each in mesh.members if each is not leader)
        await follower.ledger.read_barrier(deadline=soon())
        keeping, asking = tunnels_of(leader), tunnels_of(follower)
        asker = process_at(asking, nursery)
        assert [await asker.receive(), await asker.receive()] == [ReplicaRole(is_replica=True), KeeperAt(1)]
        asking.take(Passed(1, b"may I"))
        await keeping.wanted.wait()
        keeper = process_at(keeping, nursery)
        assert await keeper.receive() == ReplicaRole(is_replica=True)
        assert [await keeper.receive(), await keeper.receive()] == [KeeperAt(0, is_leader=True), Passed(1, b"may I")]
        await propose(leader.ledger, "before")
        applied = leader.ledger.state.applied
        keeping.take(Passed(1, b"yes"))
        assert await asker.receive() in (Passed(1, b"yes"), Passed(1, b"yes", is_current=True))
        assert follower.ledger.state.applied >= applied
        await leader.ledger.transfer_leadership(deadline=soon())
        assert Closed(1) in [await keeper.receive(), await keeper.receive()]
        assert await asker.receive() in (KeeperAt(0, is_leader=True), KeeperAt(2))
        nursery.cancel_scope.cancel()


async def test_replies_of_any_size_stay_in_order_and_tell_of_a_lease(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 2, voters=1) as mesh, trio.open_nursery() as nursery:
        leader, follower = mesh.members
        await leader.ledger.change_membership(
            frozenset([leader.node.id]), frozenset([follower.node.id]), deadline=soon()
        )
        newer = [ChangeMember(each.node.id, *[None] * 7, feature_level=FEATURE_LEVEL) for each in mesh.members]
        for entry in (*newer, RaiseFeatureLevel(FEATURE_LEVEL)):
            await leader.ledger.propose(entry, deadline=soon())
        await follower.ledger.read_barrier(deadline=soon())
        keeping, asking = tunnels_of(leader), tunnels_of(follower)
        keeper, asker = process_at(keeping, nursery), process_at(asking, nursery)
        told = [await asker.receive()]
        while told[-1] != KeeperAt(1):
            told.append(await asker.receive())
        assert ReplicaRole(is_replica=True) in told
        asking.take(Passed(1, b"may I"))
        while await keeper.receive() != Passed(1, b"may I"):
            pass
        for sizes in ([1], [2, 3], [200_000, 4], [5], [40_000, 40_000, 6]):
            await propose(leader.ledger, str(sizes[0]))
            await leader.ledger.read_barrier(deadline=soon())
            applied = leader.ledger.state.applied
            for size in sizes:
                keeping.take(Passed(1, bytes(size)))
            for size in sizes:
                assert await asker.receive() == Passed(1, bytes(size), is_current=True)
                assert follower.ledger.state.applied >= applied
        nursery.cancel_scope.cancel()


async def test_a_node_keeps_its_own_locks_for_as_long_as_the_leader_knows_no_such_tunnel(tmp_path: Path) -> None:
    async with mesh_of(tmp_path, 2, voters=1) as mesh, trio.open_nursery() as nursery:
        leader, observer = mesh.members
        await observer.ledger.read_barrier(deadline=soon())
        asker = process_at(tunnels_of(observer), nursery)
        assert [await asker.receive(), await asker.receive()] == [KeeperAt(1), KeeperAt(0)]
        tunnels_of(leader)
        assert await asker.receive() != KeeperAt(0)
        nursery.cancel_scope.cancel()


async def test_a_node_keeps_its_own_locks_while_the_leader_cannot_start_its_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("daemon.sql.lock_tunnels.HAND_OVER_S", 0.1)
    async with mesh_of(tmp_path, 2, voters=1) as mesh, trio.open_nursery() as nursery:
        leader, observer = mesh.members
        await observer.ledger.read_barrier(deadline=soon())
        tunnels_of(leader)
        asker = process_at(asking := tunnels_of(observer), nursery)
        assert await asker.receive() == KeeperAt(1)
        asking.take(Passed(1, b"may I"))
        assert await asker.receive() == KeeperAt(0)
        nursery.cancel_scope.cancel()
