"""The pace of snapshots that follow a change."""

import heapq
from types import SimpleNamespace

import pytest

from consensus.ledger.features.volume_records import Volume
from scheduler.manifest.manifest import VolumeSpec
from scheduler.volumes.pacing import BYTES_MAX, GAP_S_MIN, LOOK_SHARE, SAVE_SHARE, Cost, Pacing, is_eligible

DAY_S = 86_400


def rounds_in_a_day(costs):
    """Return the number of rounds of each app, if each of its rounds has the same cost."""
    pacing, counts = Pacing(), dict.fromkeys(costs, 0)
    due = [(0.0, app) for app in sorted(costs)]
    while (first := heapq.heappop(due))[0] < DAY_S:
        now, app = first
        cost = costs[app]
        pacing.record(app, cost)
        counts[app] += 1
        heapq.heappush(due, (now + cost.look_s + cost.save_s + pacing.gap_s(app), app))
    return counts


def test_a_small_busy_volume_is_saved_every_minute():
    assert rounds_in_a_day({"a": Cost(0.002, 2.0, 0.05)})["a"] > DAY_S / 60


@pytest.mark.parametrize("apps", [1, 12, 100])
def test_all_apps_together_stay_within_the_shares(apps):
    busy = rounds_in_a_day({str(number): Cost(0.002, 8.0, 0.05) for number in range(apps)})
    assert 0.8 * SAVE_SHARE < sum(busy.values()) * 8.0 / DAY_S < 1.2 * SAVE_SHARE
    idle = rounds_in_a_day({str(number): Cost(1.0) for number in range(apps)})
    assert sum(idle.values()) / DAY_S < 1.2 * LOOK_SHARE


def test_a_costly_app_does_not_delay_a_cheap_one():
    counts = rounds_in_a_day({"cheap": Cost(0.002, 1.5), "costly": Cost(0.002, 120.0)})
    assert counts["cheap"] > DAY_S / 60
    assert counts["costly"] < DAY_S / 900


def test_a_long_pause_and_pruning_lengthen_the_gap():
    pacing = Pacing()
    pacing.record("a", Cost(0.0, 3.0, 2.0))
    assert pacing.gap_s("a") == pytest.approx(200)
    pacing.add_pruning("a", 27.0)
    assert pacing.gap_s("a") == pytest.approx(300)
    pacing.forget("a")
    assert pacing.gap_s("a") == GAP_S_MIN


def test_repeated_snapshots_that_find_nothing_count_as_looks():
    pacing, gaps = Pacing(), []
    for is_futile in (True, True, False):
        pacing.record("a", Cost(0.0, 2.0, 0.0, is_futile))
        gaps.append(pacing.gap_s("a"))
    assert gaps == pytest.approx([GAP_S_MIN, 200, GAP_S_MIN])


@pytest.mark.parametrize(
    ("volume", "snapshot_s", "expected"),
    [
        (Volume("data", "f", 1, 1), 900.0, True),
        (Volume("data", "f", 1, 1), 3600.0, False),
        (Volume("data", "f", 1, 1), 0.0, False),
        (Volume("data", "f"), 900.0, False),
        (Volume("data", "f", 1, 1, BYTES_MAX + 1), 900.0, False),
    ],
)
def test_only_small_saved_volumes_with_the_default_interval_are_eligible(volume, snapshot_s, expected):
    specs = {"data": VolumeSpec("data", "data", snapshot_s=snapshot_s)}
    assert is_eligible(SimpleNamespace(replication=None), [volume], specs) is expected


@pytest.mark.parametrize(
    ("is_alone", "has_plain", "expected"), [(False, False, False), (True, False, True), (False, True, True)]
)
def test_a_replicated_app_is_eligible_only_while_a_volume_has_no_standby(is_alone, has_plain, expected):
    volumes = [Volume("data", "f", 1, 1, is_replicated=True), Volume("media", "g", 1, 1, is_replicated=not has_plain)]
    record = SimpleNamespace(replication=SimpleNamespace(is_alone=is_alone))
    assert is_eligible(record, volumes, {}) is expected
