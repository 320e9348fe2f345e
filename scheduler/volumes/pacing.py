"""Decides when a node looks for changes in volumes without a standby, to save them ahead of their schedule. No I/O.

In each *round* the node looks at one app's folders, and takes a snapshot if they have changed. The measured cost of a
round decides the time until the next one, so that all apps together stay within fixed shares of the node's time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from consensus.ledger.features.volume_records import AppVolumes, Volume
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import MIB, VolumeSpec
from scheduler.volumes.steps import UNNAMED

GAP_S_MIN = 40.0
"""Between two rounds. It leaves the snapshot 20 s to finish within a minute of a change."""

BYTES_MAX = 1024 * MIB
"""Of all scheduled volumes of an app. A snapshot reads each changed file completely."""

SAVE_SHARE, LOOK_SHARE = 0.1, 0.01
"""Of the node's time, for the snapshots and for the looks of all apps together."""

PAUSE_SHARE = 0.01
"""Of one app's time."""


@dataclass(frozen=True, slots=True)
class Cost:
    """The time that one round took."""

    look_s: float = 0.0
    save_s: float = 0.0  # 0 if it took no snapshot; it includes the pause and the pruning that followed
    pause_s: float = 0.0
    is_futile: bool = False  # its snapshot equalled the one before


def without_standby(record: AppVolumes, volumes: Iterable[Volume]) -> list[Volume]:
    """Return the volumes whose writes leave their node only in snapshots."""
    is_alone = record.replication is None or record.replication.is_alone
    return [each for each in volumes if is_alone or not each.is_replicated]


def is_eligible(record: AppVolumes, volumes: Collection[Volume], specs: Mapping[str, VolumeSpec]) -> bool:
    """Return whether these scheduled volumes, which are saved together, get snapshots ahead of their schedule."""
    if not without_standby(record, volumes) or sum(each.used_bytes for each in volumes) > BYTES_MAX:
        return False
    if not all(each.saved_ms for each in volumes):  # the first snapshot has its own time
        return False
    return all(specs.get(each.name, UNNAMED).snapshot_s == UNNAMED.snapshot_s for each in volumes)


class Pacing:
    """The cost of the last round of each eligible app on one node."""

    def __init__(self) -> None:
        self._costs: dict[str, Cost] = {}
        self._was_futile: set[str] = set()

    def record(self, app: str, cost: Cost) -> None:
        """Note a round. Repeated futile snapshots count as looks, because the node cannot see changes otherwise."""
        is_repeated = cost.is_futile and app in self._was_futile
        if cost.is_futile:
            self._was_futile.add(app)
        else:
            self._was_futile.discard(app)
        self._costs[app] = Cost(cost.look_s + cost.save_s, 0.0, cost.pause_s) if is_repeated else cost

    def add_pruning(self, app: str, duration_s: float) -> None:
        if (cost := self._costs.get(app)) is not None and cost.save_s:
            self._costs[app] = Cost(cost.look_s, cost.save_s + duration_s, cost.pause_s, cost.is_futile)

    def forget(self, app: str) -> None:
        self._costs.pop(app, None)
        self._was_futile.discard(app)

    def gap_s(self, app: str) -> float:
        """Return the time from the end of an app's last round to its next. The apps get equal parts of each share."""
        cost = self._costs.get(app, Cost())
        busy = sum(1 for each in self._costs.values() if each.save_s)
        return max(
            GAP_S_MIN,
            cost.save_s * busy / SAVE_SHARE,
            cost.look_s * len(self._costs) / LOOK_SHARE,
            cost.pause_s / PAUSE_SHARE,
        )
