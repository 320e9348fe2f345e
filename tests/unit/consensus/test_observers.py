"""What an observer can do through others: who leads is news to it that nobody may bring for seconds."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ledger.ledger_entries import LEDGER, OpenSession
from consensus.proposals.messages import Answer, ProposeRequest
from consensus.proposals.proposals import PROPOSE, OnAnswers
from consensus.replica.group_effects import Mode
from mesh.errors import OutcomeUnknown, UpgradeNeeded
from mesh.names import NodeId
from mesh.transports.stream import Stream
from mesh.transports.tcp import dial_tcp
from tests.unit.consensus.test_ledger import LedgerNode, Mesh, mesh_of, soon, token
from tests.unit.mesh.nodes import wait_linked

COMMIT_NOTED_S = 1.0
"""By then a quiet node has written down what is committed: after a restart there is nothing to copy."""


async def test_an_observer_that_comes_back_to_a_quiet_mesh_need_not_wait_for_news(tmp_path: Path) -> None:
    """Nobody has any for it, so the question what is new stays open for five seconds; a change asks on its own."""
    async with mesh_of(tmp_path, 4, voters=3) as mesh:
        observer = mesh.members[3]
        await observer.ledger.propose(token("before"), deadline=soon())
        await trio.sleep(COMMIT_NOTED_S)
        await observer.stop()
        await observer.start(mesh.nursery)
        assert (observer.ledger.status().mode, observer.ledger.leader) == (Mode.OBSERVER, None)
        await observer.ledger.propose(token("after"), deadline=soon(3.0))


async def test_an_observer_that_the_leader_alone_cannot_reach_reads_through_others(tmp_path: Path) -> None:
    """Nothing comes back from a black hole, so a dial takes as long as a read may."""
    async with mesh_of(tmp_path, 5, voters=3) as mesh:
        observer, leader = mesh.members[3], await mesh.wait_leader()
        await link_with_all(observer, mesh)
        cut(observer, leader)
        for _ in range(2):
            await observer.ledger.read_barrier(deadline=soon(4.0))


async def test_two_observers_that_are_linked_with_each_other_alone_ask_somebody_else(tmp_path: Path) -> None:
    """As after a cut, when their links with all others have ended: neither has anything to tell the other."""
    async with mesh_of(tmp_path, 5, voters=3) as mesh:
        pair = one, other = mesh.members[3:]
        for member in pair:
            await member.stop()
            member.home = tmp_path / f"emptied-{member.node.id}"
            for link in member.node.peers._links.all_links():
                link.close("the way was cut")
        one.node.peers.connect_soon(other.node.id)
        await wait_linked(other.node, one.node)
        for member in pair:
            await member.start(mesh.nursery)
        for member in pair:
            await member.ledger.wait_index(mesh.members[0].ledger.state.applied, deadline=soon(10.0))


async def link_with_all(observer: LedgerNode, mesh: Mesh) -> None:
    """As gossip does in a mesh of this size."""
    peers = observer.node.peers
    with peers.watch_links() as links:
        for member in mesh.members:
            if member is not observer:
                peers.connect_soon(member.node.id)
        while len(peers.linked()) < len(mesh.members) - 1:
            await links.receive()


def cut(one: LedgerNode, other: LedgerNode) -> None:
    """Their link ends, and neither gets another one."""
    addresses = {one.node.address, other.node.address}

    async def dial(address: str) -> Stream:
        if address in addresses:
            await trio.sleep_forever()
        return await dial_tcp(address)

    for here, there in ((one, other), (other, one)):
        here.node.peers._dialer._dial_address = dial
        for link in here.node.peers._links.all_links():
            if link.hello.node_id == there.node.id:
                link.close("the way is cut")


async def test_what_arrived_over_a_link_that_was_given_up_since_is_not_taken_for_unsent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its number in the session would be given to the next change, and that be answered with this one's result."""
    async with mesh_of(tmp_path, 2, voters=1) as mesh:
        leader, observer = mesh.members
        await observer.ledger.propose(token("before"), deadline=soon())
        proposals = leader.ledger.proposals
        take = proposals._accept

        def take_silently(proposer: NodeId, requests: Sequence[ProposeRequest], give: OnAnswers) -> None:
            def retire(answers: Sequence[Answer]) -> None:
                link = leader.node.peers._links.get(observer.node.id)
                assert link is not None
                link.drain()

            take(proposer, requests, retire)

        with monkeypatch.context() as patched:
            patched.setattr(proposals, "_accept", take_silently)
            patched.setattr(observer.node, "dial", never)
            patched.setattr(leader.node, "dial", never)
            with pytest.raises(OutcomeUnknown):
                await observer.ledger.propose(token("arrived"), deadline=soon(1.0))
        await observer.ledger.propose(token("after"), deadline=soon())
        await observer.ledger.read_barrier(deadline=soon())
        assert {"before", "arrived", "after"} <= observer.ledger.state.tokens.keys()


async def test_a_change_whose_answer_cannot_be_read_may_have_happened(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As between two versions of the program."""
    async with mesh_of(tmp_path, 2, voters=1) as mesh:
        observer = mesh.members[1]
        await observer.ledger.propose(token("before"), deadline=soon())  # opens a session, however slow the disk is
        call = observer.node.peers.call

        async def answered_by_a_newer_one(node_id: NodeId, method: Any, request: Any, *, deadline: float) -> Any:
            answer = await call(node_id, method, request, deadline=deadline)
            if method is PROPOSE and not isinstance(LEDGER.decode(request.requests[0].entry), OpenSession):
                raise UpgradeNeeded("an answer of a newer program")
            return answer

        with monkeypatch.context() as patched:
            patched.setattr(observer.node.peers, "call", answered_by_a_newer_one)
            with pytest.raises(OutcomeUnknown):
                await observer.ledger.propose(token("arrived"), deadline=soon(1.0))
        await observer.ledger.propose(token("after"), deadline=soon())
        assert {"arrived", "after"} <= observer.ledger.state.tokens.keys()


async def never(address: str) -> Stream:
    """Dial a black hole."""
    await trio.sleep_forever()
    raise AssertionError
