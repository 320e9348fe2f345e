"""Days, years and weeks, and what clocks show somewhere."""

from __future__ import annotations

import os
import subprocess
import sys
from datetime import date

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query.errors import SqlError
from query.values.calendar import (
    DATE_END,
    DATE_MIN,
    DAY_US,
    EPOCH_DAYS,
    HOUR_US,
    JULIAN_DAYS,
    civil,
    days_of,
    iso_week,
    iso_week_start,
    month_length,
    shift_months,
    weekday,
)
from query.values.zones import abbreviation, zone_asked_for, zone_named

ANY_DAY = st.integers(DATE_MIN, DATE_END - 1)


@given(ANY_DAY)
def test_a_day_has_one_date_and_the_date_has_that_day(day: int) -> None:
    year, month, number = civil(day)
    assert 1 <= month <= 12
    assert 1 <= number <= month_length(year, month)
    assert days_of(year, month, number) == day


@given(st.dates())
def test_dates_weekdays_and_weeks_are_those_of_the_standard_library(day: date) -> None:
    number = day.toordinal() - date(2000, 1, 1).toordinal()
    assert civil(number) == (day.year, day.month, day.day)
    assert weekday(number) == day.isoweekday() % 7
    assert iso_week(number) == tuple(day.isocalendar())[:2]
    assert iso_week_start(*iso_week(number)) == number - day.weekday()


def test_days_count_from_2000_and_julian_days_from_4714_bc() -> None:
    assert civil(0) == (2000, 1, 1)
    assert civil(EPOCH_DAYS) == (1970, 1, 1)
    assert civil(-JULIAN_DAYS) == (-4713, 11, 24)


def test_a_month_later_is_the_last_day_where_the_month_is_too_short() -> None:
    assert shift_months(days_of(2020, 1, 31), 1) == days_of(2020, 2, 29)
    assert shift_months(days_of(2020, 2, 29), -12) == days_of(2019, 2, 28)


def at(year: int, month: int, day: int, hour: float = 0) -> int:
    return days_of(year, month, day) * DAY_US + int(hour * HOUR_US)


def test_a_time_that_clocks_skip_is_taken_as_if_they_had_not_been_changed() -> None:
    zone = zone_named("America/New_York")
    assert zone is not None
    assert zone.offset_of(at(2020, 3, 8, 2.5)) == -5 * 3600


def test_a_time_that_clocks_show_twice_is_the_second_one() -> None:
    zone = zone_named("America/New_York")
    assert zone is not None
    assert zone.offset_of(at(2020, 11, 1, 1.5)) == -5 * 3600
    assert zone.offset_of(at(2020, 11, 1, 0.5)) == -4 * 3600


@pytest.mark.parametrize(
    ("name", "winter", "summer"),
    [
        ("europe/BERLIN", 3600, 7200),
        ("UTC", 0, 0),
        ("EST5EDT", -18000, -14400),
        ("XYZ-3", 10800, 10800),
        ("<+0530>-5:30", 19800, 19800),
        ("AAA-1BBB,M4.1.0,M9.1.0", 3600, 7200),
    ],
)
def test_a_zone_is_known_by_its_name_in_any_case_or_by_a_rule(name: str, winter: int, summer: int) -> None:
    zone = zone_named(name)
    assert zone is not None
    assert (zone.offset_at(at(2020, 1, 15)), zone.offset_at(at(2020, 7, 15))) == (winter, summer)


def test_zones_have_rules_in_years_that_the_standard_library_has_not() -> None:
    zone = zone_named("America/New_York")
    assert zone is not None
    assert zone.offset_at(at(-4000, 7, 1)) == -17762  # before there were any
    assert zone.offset_at(at(20_000, 7, 1)) == -14400
    assert zone.offset_at(at(20_000, 1, 1)) == -18000


def test_an_abbreviation_means_what_the_clocks_of_its_zone_said_last() -> None:
    moscow = abbreviation("msk")
    assert moscow is not None
    assert moscow.offset_at(at(2012, 1, 1)) == 4 * 3600
    assert moscow.offset_at(at(2020, 1, 1)) == 3 * 3600


def test_a_zone_that_nobody_knows_is_told_by_name() -> None:
    with pytest.raises(SqlError, match='time zone "Nowhere" not recognized') as refusal:
        zone_asked_for("Nowhere")
    assert refusal.value.sqlstate == "22023"


@pytest.mark.parametrize("name", ["__init__/x", "Europe.__init__/x", "Europe", "a/" * 2000 + "b"], ids=range(4))
def test_a_path_into_the_tzdata_package_is_not_a_zone(name: str) -> None:
    assert zone_named(name) is None


def test_zones_work_without_a_system_time_zone_database() -> None:
    script = """
from query.values.zones import abbreviation, zone_named, zone_names
print(zone_named("Etc/UTC").offset_at(0), zone_named("europe/berlin").offset_at(0), abbreviation("msk").offset_at(0))
print("Asia/Tokyo" in zone_names(), all(map(zone_named, zone_names())))
"""
    environment = {**os.environ, "PYTHONTZPATH": ""}
    done = subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, text=True, timeout=60)
    assert done.stdout.split() == ["0", "3600", "10800", "True", "True"], done.stderr
