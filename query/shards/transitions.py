"""The Raft log entries that change the shard map (which servers store each shard), and how nodes apply them.

These deterministic rules prevent data loss, whatever the leader proposes. Rows leave the replicated buffer of recent
changes only when every replica of their shard has just reported having them. From then on, the shard loses a replica
only while another is valid.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from consensus.layout.table import PARTITIONS
from mesh.dataclass import dataclass
from query.shards.shard_map import ExtraCopy, Holder, NamedShard, Place, ShardMap
from query.store.entries import SQL
from query.store.refusals import NotApplied, stale

HOLDERS_MAX = 256
NAMED_MAX = 1000
PINNED_MAX = 8
PLACE_MAX = 16
"""Holders of one shard, including incoming ones."""

ID_BYTES_MAX = 128
PROBLEM_MAX = 300


@SQL.message("sql.shards.advance")
@dataclass(frozen=True, slots=True)
class Advance:
    """A Raft log entry that records shard replicas' progress, so that nodes can trim their buffer of recent changes.

    It raises the horizon (the lowest log index at which a committing transaction may have begun), and the floor (the
    index that all replicas have reached) of each shard whose replicas have all reported.
    """

    version: int  # of the map that the reports were collected for
    horizon: int
    copied: tuple[Holder, ...]  # see `shard_map.reported`
    has_others: bool = False  # the mesh has a second possible holder, even if the map does not name it


@SQL.message("sql.shards.advance-extras")
@dataclass(frozen=True, slots=True)
class AdvanceWithExtras(Advance):
    """An `Advance` that also replaces the records of part-time nodes' extra copies."""

    extras: tuple[ExtraCopy, ...] = ()


@dataclass(frozen=True, slots=True)
class Assignment:
    """A new placement for some shards: the ids of the servers that store them, and of the targets of any move."""

    shards: tuple[int, ...]
    holders: tuple[str, ...]
    target: tuple[str, ...] = ()


@SQL.message("sql.shards.assign")
@dataclass(frozen=True, slots=True)
class Assign:
    """A Raft log entry that changes shard placement: it starts, finishes or abandons moves, and drops replicas."""

    version: int  # of the map that it was computed from
    assignments: tuple[Assignment, ...]
    copied: tuple[Holder, ...] = ()  # as in `Advance`; needed to change the holders of a shard with trimmed rows


@SQL.message("sql.shards.pin")
@dataclass(frozen=True, slots=True)
class Pin:
    """A Raft log entry that restricts a user-named shard to the given servers, to which the leader then moves it.

    An empty list lifts the restriction.
    """

    name: str
    holders: tuple[str, ...]


@SQL.message("sql.shards.forget")
@dataclass(frozen=True, slots=True)
class Forget:
    """A Raft log entry that accepts the loss of shards with no valid replica.

    Only their rows that are still in the replicated buffer of recent changes remain.
    """

    version: int  # of the map in which no valid copy was found
    shards: tuple[int, ...]


@SQL.message("sql.shards.adopt")
@dataclass(frozen=True, slots=True)
class Adopt:
    """A Raft log entry that makes a node a holder of shards of which it has an extra copy.

    An older copy replaces all other holders, because the valid copies of a shard must have the same rows.
    """

    version: int  # of the map in which no valid copy was found
    holder: str
    shards: tuple[int, ...]
    as_of: int  # of the holder's report
    is_older: bool = False  # the operator has accepted the loss of the changes that it lacks


MapEntry = Advance | Assign | Pin | Forget | Adopt


class _Reports:
    """The progress reports of shard-storing servers that one Raft log entry carries, indexed by server id."""

    def __init__(self, current: ShardMap, copied: Iterable[Holder]) -> None:
        self._horizon = current.horizon
        self.by_id = {one.id: one for one in copied}
        self._lacking = {one.id: frozenset(one.lacking) for one in self.by_id.values()}

    def as_of(self, holder: str, shard: int) -> int:
        """Return the index that a holder's copy is current to, or -1 if it has not reported a usable one."""
        report = self.by_id.get(holder)
        if report is None or report.as_of > self._horizon or shard in self._lacking[holder]:
            return -1
        return report.as_of


