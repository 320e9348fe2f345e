"""The checkpoints of an app or a project: which are kept, and which one a rollback returns to."""

from __future__ import annotations

import json
import random
import zlib
from dataclasses import replace

import pytest

from daemon.apps.projects.checkpoints import (
    BYTES_MAX,
    DAY_MS,
    HOUR_MS,
    KEPT,
    RETRY_MS,
    WEEK_MS,
    Checkpoint,
    SavedApp,
    SavedDatabase,
    SavedVolumes,
    appended,
    choose,
    decode,
    default_of,
    encode,
    is_daily_due,
    latest_of,
    unexpired,
    with_draft,
    without_apps,
    without_draft,
)
from mesh.errors import DamagedError, MissingError

WEB = SavedApp(3, 1000, 1, True, ["shop-db"], {"PASSWORD": "canary"})
GOOD = Checkpoint("deploy", 0, True, {"shop-web": WEB}, {"shop-db": SavedVolumes("0123", 7)}, has_succeeded=True)
FAILED = replace(GOOD, has_succeeded=False)


def history_of(*checkpoints):
    history = []
    for each in checkpoints:
        history = decode(encode(appended(history, each)))
    return history


@pytest.mark.parametrize(
    ("checkpoints", "default"),
    [
        ([GOOD, GOOD], 2),
        ([GOOD, FAILED, FAILED, GOOD], 2),
        ([FAILED, replace(FAILED, created_ms=RETRY_MS)], 2),  # the project has run well in between
        ([FAILED, replace(FAILED, created_ms=RETRY_MS, was_healthy=False)], 1),
        ([FAILED, replace(FAILED, reason="rollback")], 1),
        ([FAILED, replace(FAILED, reason="rollback"), FAILED], 3),
        ([FAILED] * 3 * KEPT, 1),
    ],
)
def test_the_default_is_the_state_before_the_first_attempt_at_the_last_update(checkpoints, default):
    history = history_of(*checkpoints)
    assert (default_of(history), len(history)) == (default, min(len(checkpoints), KEPT))


def test_a_rollback_keeps_the_checkpoint_that_it_returns_to():
    history = appended(history_of(*[GOOD] * KEPT), replace(GOOD, reason="rollback"), keep=1)
    assert [each.number for each in history] == [1, *range(3, KEPT + 2)]


UNFINISHED = replace(FAILED, reason="rollback")
LEFT_STOPPED = replace(UNFINISHED, apps={"shop-web": replace(WEB, is_running=False)}, created_ms=9 * RETRY_MS)


@pytest.mark.parametrize(
    ("attempts", "target", "undo"),
    [
        ([UNFINISHED, UNFINISHED], 1, 2),
        ([UNFINISHED, LEFT_STOPPED], 1, 2),
        ([UNFINISHED, *[LEFT_STOPPED] * 2 * KEPT], 1, 2),
        ([replace(UNFINISHED, has_succeeded=True), *[UNFINISHED] * 5], 1, 3),
        ([replace(UNFINISHED, has_succeeded=True), LEFT_STOPPED], 1, 3),
        ([UNFINISHED, replace(UNFINISHED, created_ms=RETRY_MS)], 1, 3),  # the project has run in between
        ([UNFINISHED, replace(UNFINISHED, apps={"shop-web": replace(WEB, release=4)})], 1, 3),  # the user started it
        ([UNFINISHED, LEFT_STOPPED], 2, 3),  # this is the undo itself
    ],
)
def test_the_undo_of_a_repeated_rollback_is_the_state_before_its_first_attempt(attempts, target, undo):
    history = history_of(GOOD)
    for each in attempts:
        history = appended(with_draft(history, each), replace(each, databases=DUMPED.databases), keep=target)
    assert history[-1].first == undo
    assert choose("shop", history, undo).databases == DUMPED.databases


def test_a_draft_remembers_the_apps_that_an_interrupted_rollback_has_stopped():
    history = history_of(GOOD)
    again = with_draft(decode(encode(with_draft(history, UNFINISHED))), LEFT_STOPPED)
    assert len(again) == 2 and again[-1].apps["shop-web"].is_running
    assert without_draft(again) == history
    assert [each.number for each in appended(again, GOOD)] == [1, 2]


DUMPED = replace(GOOD, databases={"shop": SavedDatabase("ab12", {"app.key": "canary"})})
DUMPED_FAILED, DUMPED_UNDO = replace(DUMPED, has_succeeded=False), replace(DUMPED, reason="rollback")


def with_dumps(history):
    assert all(each.databases.keys() == {"shop"} for each in history), "a rollback must see that a dump is gone"
    return [each.number for each in history if each.databases["shop"].dump]


@pytest.mark.parametrize(
    ("checkpoints", "kept"),
    [
        ([DUMPED] * 5, [4, 5]),
        ([DUMPED, *[DUMPED_FAILED] * 5], [2, 5, 6]),
        ([DUMPED_FAILED, *[DUMPED_UNDO] * 5], [1, 2, 5, 6]),  # only 2 has the data from before the rollbacks
        ([DUMPED, DUMPED_UNDO, DUMPED, DUMPED_UNDO, DUMPED, DUMPED, DUMPED], [4, 6, 7]),
    ],
)
def test_only_the_checkpoints_that_matter_keep_their_dumps(checkpoints, kept):
    assert with_dumps(history_of(*checkpoints)) == kept


