"""Counts the SQL shards that lack copies. It is loaded only in a mesh that has sharded tables. No I/O."""

from __future__ import annotations

from query.shards.placing.facts import Facts
from query.shards.placing.safety import available_copies, wanted_copies


def count_short_shards(facts: Facts) -> tuple[int, int]:
    """Count the shards with no reachable copy, and those with too few.

    A shard without trimmed rows is safe in the Raft log. A node that was stopped on purpose is not missed.
    """
    places, wanted = facts.map.all_places(), wanted_copies(facts)
    stopped = sum(each.is_draining and each.absent_s is not None for each in facts.usable())
    counts = {shard: len(holders) for shard, holders in available_copies(facts).items() if places[shard].floor}
    short = sum(0 < count < wanted[shard] - stopped for shard, count in counts.items())
    return sum(not count for count in counts.values()), short
