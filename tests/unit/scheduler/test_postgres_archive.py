"""What the archive of the managed PostgreSQL server can restore and may delete, and the times that users type."""

import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from cli.db.postgres.restore import with_zone
from daemon.base.moments import format_moment, parse_moment, resolve
from mesh.errors import DamagedError, UsageError
from scheduler.postgres import archive
from scheduler.postgres.archive import HOUR_MS, Base, Generation, History, Part, Span, segment_name

DAY_MS = 24 * HOUR_MS


def segments(timeline, first, last, ms_each=1000):
    return {segment_name(timeline, number): number * ms_each for number in range(first, last + 1)}


def base(first, timeline=1, generation=1, ms_each=1000):
    return Base(generation, (first + 1) * ms_each, timeline, first, first + 1)


def test_segment_names_and_histories_are_read_as_postgresql_writes_them():
    assert segment_name(2, 513) == "000000020000000100000001"
    assert archive.segment_number("0000000200000001000001FF") == 1023
    history = archive.parse_history(4, b"1\t0/28000A0\tno recovery target specified\n\n3\t1/800000\tbefore 2027\n")
    assert history == History(4, ((1, 5), (3, 513)))
    assert [archive.timeline_of(history.name_of(number)) for number in (4, 5, 512, 513)] == [1, 3, 3, 4]
    with pytest.raises(DamagedError):
        archive.parse_history(2, b"nonsense\n")


def test_what_a_deposed_primary_archived_is_never_used():
    history = History(2, ((1, 5),))
    generation = Generation(history, [base(1), base(6)], segments(1, 1, 9) | segments(2, 5, 7))
    (replay,) = archive.replays_of({1: generation}, 1)
    assert (replay.base.first, replay.last, replay.is_open) == (1, 7, True)

    # Until the successor has archived the segment in which it took over, the archive ends before that.
    (replay,) = archive.replays_of({1: Generation(history, [base(1)], segments(1, 1, 9))}, 1)
    assert replay.last == 4


def test_a_gap_splits_the_window_and_calls_for_a_base_backup():
    generation = Generation(History(), [base(1)], segments(1, 1, 4) | segments(1, 6, 12))
    replays = archive.replays_of({1: generation}, 1)
    assert archive.is_base_due(replays, 20_000)
    generation.bases.append(base(8))
    replays = archive.replays_of({1: generation}, 1)
    assert not archive.is_base_due(replays, 20_000)
    assert archive.window_of(replays, 20_000) == [Span(2000, 4000), Span(9000, 20_000)]
    chosen = [archive.replay_for(replays, at_ms, 20_000) for at_ms in (1999, 2000, 4000, 4001, 9000, 20_000, 20_001)]
    assert [each and each.base.first for each in chosen] == [None, 1, 1, None, 8, 8, None]


def test_a_base_backup_without_its_wal_is_unusable():
    for present in (segments(1, 2, 4), segments(1, 1, 1)):
        assert archive.replays_of({1: Generation(History(), [base(1)], present)}, 1) == []


def test_generations_with_the_same_timeline_stay_apart():
    old = Generation(History(), [base(1)], segments(1, 1, 6))
    assert archive.is_base_due(archive.replays_of({1: old}, 2), 7000)
    new = Generation(History(), [Base(2, 50_000, 1, 4, 5)], segments(1, 4, 5, 10_000))
    replays = archive.replays_of({1: old, 2: new}, 2)
    assert archive.window_of(replays, 60_000) == [Span(2000, 6000), Span(50_000, 60_000)]
    assert [archive.replay_for(replays, at_ms, 60_000).base.generation for at_ms in (5000, 55_000)] == [1, 2]


def test_a_base_backup_is_due_after_a_day_or_when_the_clock_was_set_back():
    replays = archive.replays_of({1: Generation(History(), [Base(1, 9 * DAY_MS, 1, 1, 2)], segments(1, 1, 2))}, 1)
    times = (8 * DAY_MS, 9 * DAY_MS, 10 * DAY_MS - 1, 10 * DAY_MS)
    assert [archive.is_base_due(replays, now_ms) for now_ms in times] == [True, False, False, True]


def test_pruning_spares_whatever_a_running_restore_has_chosen():
    ms_each = DAY_MS // 4
    bases = [base(first, ms_each=ms_each) for first in range(1, 48, 4)]
    generations = {1: Generation(History(), bases, segments(1, 1, 48, ms_each))}
    replays = archive.replays_of(generations, 1)
    assert archive.oldest_needed(replays, 7 * DAY_MS) is None
    for began_ms in range(9 * DAY_MS, 12 * DAY_MS, HOUR_MS):
        chosen = archive.replay_for(replays, began_ms - 7 * DAY_MS, began_ms).base
        assert archive.replay_for(replays, began_ms - 7 * DAY_MS - 1, began_ms) is None
        kept = archive.oldest_needed(replays, began_ms + archive.REPLAY_MS_MAX)
        assert kept == chosen
        assert archive.expired_bases(generations, kept) == bases[: bases.index(kept)]
        assert [name for _, name in archive.expired_segments(generations, kept)] == [*segments(1, 1, kept.first - 1)]


