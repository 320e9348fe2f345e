"""Changes over links that come and go: the simulator has the machines, and not what carries their requests."""

from __future__ import annotations

import random
from pathlib import Path

import trio

from consensus.ledger.ledger_entries import AddInvite
from consensus.ledger.records import Invite
from mesh.errors import OutcomeUnknown, UnavailableError
from mesh.transports.stream import Stream
from mesh.transports.tcp import dial_tcp
from tests.unit.consensus.test_ledger import LedgerNode, Mesh, mesh_of, soon

CLIENTS = 3  # of each node
CHANGES = 12  # of each client


async def test_what_is_told_of_a_change_is_true_though_links_come_and_go(tmp_path: Path) -> None:
    """Done is there, nothing happened is not there; only of what is unknown either may be."""
    chance = random.Random(1)
    done: set[str] = set()
    never: set[str] = set()
    changed = trio.Event()

    async def dial(address: str) -> Stream:
        for _ in range(chance.choice([0, 0, 0, 10, 30])):  # it takes a while, in changes made meanwhile
            await changed.wait()
        return await dial_tcp(address)

    async def change(member: LedgerNode, name: str) -> None:
        invite = Invite(name, b"k" * 32, 1, 0, member.node.id, True, (), (), False)
        try:
            await member.ledger.propose(AddInvite(invite, 3_600_000), deadline=soon(chance.choice([0.1, 0.3])))
        except OutcomeUnknown:
            return
        except UnavailableError:
            never.add(name)
        else:
            done.add(name)

    async def changes(member: LedgerNode, client: int) -> None:
        nonlocal changed
        for number in range(CHANGES):
            if chance.random() < 0.3:
                lose_a_link(mesh, chance)
            await change(member, f"{member.node.id}-{client}-{number}")
            changed.set()
            changed = trio.Event()

    async with mesh_of(tmp_path, 4, voters=3) as mesh:
        for member in mesh.members:
            member.node.peers._dialer._dial_address = dial
        async with trio.open_nursery() as nursery:
            for member in mesh.members:
                for client in range(CLIENTS):
                    nursery.start_soon(changes, member, client)
        changed.set()  # for good: no dial takes any longer
        for member in mesh.members:
            await member.ledger.read_barrier(deadline=soon())
            there = member.ledger.state.invites.keys()
            assert done <= there
            assert not never & there
    assert done


def lose_a_link(mesh: Mesh, chance: random.Random) -> None:
    """One is closed, or replaced as when both ends have dialled."""
    links = chance.choice(mesh.members).node.peers._links.all_links()
    if links:
        link = chance.choice(sorted(links, key=lambda link: (link.hello.node_id, link.opened_at)))
        if link.open and chance.random() < 0.5:
            link.drain()
        else:
            link.close("it was lost")
