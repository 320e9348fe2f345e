"""The layout as it is agreed on: who says what, what ends a move, and when the leader proposes another table."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import pytest

from consensus.layout.duty import DRAINED_AFTER_S, MOVED_AFTER_S, STEADY_S, LayoutDuty
from consensus.layout.state import Abandon, Arrived, Change, LayoutState, Offer, SetLayout, for_layout
from consensus.layout.table import PARTITIONS, Layout
from consensus.ledger.ledger_entries import Done, Entry, ForPart, Refused, Result
from consensus.ledger.ledger_facts import Context
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Member, MemberStatus, MeshRecord, Out
from mesh.errors import DamagedError
from mesh.names import MeshId, NodeId
from tests.unit.consensus.test_ledger_state import NOW, member

GIB = 1024
NODES = {number: member(number) for number in range(1, 6)}
IDS = {number: one.node_id for number, one in NODES.items()}


class Mesh:
    """A ledger with these members, and a leader who looks at it."""

    def __init__(self, *numbers: int, moved_after_s: float = MOVED_AFTER_S) -> None:
        self.state = LedgerState()
        self.state._facts.mesh = MeshRecord(MeshId("m"), 1, 3, NOW)
        self.duty = LayoutDuty(moved_after_s)
        self.now = 0.0
        self.here = {IDS[number] for number in numbers}
        self.again: list[float] = []
        for number in numbers:
            self.join(number)

    @property
    def table(self) -> Layout:
        assert self.state.layout.table is not None
        return self.state.layout.table

    def join(self, number: int, **change: object) -> None:
        self.put(replace(NODES[number], **change))  # type: ignore[arg-type]
        self.here.add(IDS[number])
        self.say(number, Offer(GIB, True))

    def put(self, one: Member) -> None:
        self.state._facts.members[one.node_id] = one

    def say(self, number: int, change: Change) -> Result:
        entry = for_layout(change)
        return self.state.layout.run(entry.payload, Context(1, 1, NOW, IDS[number]))

    def look(self, after_s: float = 0.0) -> list[Entry]:
        """The leader looks after so long, and what it proposes is agreed on."""
        self.now += after_s
        self.again = []
        entries = self.duty.plan(self.now, NOW + int(1000 * self.now), self.state, self.here, self.again)
        for entry in entries:
            assert isinstance(entry, ForPart)
            assert isinstance(self.state.layout.run(entry.payload, Context(1, 1, NOW, IDS[1])), Done)
        return entries

    def settle(self) -> None:
        """Everything arrives, until nothing is left to be proposed."""
        moving = True
        while moving:
            for number, node_id in IDS.items():
                self.say(number, Arrived(moves(self.state.layout.awaited(node_id))))
            moving = bool(self.look() or self.look(STEADY_S))


def moves(found: Mapping[int, int]) -> tuple[tuple[int, int], ...]:
    return tuple(found.items())


def holders(mesh: Mesh) -> set[NodeId]:
    return {node for partition in range(PARTITIONS) for node in mesh.table.holders(partition)}


def test_the_first_table_comes_with_the_first_offer_and_a_newcomer_waits_for_a_quiet_moment() -> None:
    mesh = Mesh(1)
    assert mesh.look()
    assert mesh.table.holders(0) == (IDS[1],)
    mesh.join(2)
    assert not mesh.look(1)
    assert mesh.again == [1 + STEADY_S]
    mesh.join(3)
    assert not mesh.look(STEADY_S - 1), "somebody else came since"
    assert mesh.look(STEADY_S)
    assert not mesh.look(60), "it is on its way"
    assert mesh.table.holders(0) == (IDS[1],)
    assert set(mesh.table.incoming(0)) == {IDS[1], IDS[2], IDS[3]}


def test_a_move_ends_with_the_word_of_its_last_heir() -> None:
    mesh = Mesh(1)
    mesh.look()
    mesh.join(2)
    mesh.join(3)
    mesh.look()
    mesh.look(STEADY_S)
    second, third = (mesh.state.layout.awaited(IDS[number]) for number in (2, 3))
    assert len(second) == len(third) == PARTITIONS
    mesh.say(2, Arrived(moves(second)))
    assert mesh.table.holders(5) == (IDS[1],)
    assert not mesh.state.layout.awaited(IDS[2])
    mesh.say(3, Arrived(((5, third[5]),)))
    assert set(mesh.table.holders(5)) == {IDS[1], IDS[2], IDS[3]}
    assert mesh.table.holders(6) == (IDS[1],)
    assert len(mesh.table.moving()) == PARTITIONS - 1


@pytest.mark.parametrize("said", [((5, 1),), ((5, 99),), ((-1, 2),), ((PARTITIONS, 2),)])
def test_word_of_another_move_counts_for_none(said: tuple[tuple[int, int], ...]) -> None:
    mesh = Mesh(1)
    mesh.look()
    mesh.join(2)
    mesh.look()
    mesh.look(STEADY_S)
    before = mesh.state.layout.snapshot()
    assert isinstance(mesh.say(2, Arrived(said)), Done)
    assert isinstance(mesh.say(4, Arrived(moves(mesh.table.moving()))), Done), "who is no heir has nothing to say"
    assert mesh.state.layout.snapshot() == before


def test_what_arrived_for_one_move_does_not_count_for_the_next() -> None:
    """A holder that went may have been the only one to have something: whoever moves the partition looks again."""
    mesh = Mesh(1, 2)
    mesh.settle()
    mesh.join(3)
    mesh.join(4)
    mesh.look()
    mesh.look(STEADY_S)
    mesh.say(3, Arrived(moves(mesh.state.layout.awaited(IDS[3]))))
    assert not mesh.state.layout.awaited(IDS[3])
    mesh.put(replace(NODES[2], status=MemberStatus.REMOVED))
    assert mesh.look(), "who was removed loses its partitions at once"
    assert mesh.state.layout.awaited(IDS[3])


def test_of_two_tables_made_from_one_the_second_is_refused() -> None:
    mesh = Mesh(1)
    mesh.look()
    mesh.join(2)
    mesh.look()
    table = mesh.table
    mesh.look(STEADY_S)
    assert isinstance(mesh.say(1, SetLayout(replace(table, version=table.version + 1))), Refused)


def test_who_is_down_keeps_its_partitions_for_ten_minutes() -> None:
    mesh = Mesh(1, 2, 3, 4)
    mesh.settle()
    assert holders(mesh) == {IDS[number] for number in (1, 2, 3, 4)}
    began = mesh.now
    mesh.state._facts.outs[IDS[4]] = Out(IDS[4], NOW + int(1000 * began), "down")
    assert not mesh.look(MOVED_AFTER_S - 1)
    assert mesh.again == [began + MOVED_AFTER_S]
    assert mesh.look(1)
    mesh.settle()
    assert holders(mesh) == {IDS[number] for number in (1, 2, 3)}
    del mesh.state._facts.outs[IDS[4]]
    mesh.settle()
    assert holders(mesh) == {IDS[number] for number in (1, 2, 3, 4)}


def test_who_is_drained_gives_its_partitions_away_unless_it_only_starts_anew() -> None:
    mesh = Mesh(1, 2, 3, 4)
    mesh.settle()
    mesh.put(replace(NODES[4], status=MemberStatus.DRAINING))
    assert not mesh.look()
    assert mesh.again == [mesh.now + DRAINED_AFTER_S]
    mesh.here.remove(IDS[4])
    assert not mesh.look(DRAINED_AFTER_S - 1)
    assert not mesh.look(DRAINED_AFTER_S), "`freecloud down` drains as well"
    mesh.here.add(IDS[4])
    assert not mesh.look()
    assert mesh.look(DRAINED_AFTER_S)
    mesh.settle()
    assert holders(mesh) == {IDS[number] for number in (1, 2, 3)}
    assert not mesh.look(60)


def test_a_move_to_a_node_without_room_is_given_up_and_goes_elsewhere() -> None:
    mesh = Mesh(1, 2, 3)
    mesh.settle()
    mesh.join(4)
    mesh.look()
    mesh.look(STEADY_S)
    assert (moving := moves(mesh.table.moving()))
    mesh.say(4, Offer(GIB, False))
    assert mesh.look() == [for_layout(Abandon(moving))]
    mesh.settle()
    assert holders(mesh) == {IDS[number] for number in (1, 2, 3)}
    mesh.say(4, Offer(GIB, True))
    mesh.settle()
    assert IDS[4] in holders(mesh)


def test_who_is_not_trusted_holds_nothing_of_its_own() -> None:
    mesh = Mesh(1)
    mesh.join(2, trusted=False)
    mesh.settle()
    assert holders(mesh) == {IDS[1]}


def test_a_snapshot_holds_all_of_it() -> None:
    mesh = Mesh(1)
    assert LayoutState().snapshot() == b"", "an older program can read the ledger's snapshot as long as there is none"
    mesh.look()
    mesh.join(2)
    mesh.join(3)
    mesh.look()
    mesh.look(STEADY_S)
    mesh.say(2, Arrived(moves(mesh.state.layout.awaited(IDS[2]))[:100]))
    copy = LedgerState()
    copy.restore(mesh.state.snapshot())
    assert copy.snapshot() == mesh.state.snapshot()
    assert copy.layout.capacities == mesh.state.layout.capacities
    for state in (copy.layout, mesh.state.layout):
        assert len(state.awaited(IDS[2])) == PARTITIONS - 100
        payload = for_layout(Arrived(moves(state.awaited(IDS[3])))).payload
        state.run(payload, Context(1, 1, NOW, IDS[3]))
        assert len(state.table.moving() if state.table else ()) == PARTITIONS - 100
    assert copy.layout.snapshot() == mesh.state.layout.snapshot()
    with pytest.raises(DamagedError):
        copy.layout.restore(b"nothing")
