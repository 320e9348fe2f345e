"""Dates, times and intervals, from text and bytes and back."""

from __future__ import annotations

from dataclasses import replace
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query import types
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import SqlError
from query.values.calendar import DATE_END, DATE_MIN, DAY_US, TIMESTAMP_END, TIMESTAMP_MIN
from query.values.codecs import codec_of
from query.values.dates import pack_timetz
from query.values.intervals import pack, unpack

EVERY_STYLE = [
    Settings(time_zone=zone, date_style=style, date_order=order, interval_style=interval)
    for (zone, style, order), interval in zip(
        product(("UTC", "America/New_York", "Asia/Kolkata"), ("ISO", "SQL", "Postgres", "German"), ("MDY", "DMY")),
        ("postgres", "postgres_verbose", "sql_standard", "iso_8601") * 6,
        strict=True,
    )
    if (style, order) != ("German", "MDY")  # which writes what it cannot read
]

INSTANTS = st.integers(TIMESTAMP_MIN + DAY_US, TIMESTAMP_END - DAY_US)
INTERVALS = st.builds(
    pack, st.integers(1 - 2**31, 2**31 - 1), st.integers(1 - 2**31, 2**31 - 1), st.integers(-(2**62), 2**62)
)
TIMES = st.integers(0, DAY_US)
VALUES = {
    types.DATE: st.integers(DATE_MIN, DATE_END - 1),
    types.TIMESTAMP: INSTANTS,
    types.TIMESTAMPTZ: INSTANTS,
    types.TIME: TIMES,
    types.TIMETZ: st.builds(pack_timetz, TIMES, st.integers(-15 * 3600, 15 * 3600)),
    types.INTERVAL: INTERVALS,
}


@given(st.data())
def test_what_is_written_is_read_as_the_same_value_in_every_style(data: st.DataObject) -> None:
    type_ = data.draw(st.sampled_from(list(VALUES)))
    settings = data.draw(st.sampled_from(EVERY_STYLE))
    if type_ == types.TIMESTAMPTZ and settings.date_style != "ISO":
        settings = replace(settings, time_zone="UTC")  # names of zones don't tell whose they are
    value = data.draw(VALUES[type_])
    codec = codec_of(type_)
    assert codec.read_text(codec.write_text(value, -1, settings), -1, settings) == value


@given(st.data())
def test_the_binary_form_gives_the_same_value_back(data: st.DataObject) -> None:
    type_ = data.draw(st.sampled_from(list(VALUES)))
    value = data.draw(VALUES[type_])
    codec = codec_of(type_)
    assert codec.read_binary(codec.write_binary(value, -1), -1) == value


def text_of(type_: int, text: str, settings: Settings = DEFAULT_SETTINGS, typmod: int = -1) -> str:
    codec = codec_of(type_)
    return codec.write_text(codec.read_text(text, typmod, settings), typmod, settings)


@pytest.mark.parametrize(
    ("text", "means"),
    [
        ("Jan 5 2020", "2020-01-05"),
        ("5 January 2020", "2020-01-05"),
        ("1/2/2020", "2020-01-02"),
        ("20200102", "2020-01-02"),
        ("2020.060", "2020-02-29"),
        ("J2451545", "2000-01-01"),
        ("0044-03-15 BC", "0044-03-15 BC"),
        ("69-05-04", "2069-05-04"),
        ("70-05-04", "1970-05-04"),
        ("infinity", "infinity"),
    ],
)
def test_a_date_is_understood_however_people_write_it(text: str, means: str) -> None:
    order = "YMD" if text[2:3] == "-" else "MDY"
    assert text_of(types.DATE, text, Settings(date_order=order)) == means


def test_now_and_today_are_those_of_the_transaction() -> None:
    settings = Settings(time_zone="America/New_York", now_us=3 * 3_600_000_000)  # 2000-01-01 03:00 UTC
    assert text_of(types.TIMESTAMPTZ, "now", settings) == "1999-12-31 22:00:00-05"
    assert text_of(types.DATE, "today", settings) == "1999-12-31"
    assert text_of(types.DATE, "tomorrow", settings) == "2000-01-01"


def test_now_is_the_time_now_where_there_is_no_transaction() -> None:
    read = codec_of(types.TIMESTAMPTZ).read_text
    before, now = (read(text, -1, DEFAULT_SETTINGS) for text in ("2025-01-01 00:00+00", "now"))
    assert isinstance(before, int)
    assert isinstance(now, int)
    assert before < now


@pytest.mark.parametrize(
    ("type_", "text", "sqlstate", "words"),
    [
        (types.DATE, "x", "22007", 'invalid input syntax for type date: "x"'),
        (types.DATE, "2021-02-29", "22008", 'date/time field value out of range: "2021-02-29"'),
        (types.DATE, "5874898-01-01", "22008", 'date out of range: "5874898-01-01"'),
        (types.TIMESTAMPTZ, "2020-01-01 10:00 Nowhere/There", "22023", 'time zone "nowhere/there" not recognized'),
        (types.TIMETZ, "10:00+16", "22009", 'time zone displacement out of range: "10:00+16"'),
        (types.INTERVAL, "3000000000 days", "22015", 'interval field value out of range: "3000000000 days"'),
    ],
)
def test_what_is_no_date_is_refused_in_postgresql_s_words(type_: int, text: str, sqlstate: str, words: str) -> None:
    with pytest.raises(SqlError) as refusal:
        text_of(type_, text)
    assert (refusal.value.sqlstate, refusal.value.what) == (sqlstate, words)


def test_intervals_have_fields_that_never_turn_into_each_other() -> None:
    interval = codec_of(types.INTERVAL).read_text("1 year 35 days 25 hours", -1, DEFAULT_SETTINGS)
    assert unpack(interval) == (12, 35, 25 * 3_600_000_000)


@pytest.mark.parametrize(
    ("style", "shown"),
    [
        ("postgres", "-1 years -2 mons +3 days -04:05:06.7"),
        ("postgres_verbose", "@ 1 year 2 mons -3 days 4 hours 5 mins 6.7 secs ago"),
        ("sql_standard", "-1-2 +3 -4:05:06.7"),
        ("iso_8601", "P-1Y-2M3DT-4H-5M-6.7S"),
    ],
)
def test_an_interval_is_shown_in_the_style_that_the_session_asks_for(style: str, shown: str) -> None:
    assert text_of(types.INTERVAL, "P-1Y-2M3DT-4H-5M-6.7S", Settings(interval_style=style)) == shown


def test_an_interval_is_as_long_as_another_if_its_months_had_30_days() -> None:
    month, days = pack(1, 0, 0), pack(0, 30, 0)
    assert month != days
    assert month[:16] == days[:16]
    assert pack(0, -1, 0) < pack(0, 0, 0) < pack(0, 0, 1)
