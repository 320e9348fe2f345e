"""Continues from part-time nodes' extra copies of the shards whose holders are lost, for `recover` and `reset`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from itertools import groupby

import trio

from daemon.cluster.core import NodeCore
from daemon.sql.shards.cluster import Cluster
from daemon.sql.shards.leading import propose_change
from mesh.errors import DeadlineError, FreecloudError
from query.shards.messages import ExtraPoll, Poll, Report
from query.shards.placing.extras import adoptions
from query.shards.placing.facts import Facts
from query.shards.shard_map import INSTANCE_PREFIX
from query.shards.transitions import Adopt
from query.store.refusals import CODE

RETRY_S = 0.2
PLAN_S = 12.0
"""The time for which the survivors are polled again, while their reports do not fit the shard map."""

RANGES_SHOWN = 20

FORGET = "`freecloud db shards forget --lost`"


async def adopt(core: NodeCore, cluster: Cluster, entry: Adopt, deadline: float) -> None:
    """Make a node the holder of its extra copies, and wait until it serves them.

    Raises:
        DeadlineError: The node has not confirmed it. Repeating the operation completes it.
        FreecloudError: As `propose_change`.
    """
    await propose_change(core, entry, deadline)
    facts = await cluster.facts()
    name = facts.name(entry.holder)
    if entry.is_older:
        core.events.add("shards.older", f"shards that continue from an older copy on {name}: {listed(entry.shards)}")
    poll = ExtraPoll(facts.map.version, facts.map.horizon, accepted=entry.shards if entry.is_older else ())
    why = "it has not answered"
    with trio.move_on_at(deadline):
        while True:
            report = await cluster.ask(entry.holder, poll, Report)
            if isinstance(report, Report) and report.version and set(report.complete).issuperset(entry.shards):
                return
            why = report if isinstance(report, str) else report.problem or "it is still working"
            await trio.sleep(RETRY_S)
    raise DeadlineError(f"{name} does not serve its extra copies of shards yet", why=why)


async def preview_recovery(cluster: Cluster, survivors: Collection[str]) -> str:
    """Describe the rows of sharded tables that these nodes lack, or return ""."""
    return _losses(*await _plan(cluster, survivors, trio.current_time() + PLAN_S))


async def finish_recovery(
    core: NodeCore, cluster: Cluster, survivors: Collection[str], deadline: float
) -> tuple[str, str]:
    """Adopt the survivors' extra copies of the shards that no survivor holds.

    Returns:
        What is lost, and what is unfinished. Each may be "".
    """
    done: list[Adopt] = []
    while True:
        facts, lost, planned = await _plan(cluster, survivors, deadline)
        if not planned:
            holders = [one.id for one in facts.map.holders if one.id in survivors]
            await _reports(cluster, facts, holders)  # they act at once on what the leader may have adopted
            return _losses(facts, lost, done), ""
        try:
            await adopt(core, cluster, planned[0], deadline)
        except FreecloudError as error:
            if error.stable_code == f"{CODE}40001" and trio.current_time() < deadline:  # the map has changed
                continue
            unfinished = f"sharded tables may not work yet ({error}); if that lasts, run {FORGET}"
            return _losses(facts, lost, done + planned), unfinished
        done.append(planned[0])


async def _plan(cluster: Cluster, survivors: Collection[str], deadline: float) -> tuple[Facts, set[int], list[Adopt]]:
    """Return the shards of which no survivor or attached server is a holder, and the adoptions for them.

    The leader adopts current extra copies by itself. A node that has acted on that reports them as ordinary copies,
    which an older map does not give it, so its report counts only with a map that is as new.
    """
    while True:
        facts = await cluster.facts()
        if not (lost := _without_holder(facts, survivors)):
            return facts, lost, []
        reports = await _reports(cluster, facts, survivors)
        for node, report in reports.items():  # the map records a new copy only with the leader's next round
            held = lost.intersection(report.complete)
            lost -= {shard for shard in held if node in facts.map.ids(facts.map.place(shard).holders)}
        planned = adoptions(facts.map, reports, lost)
        is_ahead = any(report.version > facts.map.version for report in reports.values())
        awake = {node for node, one in facts.candidates.items() if node in survivors and one.absent_s is None}
        is_unsure = not awake <= reports.keys() and bool(_losses(facts, lost, planned))
        if not (is_ahead or is_unsure) or trio.current_time() >= deadline:
            return facts, lost, planned
        await trio.sleep(RETRY_S)


def _without_holder(facts: Facts, survivors: Collection[str]) -> set[int]:
    lacking = {
        position: frozenset(holder.lacking)
        for position, holder in enumerate(facts.map.holders)
        if holder.id in survivors or holder.id.startswith(INSTANCE_PREFIX)
    }
    lost = {
        shard
        for shard, place in facts.map.all_places().items()
        if place.floor and all(one not in lacking or shard in lacking[one] for one in place.holders)
    }
    return lost if facts.has_tables else set()


async def _reports(cluster: Cluster, facts: Facts, nodes: Collection[str]) -> dict[str, Report]:
    """Poll nodes that have just answered, whatever gossip says of them."""
    present = {node: replace(one, absent_s=None) for node, one in facts.candidates.items() if node in nodes}
    poll = Poll(facts.map.version, facts.map.horizon)
    responses = await cluster.ask_all(replace(facts, candidates=present), present, poll, Report)
    return {node: report for node, report in responses.items() if isinstance(report, Report)}


def _losses(facts: Facts, lost: set[int], adopted: Sequence[Adopt]) -> str:
    found = [
        f"{facts.name(one.holder)} has only an older or incomplete copy of SQL shards {listed(one.shards)}, and they "
        "continue from it: their rows may be missing, outdated or undeleted, and may violate keys"
        for one in adopted
        if one.is_older
    ]
    if without := lost.difference(*(one.shards for one in adopted)):
        names = {one.number: one.name for one in facts.map.named}
        shards = [listed(without - names.keys()), *sorted(names[one] for one in without & names.keys())[:RANGES_SHOWN]]
        found.append(
            f"no reachable node has a copy of SQL shards {', '.join(filter(None, shards))}: statements that need "
            f"them fail until a holder returns, or you give up their rows with {FORGET}"
        )
    return "; ".join(found)


def listed(shards: Iterable[int]) -> str:
    """Write shard numbers as ranges, such as "0-7, 12"."""
    numbered = enumerate(sorted(shards))
    runs = [[shard for _, shard in run] for _, run in groupby(numbered, lambda each: each[1] - each[0])]
    shown = ", ".join(f"{run[0]}-{run[-1]}" if run[1:] else f"{run[0]}" for run in runs[:RANGES_SHOWN])
    more = sum(map(len, runs[RANGES_SHOWN:]))
    return f"{shown} and {more} more" if more else shown
