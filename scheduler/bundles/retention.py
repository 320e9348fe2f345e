"""Decides which bundles (app source archives) a node must keep on disk."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.records import App, Release


def needed_bundles(apps: Mapping[str, App], releases: Mapping[tuple[str, int], Release]) -> frozenset[str]:
    """The sources of current releases, and of those that a failed rollout would return to."""
    numbers = {(app.name, number) for app in apps.values() for number in (app.current, app.previous_stable)}
    return frozenset(releases[key].bundle for key in numbers if key in releases)