def next_map(current: ShardMap, entry: MapEntry, index: int) -> ShardMap:
    """Return the map after the entry at this log index.

    Raises:
        NotApplied: The entry is outdated or invalid, or would lose rows.
    """
    if isinstance(entry, Pin):
        return _pinned(current, entry, index)
    if entry.version != current.version:
        raise stale("The shard map has changed.")
    if isinstance(entry, Forget):
        if not current.all_places().keys() >= set(entry.shards):
            raise _invalid("A shard does not exist.")
        return _with_places(current, dict.fromkeys(entry.shards, Place()), index)
    if isinstance(entry, Adopt):
        return _adopted(current, entry, index)
    if isinstance(entry, AdvanceWithExtras):
        current = _with_extras(current, entry.extras)
    return _advanced(current, entry, index) if isinstance(entry, Advance) else _assigned(current, entry, index)


def with_named(current: ShardMap, names: Mapping[int, str], index: int) -> ShardMap:
    """Return the map with exactly these named shards, which are given by number.

    Raises:
        NotApplied: There are too many.
    """
    known = {one.number: one for one in current.named}
    if known.keys() == names.keys():
        return current
    if len(names) > NAMED_MAX:
        raise NotApplied("54000", f"too many named shards: {len(names)} (the limit is {NAMED_MAX})")
    named = tuple(known.get(number) or NamedShard(number, name) for number, name in sorted(names.items()))
    return _with_places(replace(current, named=named), {}, index)


def _advanced(current: ShardMap, entry: Advance, index: int) -> ShardMap:
    reports = _Reports(current, entry.copied)
    is_alone = len(current.holders) == 1 and not entry.has_others

    def raised(shard: int, place: Place, pinned: tuple[str, ...] = ()) -> Place:
        holders = current.ids(place.holders)
        if place.target or not holders:
            return place
        if len(holders) == 1 and not (pinned == (holders[0],) or (is_alone and not pinned)):
            return place
        floor = min([reports.as_of(holder, shard) for holder in holders])
        return Place(place.holders, (), floor) if floor > place.floor else place

    lacking = {shard for one in entry.copied for shard in one.lacking}
    known: dict[object, Place] = {}  # few placements differ, and every node's reads wait for this entry
    places = []
    for shard, place in enumerate(current.places):
        key = shard if shard in lacking else (place.holders, place.target, place.floor)
        places.append(known.get(key) or known.setdefault(key, raised(shard, place)))
    return replace(
        current,
        horizon=max(current.horizon, min(entry.horizon, index - 1)),
        holders=_noted(current, reports),
        places=tuple(places),
        named=tuple(replace(one, place=raised(one.number, one.place, one.pinned)) for one in current.named),
    )


def _with_extras(current: ShardMap, extras: tuple[ExtraCopy, ...]) -> ShardMap:
    if len(extras) > HOLDERS_MAX:
        raise _invalid(f"There would be more than {HOLDERS_MAX} nodes with extra copies.")
    _check_ids({one.id for one in extras}, HOLDERS_MAX)
    shards = current.all_places().keys()
    bounded = (
        replace(one, lacking=tuple(sorted(shards & one.lacking)), problem=one.problem[:PROBLEM_MAX]) for one in extras
    )
    return replace(current, extras=tuple(bounded))


def _adopted(current: ShardMap, entry: Adopt, index: int) -> ShardMap:
    _check_ids({entry.holder}, 1)
    if all(one.id != entry.holder for one in current.holders):
        current = replace(current, holders=(*current.holders, Holder(entry.holder)))
    position = [one.id for one in current.holders].index(entry.holder)
    places, pins, changed = current.all_places(), current.pinned(), dict[int, Place]()
    for shard in entry.shards:
        if shard not in places or entry.holder not in pins.get(shard, (entry.holder,)):
            raise _invalid("A shard does not exist, or is pinned to other holders.")
        place = places[shard]
        if not entry.is_older and not place.floor <= entry.as_of <= current.horizon:
            raise stale("The extra copy of a shard is not current.")
        others = () if entry.is_older else [one for one in place.holders if one != position]
        if len(others) >= PLACE_MAX:
            raise _invalid(f"A shard would have more than {PLACE_MAX} holders.")
        changed[shard] = Place(tuple(sorted([position, *others])), (), place.floor)
    after = _with_places(current, changed, index)
    if len(after.holders) > HOLDERS_MAX:
        raise _invalid(f"There would be more than {HOLDERS_MAX} holders.")
    return replace(after, reverted_at=index) if entry.is_older else after


