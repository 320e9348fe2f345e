"""Which groups there are: each is founded once, and its epoch only rises."""

from __future__ import annotations

import random

import pytest

from consensus.groups import SLOTS
from consensus.groups.directory import Directory, FoundGroup, GroupRecord, NoteEpoch, for_directory
from consensus.ledger.ledger_entries import Done, Refused, Result
from consensus.ledger.ledger_facts import Context
from consensus.ledger.ledger_state import LedgerState
from consensus.replica.epochs import new_epoch, opening_term
from mesh.errors import DamagedError
from mesh.names import NodeId
from tests.unit.consensus.test_ledger_state import Script

A, B = NodeId("a"), NodeId("b")
VOTERS = ((A, b"a" * 16), (B, b"b" * 16))


def say(directory: Directory, change: FoundGroup | NoteEpoch, *, by: NodeId = A, term: int = 1) -> Result:
    return directory.run(for_directory(change).payload, Context(1, term, 0, by))


def test_of_two_who_found_a_group_the_first_one_has() -> None:
    directory = Directory()
    assert isinstance(say(directory, FoundGroup(3, VOTERS)), Done)
    assert isinstance(say(directory, FoundGroup(3, VOTERS[1:]), by=B), Done)
    assert directory.groups == {3: GroupRecord(3, 3, VOTERS, A, 1)}


@pytest.mark.parametrize(
    "change", [FoundGroup(0, VOTERS), FoundGroup(SLOTS.stop, VOTERS), FoundGroup(1, ()), NoteEpoch(1, 2)]
)
def test_what_names_no_group_is_refused(change: FoundGroup | NoteEpoch) -> None:
    directory = Directory()
    assert isinstance(say(directory, change), Refused)
    assert isinstance(directory.run(b"no entry", Context(1, 1, 0, A)), Refused)
    assert directory.snapshot() == b"", "as in a mesh of before there were groups"


def test_one_slot_has_another_number_in_each_history() -> None:
    numbers = set()
    for term in (1, *(opening_term(new_epoch(2, random.Random(seed))) for seed in range(2))):
        say(directory := Directory(), FoundGroup(3, VOTERS), term=term)
        numbers.add(directory.groups[3].number)
    assert len(numbers) == 3


def test_an_epoch_never_goes_back() -> None:
    say(directory := Directory(), FoundGroup(3, VOTERS))
    for change in (NoteEpoch(3, 5), NoteEpoch(3, 4), FoundGroup(3, VOTERS)):
        assert isinstance(say(directory, change), Done)
        assert directory.groups[3].epoch == 5


def test_it_travels_in_the_snapshot_of_the_ledger() -> None:
    script, copy = Script(), LedgerState()
    before = script.state.snapshot()
    assert isinstance(script.say(for_directory(FoundGroup(16, VOTERS))), Done)
    copy.restore(script.state.snapshot())
    assert copy.directory.groups == script.state.directory.groups != {}
    copy.restore(before)
    assert not copy.directory.groups


def test_a_damaged_snapshot_changes_nothing() -> None:
    say(directory := Directory(), FoundGroup(3, VOTERS))
    for use in (directory.check, directory.restore):
        with pytest.raises(DamagedError):
            use(directory.snapshot()[:-1])
    assert list(directory.groups) == [3]
