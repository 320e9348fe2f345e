"""The arithmetic and the checker of `bench.year`."""

import pytest

from bench.endurance.history import Change, Entry, History
from bench.year.events import EVENTS
from bench.year.losses import AFTER_SNAPSHOT, LOST, Window, problems
from bench.year.outages import YEAR, YEAR_S, Outage, Period, Request, availability, outage_of, yearly_s

CUT = Period("power-cut", 10, 200, absence=(10, 130))
AWAY_S = YEAR["power-cut"].away_s


def requests(failed=(), slow=()):
    return [Request(at, 3.0 if at in slow else 0.1, "503" if at in failed else "") for at in range(300)]


def test_the_year_counts_every_event():
    assert {*EVENTS, "backup"} - {"quiet"} == set(YEAR)


def test_failed_and_slow_requests_count_only_within_the_event():
    assert outage_of("app", requests(failed=range(5, 14), slow=(50, 125, 250)), CUT) == Outage(6, 6)


def test_an_app_that_waits_for_its_machine_is_down_for_the_stated_absence_and_its_start():
    assert outage_of("app", requests(failed=range(10, 145)), CUT) == Outage(135, AWAY_S + 15)


def test_lasting_failures_of_some_requests_are_extrapolated_at_their_share():
    assert outage_of("app", requests(failed=range(10, 130, 2)), CUT) == Outage(60, AWAY_S / 2)


def test_rare_failures_are_extrapolated_if_they_recur():
    assert outage_of("app", requests(failed=range(10, 130, 10)), CUT) == Outage(12, AWAY_S / 10)


def test_an_app_that_serves_pages_but_takes_no_write_is_down():
    period = Period("power-cut", 10, 200, absence=(10, 130), unwritable={"app"})
    assert outage_of("app", requests(failed=(20, 140)), period) == Outage(121, AWAY_S + 1)


def test_a_round_of_reboots_costs_what_the_worst_app_loses_in_all_of_them():
    periods = [Period("reboots", 0, 100), Period("reboots", 100, 200), Period("quiet", 200, 300)]
    apps = {"a": requests(failed=[*range(50), 150, 250]), "b": requests(failed=range(100, 140))}
    assert yearly_s(apps, periods) == {"reboots": 51 * YEAR["reboots"].count}
    assert availability(YEAR_S / 1000) == pytest.approx(99.9)


def test_a_window_excuses_only_missing_writes_of_its_store_and_time():
    history = History({key: Entry("mark", Change(key - 0.5, key)) for key in (1, 5, 6, 7, 9)})
    windows = [Window("notes", AFTER_SNAPSHOT, 4, 8), Window("other", AFTER_SNAPSHOT, 0, 10)]
    found = problems("notes", history, [(6, "mark"), (7, "changed"), (8, "unwritten")], (10, 10), windows)
    assert {key: reason for key, (reason, _) in found.items()} == {
        1: LOST,
        5: AFTER_SNAPSHOT,
        7: LOST,
        8: LOST,
        9: LOST,
    }