def _noted(current: ShardMap, reports: _Reports) -> tuple[Holder, ...]:
    """Return the holders with their latest reports. Of the lacking shards, only those with trimmed rows are kept."""
    places, holders = current.all_places(), list(current.holders)
    for position, holder in enumerate(holders):
        if (report := reports.by_id.get(holder.id)) is not None:
            lost = {
                shard
                for shard in report.lacking
                if shard in places and places[shard].floor and position in places[shard].holders
            }
            holders[position] = Holder(
                holder.id,
                max(0, min(report.as_of, current.horizon)),
                tuple(sorted(lost)),
                report.problem[:PROBLEM_MAX],
                report.weight if report.weight > 0 else holder.weight,
            )
    return tuple(holders)


def _assigned(current: ShardMap, entry: Assign, index: int) -> ShardMap:
    reports, places, pins = _Reports(current, entry.copied), current.all_places(), current.pinned()
    positions = {one.id: position for position, one in enumerate(current.holders)}
    changed: dict[int, Place] = {}
    for assignment in entry.assignments:
        holders, target = set(assignment.holders), set(assignment.target)
        _check_ids(holders | target, PLACE_MAX)
        for name in sorted(holders | target):
            positions.setdefault(name, len(positions))
        held, coming = (tuple(sorted(positions[name] for name in ids)) for ids in (holders, target))
        for shard in assignment.shards:
            if shard not in places or shard in changed:
                raise _invalid("A shard does not exist, or is assigned twice.")
            before = places[shard]
            if shard in pins and not (holders | target) <= {*current.ids(before.holders), *pins[shard]}:
                raise _invalid("A shard would be copied to a holder that it is not pinned to.")
            if before.floor:
                _check_copies(current, shard, before, holders, reports)
            changed[shard] = Place(held, () if coming == held else coming, before.floor)
    added = tuple(Holder(name) for name in list(positions)[len(current.holders) :])
    after = _with_places(replace(current, holders=current.holders + added), changed, index)
    if len(after.holders) > HOLDERS_MAX:
        raise _invalid(f"There would be more than {HOLDERS_MAX} holders.")
    return replace(after, holders=_noted(after, reports))


def _check_copies(current: ShardMap, shard: int, before: Place, holders: set[str], reports: _Reports) -> None:
    """Raise NotApplied unless a shard with trimmed rows can safely have these holders."""
    had = set(current.ids(before.holders))
    valid = {holder for holder in holders if reports.as_of(holder, shard) >= before.floor}
    if not holders - had <= valid.intersection(current.ids(before.target)):
        raise _invalid("A new holder has not reported a complete copy of its shard.")
    if had - holders and not valid:
        raise _invalid("A shard would lose its last valid copy.")


def _pinned(current: ShardMap, entry: Pin, index: int) -> ShardMap:
    shard = next((one for one in current.named if one.name == entry.name), None)
    if shard is None:
        raise NotApplied("42704", f'shard "{entry.name[:ID_BYTES_MAX]}" does not exist')
    _check_ids(set(entry.holders), PINNED_MAX)
    pinned = replace(shard, place=replace(shard.place, target=()), pinned=tuple(sorted(set(entry.holders))))
    named = tuple(pinned if one is shard else one for one in current.named)
    return _with_places(replace(current, named=named), {}, index)


def _with_places(current: ShardMap, changed: Mapping[int, Place], index: int) -> ShardMap:
    """Return the next version of the map, with these places and without the holders that no place names."""
    places = current.all_places() | dict(changed)
    used = sorted({position for place in places.values() for position in place.holders + place.target})
    if len(used) < len(current.holders):
        now = {old: new for new, old in enumerate(used)}
        places = {
            shard: Place(tuple(now[one] for one in place.holders), tuple(now[one] for one in place.target), place.floor)
            for shard, place in places.items()
        }
    holders = []
    for position, holder in enumerate(current.holders[old] for old in used):
        lacking = tuple(shard for shard in holder.lacking if shard in places and position in places[shard].holders)
        holders.append(replace(holder, lacking=lacking))
    return replace(
        current,
        version=index,
        holders=tuple(holders),
        places=tuple(places[shard] for shard in range(PARTITIONS)),
        named=tuple(replace(one, place=places[one.number]) for one in current.named),
    )


def _check_ids(ids: set[str], most: int) -> None:
    if len(ids) > most:
        raise _invalid(f"A shard would have more than {most} holders.")
    if not all(0 < len(name.encode(errors="replace")) <= ID_BYTES_MAX for name in ids):
        raise _invalid("A holder's id is empty or too long.")


def _invalid(why: str) -> NotApplied:
    return NotApplied("22023", "invalid change to the shard map", why)