def test_the_only_base_backup_is_kept_however_old_it_is():
    generations = {1: Generation(History(), [base(1)], segments(1, 1, 6))}
    kept = archive.oldest_needed(archive.replays_of(generations, 2), 100 * DAY_MS)
    assert (archive.expired_bases(generations, kept), list(archive.expired_segments(generations, kept))) == ([], [])


def test_a_standby_keeps_a_segment_that_may_still_be_archived():
    generation = Generation(History(2, ((1, 5),)), [base(2), base(9)])
    names = [segment_name(*each) for each in ((1, 5), (2, 5), (2, 10))]
    assert [archive.is_awaited(generation, name) for name in names] == [False, True, True]
    generation = Generation(History(), [base(3)])
    assert [archive.is_awaited(generation, segment_name(1, number)) for number in (2, 3)] == [False, True]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2027-01-31T13:05:00Z", "2027-01-31T13:05:00Z"),
        ("2027-01-31 14:05:07.123456+01", "2027-01-31T13:05:07.123456Z"),
        (" 2027-01-31 9:35:07,5 -03:30\r\n", "2027-01-31T13:05:07.500000Z"),
        ("2027-01-31T14:05:07.123456789+0100", "2027-01-31T13:05:07.123456Z"),
        ("2027-01-31 13:05 UTC", "2027-01-31T13:05:00Z"),
        ("2027-01-31", "2027-01-31T00:00:00Z"),
        ("10m ago", "2027-02-01T11:50:00Z"),
        ("1h30m", "2027-02-01T10:30:00Z"),
        ("2 days 5 seconds ago", "2027-01-30T11:59:55Z"),
        ("now", "2027-02-01T12:00:00Z"),
    ],
)
def test_times_are_read_as_people_type_them(text, expected):
    assert format_moment(resolve(parse_moment(text), datetime(2027, 2, 1, 12, tzinfo=UTC))) == expected


@pytest.mark.parametrize(
    "text",
    ["", "ago", "yesterday", "10", "-5m", "3 months ago", "2027-02-30", "0001-01-01", "2027-01-31 10:00+99", "1' x"],
)
def test_other_times_are_refused(text):
    with pytest.raises(UsageError, match="invalid time"):
        parse_moment(text)


def test_a_huge_age_does_not_overflow():
    assert parse_moment("9999999d") == timedelta(days=3650)


@pytest.fixture
def in_berlin(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def test_the_command_adds_the_local_zone(in_berlin):
    assert with_zone("2027-01-31 14:05") == "2027-01-31T14:05:00+01:00"
    assert with_zone("2027-07-31 14:05") == "2027-07-31T14:05:00+02:00"
    assert [with_zone(text) for text in ("10m ago", "2027-07-31 14:05Z")] == ["10m ago", "2027-07-31 14:05Z"]
    with pytest.raises(UsageError, match="ambiguous"):
        with_zone("2027-10-31 02:30")


def test_without_a_lost_file_the_replay_ends_earlier_or_begins_at_an_older_base_backup():
    whole = {1: Generation(History(), [base(1), replace(base(6), path="new")], segments(1, 1, 9))}

    def reach(lost):
        replay = archive.replays_of(archive.without(whole, 1, lost), 1)[-1]
        return replay.base.first, replay.last

    assert reach("new") == (1, 9)
    assert reach(segment_name(1, 9)) == (6, 8)
    assert reach(segment_name(1, 7)) == (1, 6)


def test_a_replay_ends_with_the_unbroken_parts_of_the_next_segment():
    name, deposed = segment_name(2, 6), segment_name(1, 6)
    parts = [Part(name, 0, 100, 6100), Part(name, 100, 250, 6200), Part(name, 300, 400, 6400)]
    others = [Part(deposed, 0, 900, 9000), Part(segment_name(2, 5), 0, 50, 4500), Part(segment_name(2, 7), 0, 9, 7000)]
    listed = {1: Generation(History(2, ((1, 5),)), [base(1)], segments(1, 1, 4) | segments(2, 5, 5), others + parts)}
    (replay,) = archive.replays_of(listed, 1)
    assert (replay.last, replay.tail, replay.until_ms, replay.is_open) == (5, tuple(parts[:2]), 6200, True)
    (replay,) = archive.replays_of(archive.without(listed, 1, parts[1].name), 1)
    assert (replay.tail, replay.until_ms) == ((parts[0],), 6100)
    (replay,) = archive.replays_of(archive.without(listed, 1, segment_name(2, 5)), 1)
    assert (replay.last, replay.tail) == (4, (others[1],)), "a lost segment falls back to its own parts, and ends there"
    listed[1].bases.append(base(6, 2))
    expired = {name for _, name in archive.expired_segments(listed, base(6, 2))}
    assert expired == {*listed[1].segments, others[1].name}
