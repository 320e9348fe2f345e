"""What is told, how often, and within which budget."""

from __future__ import annotations

import pytest

from gossip.dissemination import Dissemination, transmissions_max
from gossip.messages import GOSSIP, UPDATE_OVERHEAD_BYTES, RecordAdvert
from tests.unit.gossip.network import id_of
from tests.unit.gossip.statements import a_claim, a_death, a_suspect


@pytest.mark.parametrize(("members", "times"), [(1, 4), (5, 4), (9, 4), (10, 8), (99, 8), (1000, 16)])
def test_transmissions_grow_with_the_logarithm(members: int, times: int) -> None:
    assert transmissions_max(members, 4) == times


def test_an_update_is_sent_so_often_and_no_more() -> None:
    broadcasts = Dissemination()
    broadcasts.push(a_claim("b", 1))
    sent = [len(broadcasts.take(1000, transmissions=3)) for _ in range(5)]
    assert sent == [1, 1, 1, 0, 0]


def test_the_least_told_goes_first_and_the_newest_among_equals() -> None:
    broadcasts = Dissemination()
    one, two, three = (a_claim(name, 1) for name in "bcd")
    room = len(GOSSIP.encode(one)) + UPDATE_OVERHEAD_BYTES
    broadcasts.push(one)
    broadcasts.take(room, transmissions=9)
    broadcasts.push(two)
    broadcasts.push(three)
    order = [GOSSIP.decode(broadcasts.take(room, transmissions=9)[0]) for _ in range(3)]
    assert order == [three, two, three]


def test_what_does_not_fit_waits_and_smaller_updates_go() -> None:
    broadcasts = Dissemination()
    large, small = a_suspect("b", 1, "c"), RecordAdvert(id_of("d"), 1, 1)
    broadcasts.push(small)
    broadcasts.push(large)
    room = len(GOSSIP.encode(small)) + UPDATE_OVERHEAD_BYTES
    taken = broadcasts.take(room, transmissions=9)
    assert [GOSSIP.decode(encoded) for encoded in taken] == [small]


def test_a_newer_statement_silences_the_older_ones() -> None:
    broadcasts = Dissemination()
    broadcasts.push(a_claim("b", 1))
    broadcasts.push(a_suspect("b", 1, "c"))
    broadcasts.confirm(a_suspect("b", 1, "d"))
    assert len(broadcasts) == 2
    broadcasts.push(a_suspect("b", 2, "e"))
    assert len(broadcasts) == 1
    broadcasts.push(a_death("b", 2, "e"))
    assert len(broadcasts) == 1
    broadcasts.push(a_claim("b", 3))
    assert [GOSSIP.decode(encoded) for encoded in broadcasts.take(1000, transmissions=9)] == [a_claim("b", 3)]


def test_what_must_lead_leads_and_is_not_sent_twice_in_a_packet() -> None:
    broadcasts = Dissemination()
    accusation, other = a_suspect("b", 1, "c"), a_claim("d", 1)
    broadcasts.push(accusation)
    broadcasts.push(other)
    taken = broadcasts.take(1000, transmissions=9, first=(GOSSIP.encode(accusation),))
    assert [GOSSIP.decode(encoded) for encoded in taken] == [accusation, other]


def test_a_removed_member_is_no_longer_spoken_of() -> None:
    broadcasts = Dissemination()
    broadcasts.push(a_claim("b", 1))
    broadcasts.push(RecordAdvert(id_of("b"), 1, 1))
    broadcasts.forget(id_of("b"))
    assert len(broadcasts) == 0
