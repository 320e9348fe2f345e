"""Decides which bundles (app source archives) a node must keep on disk, and whether one has enough copies."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from consensus.ledger.records import App, Member, Release
from mesh.names import NodeId

COPIES = 2


def needed_bundles(apps: Mapping[str, App], releases: Mapping[tuple[str, int], Release]) -> frozenset[str]:
    """The sources of current releases, and of those that a failed rollout would return to."""
    numbers = {(app.name, number) for app in apps.values() for number in (app.current, app.previous_stable)}
    return frozenset(releases[key].bundle for key in numbers if key in releases)


def source_shortage(members: Mapping[NodeId, Member], holders: Collection[NodeId]) -> str:
    """Describe the holders of a source that has too few, as in "only one node". Return "" if it has enough.

    A mesh's only always-on node is enough, because `status` warns once of such a mesh. Part-time nodes never count.
    """
    always_on = {node for node, member in members.items() if member.is_always_on}
    wanted = min(COPIES, len(always_on))
    if not any(member.is_part_time for member in members.values()):
        return "" if len(holders) >= wanted else "only one node"
    if (count := len(always_on.intersection(holders))) >= wanted:
        return ""
    return "only one always-on node" if count else "no running always-on node"