def test_a_rollback_keeps_the_dump_that_it_restores():
    assert with_dumps(appended(history_of(*[DUMPED] * 3), DUMPED_UNDO, keep=2)) == [2, 3, 4]


def test_a_checkpoint_is_stored_whole_and_shows_no_value():
    assert history_of(DUMPED) == [replace(DUMPED, number=1, first=1)]
    assert "canary" not in repr(DUMPED)
    with pytest.raises(DamagedError):
        decode(b"damaged")


def test_large_variables_displace_old_checkpoints_and_are_then_left_out():
    def large(size_bytes):
        return replace(GOOD, apps={"shop-web": replace(WEB, variables={"KEY": rng.randbytes(size_bytes).hex()})})

    rng = random.Random(1)
    assert [each.number for each in history_of(*(large(BYTES_MAX // 3) for _ in range(4)))] == [3, 4]
    (only,) = history_of(GOOD, large(BYTES_MAX))
    assert only.apps["shop-web"] == replace(WEB, variables=None)


def test_a_missing_checkpoint_is_explained():
    with pytest.raises(MissingError, match="has no checkpoint"):
        choose("shop", [], 0)
    with pytest.raises(MissingError, match="choose one of 1, 2"):
        choose("shop", history_of(GOOD, GOOD), 3)


DAILY, SETTINGS = replace(GOOD, reason="daily"), replace(GOOD, reason="settings", has_data=False)
REMOVAL = replace(SETTINGS, reason="removal")


def test_a_busy_day_displaces_no_daily_checkpoint_and_no_day_displaces_the_last_update():
    week = [replace(DAILY, created_ms=day * DAY_MS) for day in range(9)]
    history = history_of(GOOD, *week, *[SETTINGS] * 30)
    assert [each.created_ms // DAY_MS for each in history if each.reason == "daily"] == [2, 3, 4, 5, 6, 7, 8]
    assert default_of(history) == 1


def test_an_incomplete_daily_checkpoint_is_tried_again_and_displaces_no_earlier_day():
    attempts = [replace(DAILY, created_ms=DAY_MS + hour * HOUR_MS, gaps=["n2 is down"]) for hour in range(12)]
    history = history_of(DAILY, *attempts)
    assert [each.number for each in history] == [1, 13]
    assert not is_daily_due(history, attempts[-1].created_ms + HOUR_MS - 1)
    assert is_daily_due(history, attempts[-1].created_ms + HOUR_MS)


@pytest.mark.parametrize(("age_ms", "is_due"), [(0, False), (DAY_MS - 1, False), (DAY_MS, True), (-WEEK_MS, True)])
def test_a_daily_checkpoint_is_due_after_a_day_or_if_the_clock_was_ahead(age_ms, is_due):
    assert is_daily_due(history_of(DAILY, GOOD), age_ms) == is_due


@pytest.mark.parametrize(
    ("checkpoints", "latest"),
    [
        ([DAILY, FAILED, FAILED], 2),
        ([GOOD, DAILY], 2),
        ([GOOD, SETTINGS, UNFINISHED], 2),  # so that the same command finishes an interrupted restore
        ([GOOD, REMOVAL], 2),
    ],
)
def test_a_restore_returns_to_the_latest_checkpoint_that_no_restore_has_taken(checkpoints, latest):
    assert latest_of(history_of(*checkpoints)) == latest


def test_a_project_does_not_roll_back_to_an_update_of_a_removed_one():
    assert default_of(history_of(GOOD, REMOVAL)) == 0
    assert default_of(history_of(GOOD, replace(REMOVAL, has_succeeded=False))) == 1  # of only one service


def test_checkpoints_expire_after_a_week_except_the_removal_of_an_app_that_still_has_data():
    history = history_of(GOOD, DAILY, SETTINGS, REMOVAL, REMOVAL)
    assert unexpired(history, WEEK_MS - 1, lasting=(), with_data=()) == history
    assert unexpired(history, WEEK_MS, lasting=(), with_data=()) == []
    assert [each.number for each in unexpired(history, WEEK_MS, lasting=["daily"], with_data=["shop-web"])] == [2, 5]


def test_a_purge_takes_an_app_out_of_all_checkpoints():
    both = replace(GOOD, apps={"shop-web": WEB, "shop-db": WEB})
    (kept,) = without_apps(history_of(replace(GOOD, apps={"shop-db": WEB}), both), ["shop-db"])
    assert (list(kept.apps), kept.volumes) == (["shop-web"], {})


def test_a_checkpoint_without_new_parts_has_the_stored_fields_of_the_previous_release():
    (stored,) = json.loads(zlib.decompress(encode(history_of(DUMPED))))
    assert stored == {
        "before": "deploy",
        "created_ms": 0,
        "was_healthy": True,
        "apps": {
            "shop-web": {
                "release": 3,
                "created_ms": 1000,
                "replicas": 1,
                "is_running": True,
                "after": ["shop-db"],
                "variables": {"PASSWORD": "canary"},
            }
        },
        "volumes": {"shop-db": {"repository": "0123", "snapshot": 7}},
        "number": 1,
        "first": 1,
        "has_succeeded": True,
        "databases": {"shop": {"dump": "ab12", "settings": {"app.key": "canary"}}},
    }
