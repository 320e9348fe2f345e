"""Implements `freecloud db shards` on any trusted node: list shards, pin one to chosen nodes, or give up lost ones."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import msgpack

from consensus.layout.table import PARTITIONS
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import find_member
from daemon.sql.shards.adopting import adopt
from daemon.sql.shards.cluster import Cluster
from daemon.sql.shards.leading import propose_change
from daemon.sql.shards.service import Shards
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, MissingError, RefusedError, UsageError
from query.shards.messages import Measure, Sizes
from query.shards.placing.extras import adoptions
from query.shards.placing.facts import Facts
from query.shards.placing.safety import available_copies, shard_warnings, valid_copies, wanted_copies
from query.shards.shard_map import INSTANCE_PREFIX, Holder
from query.shards.transitions import PINNED_MAX, Forget, Pin
from query.store.refusals import CODE

SEE = "see `freecloud db shards`"


@dataclass(frozen=True, slots=True)
class HolderOverview:
    id: str
    name: str  # a node's name, or pg:NAME
    zone: str
    state: str  # ok, unreachable, problem, damaged, draining, detaching or removed
    detail: str  # why it is not ok
    capacity_bytes: int
    shards: int
    incoming: int
    rows: int | None  # None: it did not answer
    bytes: int | None


@dataclass(frozen=True, slots=True)
class ShardOverview:
    number: int
    name: str  # of a directory's shard; else ""
    state: str  # ok, moving, degraded, unavailable, or buffered: all its rows are still in the store
    holders: tuple[str, ...]  # by name, like the next two
    incoming: tuple[str, ...]
    pinned: tuple[str, ...]
    rows: int | None  # of one copy, without the buffer; None: no holder answered
    bytes: int | None


@dataclass(frozen=True, slots=True)
class ExtraOverview:
    id: str
    name: str
    state: str  # current, behind, away or problem
    detail: str
    shards: int  # of which its copy is current
    behind: int


@dataclass(frozen=True, slots=True)
class Forgotten:
    emptied: tuple[int, ...]
    adopted: tuple[int, ...]  # these continue from an extra copy instead


@dataclass(frozen=True, slots=True)
class Overview:
    holders: tuple[HolderOverview, ...]
    shards: tuple[ShardOverview, ...]
    buffer_rows: int
    buffer_bytes: int
    buffer_bytes_max: int
    warnings: tuple[str, ...]
    extras: tuple[ExtraOverview, ...]


async def overview(shards: Shards, table: int = 0) -> Overview | None:
    """Describe the shards, with the sizes of one table or of all. Return None if nothing was ever sharded.

    This needs no quorum. It asks every holder that is not known to be down, and waits at most `cluster.ASK_S`.
    """
    if (cluster := await shards.between_entries()) is None:
        return None
    facts = await cluster.facts()
    responses = await cluster.ask_all(facts, [one.id for one in facts.map.holders], Measure(table), Sizes)
    sizes = {
        holder: {shard: (rows, size) for shard, rows, size in msgpack.unpackb(response.shards)}
        for holder, response in responses.items()
        if isinstance(response, Sizes)
    }
    holders = [_holder(facts, one, sizes.get(one.id), responses[one.id]) for one in facts.map.holders]
    return Overview(
        tuple(sorted(holders, key=lambda holder: holder.name)),
        _shards(facts, sizes),
        facts.marks,
        facts.buffer_bytes,
        facts.buffer_bytes_max,
        tuple(shard_warnings(facts)),
        tuple(sorted((_extra(facts, node) for node in facts.part_time()), key=lambda extra: extra.name)),
    )


def _extra(facts: Facts, node: str) -> ExtraOverview:
    """Describe a part-time node's copies from the map, because it may be asleep."""
    problem = next((one.problem for one in facts.map.extras if one.id == node), "")
    behind = facts.map.extra_lag(node) if facts.has_tables else 0
    state = "problem" if problem else "behind" if behind else "current"
    if facts.candidates[node].absent_s is not None:
        state = "away"
    return ExtraOverview(node, facts.name(node), state, problem, len(facts.map.copied_extra()) - behind, behind)


def _holder(
    facts: Facts, holder: Holder, sizes: dict[int, tuple[int, int]] | None, response: Sizes | str
) -> HolderOverview:
    candidate = facts.candidates.get(holder.id)
    state, detail = "ok", ""
    if candidate is None:
        state = "removed"
    elif isinstance(response, str):
        state, detail = "unreachable", response
    elif holder.problem:
        state, detail = "problem", holder.problem
    elif holder.lacking:
        state, detail = "damaged", f"shards that it has lost: {len(holder.lacking)}"
    elif candidate.is_detaching or candidate.is_draining:
        state = "detaching" if candidate.is_detaching else "draining"
    position = facts.map.holders.index(holder)
    held = sum(position in place.holders for place in facts.map.all_places().values())
    return HolderOverview(
        holder.id,
        facts.name(holder.id),
        candidate.zone if candidate else "",
        state,
        detail,
        holder.weight << 20,
        held,
        len(facts.map.assigned(holder.id)) - held,
        None if sizes is None else sum(rows for rows, _ in sizes.values()),
        None if sizes is None else sum(size for _, size in sizes.values()),
    )


