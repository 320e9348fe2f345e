"""The shard map refuses every entry that could lose rows, and no entry can crash the node that applies it."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from query.shards.keys import named_shard
from query.shards.shard_map import SHARD_MAP, ExtraCopy, Holder, Place, ShardMap, reported
from query.shards.transitions import (
    NAMED_MAX,
    Adopt,
    Advance,
    AdvanceWithExtras,
    Assign,
    Assignment,
    Forget,
    MapEntry,
    Pin,
    next_map,
    with_named,
)
from query.store.entries import SQL
from query.store.refusals import NotApplied

EU = named_shard("eu")
INDEX, HORIZON, FLOOR = 100, 50, 20


def placed(holders: str, target: str = "", shard: int = 0, floor: int = FLOOR) -> ShardMap:
    """Return a map with one placed shard. Each letter is a holder."""
    empty = replace(with_named(ShardMap(), {EU: "eu"}, 5), horizon=HORIZON)
    made = next_map(empty, Assign(5, (Assignment((shard,), tuple(holders), tuple(target)),)), 5)
    place = replace(made.place(shard), floor=floor)
    if shard == EU:
        return replace(made, named=(replace(made.named[0], place=place),))
    return replace(made, places=(place, *made.places[1:]))


def floor_after(current: ShardMap, *copied: Holder, shard: int = 0, has_others: bool = False) -> int:
    return next_map(current, Advance(current.version, 90, copied, has_others), INDEX).place(shard).floor


def assign(current: ShardMap, holders: str, *copied: Holder, target: str = "", shard: int = 0) -> ShardMap:
    entry = Assign(current.version, (Assignment((shard,), tuple(holders), tuple(target)),), copied)
    return next_map(current, entry, INDEX)


def test_a_floor_rises_to_the_lowest_report_of_all_holders() -> None:
    a, current = Holder("a", 50), placed("ab")
    assert floor_after(current, a, Holder("b", 40)) == 40
    assert floor_after(current, a, Holder("b", 10)) == FLOOR
    assert floor_after(current, a) == FLOOR
    assert floor_after(current, a, Holder("b", HORIZON + 1)) == FLOOR
    assert floor_after(current, a, reported(current, "b", 40, complete=())) == FLOOR
    assert floor_after(placed("ab", "abc"), a, Holder("b", 40), Holder("c", 40)) == FLOOR


def test_an_earlier_report_raises_no_floor_and_falls_with_a_lost_file() -> None:
    current = next_map(placed("ab"), Advance(5, 0, (Holder("b", 50),)), INDEX)
    assert floor_after(current, Holder("a", 50)) == FLOOR
    lost = next_map(current, Advance(5, 0, (reported(current, "b", 0, ()),)), INDEX)
    assert lost.holders[1] == Holder("b", 0, (0,))


def test_a_single_copy_is_trimmed_only_if_it_is_pinned_so_or_alone() -> None:
    a = Holder("a", 50)
    assert floor_after(placed("a"), a) == 50
    assert floor_after(placed("a"), a, has_others=True) == FLOOR
    for pinned, floor in (("a", 50), ("ab", FLOOR), ("b", FLOOR)):
        current = next_map(placed("a", shard=EU), Pin("eu", tuple(pinned)), 6)
        assert floor_after(current, a, shard=EU, has_others=True) == floor


def test_the_horizon_only_rises_and_stays_below_its_entry() -> None:
    assert [next_map(placed("a"), Advance(5, one, ()), INDEX).horizon for one in (0, 60, 999)] == [50, 60, 99]


@pytest.mark.parametrize("report", [Holder("x"), Holder("c", FLOOR - 1), Holder("c", 51), Holder("c", 50, (0,))])
def test_a_move_does_not_end_without_a_valid_copy(report: Holder) -> None:
    with pytest.raises(NotApplied):
        assign(placed("ab", "bc"), "bc", Holder("b", 50), report)


def test_a_finished_move_prunes_the_old_holder() -> None:
    after = assign(placed("ab", "bc"), "bc", Holder("c", FLOOR))
    assert [one.id for one in after.holders] == ["b", "c"]
    assert after.place(0) == Place((0, 1), (), FLOOR) and after.version == INDEX


def test_no_holder_is_added_without_a_move_or_dropped_without_another_copy() -> None:
    for holders, report in (("abc", Holder("c", 50)), ("", Holder("a", 50)), ("a", Holder("b", 50))):
        with pytest.raises(NotApplied):
            assign(placed("ab"), holders, report)
    assert assign(placed("ab", floor=0), "").holders == ()


def test_a_pin_ends_a_move_and_allows_no_other_holder() -> None:
    current = next_map(placed("a", "ab", EU), Pin("eu", ("c",)), 6)
    assert current.place(EU) == Place((0,), (), FLOOR)
    assert assign(current, "a", target="ac", shard=EU).assigned("c") == [EU]
    with pytest.raises(NotApplied):
        assign(current, "a", target="ab", shard=EU)
    with pytest.raises(NotApplied, match="does not exist"):
        next_map(current, Pin("asia", ()), INDEX)


def test_forgetting_empties_a_shard_unless_the_map_has_changed() -> None:
    assert next_map(placed("ab"), Forget(5, (0,)), INDEX).place(0) == Place()
    with pytest.raises(NotApplied):
        next_map(placed("ab"), Forget(4, (0,)), INDEX)


def test_named_shards_are_limited_and_take_their_holders_along() -> None:
    assert with_named(placed("a", shard=EU), {}, INDEX).holders == ()
    with pytest.raises(NotApplied, match="too many named shards"):
        with_named(ShardMap(), {EU + number: str(number) for number in range(NAMED_MAX + 1)}, INDEX)


NUMBERS = st.sampled_from([-(2**63), -1, 0, 1, FLOOR, HORIZON, 1024, EU, 2**64 - 1])
SHARDS = st.lists(NUMBERS, max_size=2).map(tuple)
IDS = st.sampled_from(["a", "b", "c", "a", "b", "c", "", "x" * 60_000])
NAMES = st.lists(IDS, max_size=3).map(tuple)
REPORTS = st.lists(st.builds(Holder, IDS, NUMBERS, SHARDS, IDS, NUMBERS), max_size=3).map(tuple)
EXTRAS = st.lists(st.builds(ExtraCopy, IDS, NUMBERS, SHARDS, IDS), max_size=3).map(tuple)
ENTRIES = st.one_of(
    st.builds(Advance, st.just(5), NUMBERS, REPORTS, st.booleans()),
    st.builds(
        Assign, st.just(5), st.lists(st.builds(Assignment, SHARDS, NAMES, NAMES), max_size=2).map(tuple), REPORTS
    ),
    st.builds(Pin, st.sampled_from(["eu", ""]), NAMES),
    st.builds(Forget, st.just(5), SHARDS),
    st.builds(Adopt, st.just(5), IDS, SHARDS, NUMBERS, st.booleans()),
    st.builds(AdvanceWithExtras, st.just(5), NUMBERS, REPORTS, st.booleans(), EXTRAS),
)
MOVING = placed("ab", "bc")


@settings(deadline=None)
@given(ENTRIES)
def test_any_entry_is_refused_or_gives_a_map_that_can_be_stored(entry: MapEntry) -> None:
    assert SQL.decode(SQL.encode(entry)) == entry
    with suppress(NotApplied):
        after = next_map(MOVING, entry, INDEX)
        assert SHARD_MAP.decode(SHARD_MAP.encode(after), ShardMap) == after
        assert isinstance(entry, Forget) or (after.place(0).floor >= FLOOR and after.place(0).holders)