def _shards(facts: Facts, sizes: dict[str, dict[int, tuple[int, int]]]) -> tuple[ShardOverview, ...]:
    names, pins = {one.number: one.name for one in facts.map.named}, facts.map.pinned()
    available, wanted = available_copies(facts), wanted_copies(facts)
    found = []
    for shard, place in facts.map.all_places().items():
        holders = facts.map.ids(place.holders)
        incoming = [one for one in facts.map.ids(place.target) if one not in holders]
        measured = [sizes[one].get(shard, (0, 0)) for one in available[shard] if one in sizes]
        if place.floor and not measured:
            state = "unavailable"
        elif incoming:
            state = "moving"
        else:
            state = "buffered" if not place.floor else "degraded" if len(measured) < wanted[shard] else "ok"
        rows, size = max(measured) if measured else (None, None) if place.floor else (0, 0)
        held, coming, pinned = (tuple(sorted(map(facts.name, ids))) for ids in (holders, incoming, pins.get(shard, ())))
        found.append(ShardOverview(shard, names.get(shard, ""), state, held, coming, pinned, rows, size))
    return tuple(found)


async def pin(
    core: NodeCore, shards: Shards, shard: str, holders: Sequence[str], *, deadline: float
) -> tuple[str, ...]:
    """Restrict a named shard to these holders, or to none in particular, and return their names.

    The shard gets up to three copies among them. It moves after this returns.

    Raises:
        MissingError: The shard or a holder does not exist.
        RefusedError: A holder cannot store shards.
        UsageError: There are too many holders.
    """
    facts = await (await _cluster(core, shards, deadline)).facts()
    if all(one.name != shard for one in facts.map.named):
        raise MissingError(f"no shard is named {shard!r}", why="names come from a table's shard_map", hint=SEE)
    ids = sorted({_holder_id(core, facts, name) for name in holders})
    if len(ids) > PINNED_MAX:
        raise UsageError(f"cannot pin a shard to {len(ids)} holders", why=f"the limit is {PINNED_MAX}")
    await propose_change(core, Pin(shard, tuple(ids)), deadline)
    names = tuple(sorted(map(facts.name, ids)))
    core.events.add("shards.pinned", f"shard {shard} is pinned to {', '.join(names) or 'no holder in particular'}")
    return names


def _holder_id(core: NodeCore, facts: Facts, name: str) -> str:
    """Resolve a node's name or id, or an instance's name with or without its prefix."""
    instance = INSTANCE_PREFIX + name.removeprefix(INSTANCE_PREFIX)
    is_node = any(one.name == name and one.is_node for one in facts.candidates.values())
    if instance in facts.candidates and not is_node:
        holder = instance
    elif name == instance:
        raise MissingError(f"no instance named {name!r} is attached as a holder", hint="see the view db_instances")
    else:
        holder = find_member(core, name).node_id
    if all(one.id != holder or one.is_draining for one in facts.usable()):
        why = "a holder is an attached instance, or an always-on trusted node, and is not draining or detaching"
        raise RefusedError(f"{name} cannot store shards", why=why, code="shards.holder")
    return holder


async def forget(core: NodeCore, shards: Shards, names: Sequence[str] | None, *, deadline: float) -> Forgotten:
    """Give up the rows of shards without a valid, reachable copy, so that they can be used again.

    A shard of which a reachable node has an extra copy, even an older one, continues from that copy.

    Args:
        names: Numbers or names; None: every such shard.

    Raises:
        MissingError: A shard does not exist.
        RefusedError: A shard has a valid copy; nothing was changed.
        ConflictError: The shard map changed meanwhile; the remaining shards were not changed.
    """
    cluster = await _cluster(core, shards, deadline)
    facts = await cluster.facts()
    chosen = None if names is None else {_shard_number(facts, name): name for name in names}
    reports = await cluster.reports(facts, with_extras=True)
    places = facts.map.all_places()
    lost = {shard for shard, place in places.items() if place.floor and not valid_copies(facts, shard, reports)}
    for shard, name in (chosen or {}).items():
        if shard not in lost:
            holders = ", ".join(sorted(map(facts.name, valid_copies(facts, shard, reports))))
            why = f"it has a valid copy on {holders}" if places[shard].floor else "all its rows are in the buffer"
            raise RefusedError(f"cannot forget shard {name}", why=why, code="shards.not-lost")
    numbers, version = set(lost if chosen is None else chosen), facts.map.version
    planned = adoptions(facts.map, reports, numbers)
    emptied = tuple(sorted(numbers.difference(*(one.shards for one in planned))))
    try:
        for entry in planned:
            await adopt(core, cluster, replace(entry, version=version), deadline)
            version = _version_if_unmoved(facts, await cluster.facts(), numbers := numbers.difference(entry.shards))
        if emptied:
            await propose_change(core, Forget(version, emptied), deadline)
            core.events.add("shards.lost", f"shards whose rows were given up: {len(emptied)}")
    except FreecloudError as error:
        if error.stable_code != f"{CODE}40001":
            raise
        raise ConflictError("the shards moved while their copies were checked", hint="try again") from error
    return Forgotten(emptied, tuple(sorted(shard for one in planned for shard in one.shards)))


def _version_if_unmoved(checked: Facts, now: Facts, shards: set[int]) -> int:
    """Return the map's new version if these shards have the same holders, and else the one that is now refused."""
    before, after = ([one.map.ids(one.map.place(shard).holders) for shard in shards] for one in (checked, now))
    return (now if before == after else checked).map.version


def _shard_number(facts: Facts, shard: str) -> int:
    """Resolve a name or a number. A name takes precedence."""
    numbers = {str(number): number for number in facts.map.all_places()}
    numbers |= {one.name: one.number for one in facts.map.named}
    if shard not in numbers:
        why = f"a shard has a name, or a number from 0 to {PARTITIONS - 1}"
        raise MissingError(f"shard {shard!r} does not exist", why=why, hint=SEE)
    return numbers[shard]


async def _cluster(core: NodeCore, shards: Shards, deadline: float) -> Cluster:
    await core.ledger.read_barrier(deadline=deadline)
    if (cluster := await shards.between_entries()) is None:
        raise MissingError("there are no shards", hint="create a table `WITH (shard_key = COLUMN)`")
    return cluster
