"""Texts as people write values, read and written again by this database's codecs and by a real PostgreSQL.

What differs is the text that comes back, or the SQLSTATE and the words of an error.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import psycopg

from query import types
from query.context.settings import Settings
from query.errors import SqlError
from query.values.codecs import codec_of
from tests.conformance.function_calls import set_styles
from tests.conformance.written_texts import ARRAYS, array, dated, document, span

ATTEMPT = """
create or replace function pg_temp.read(written text, as_type text) returns text language plpgsql as $$
declare answer text;
begin
    execute format('select %L::%s::text', written, as_type) into answer;
    return '=' || answer;
exception when others then return sqlstate || ' ' || sqlerrm;
end $$
"""

DATED = {
    "date": (types.DATE, -1),
    "time": (types.TIME, -1),
    "time(2)": (types.TIME, 2),
    "timetz": (types.TIMETZ, -1),
    "timestamp": (types.TIMESTAMP, -1),
    "timestamp(3)": (types.TIMESTAMP, 3),
    "timestamptz": (types.TIMESTAMPTZ, -1),
    "timestamptz(0)": (types.TIMESTAMPTZ, 0),
}
SPANS = {
    "interval": -1,
    "interval(2)": 0x7FFF << 16 | 2,
    "interval year": 4 << 16 | 0xFFFF,
    "interval month": 2 << 16 | 0xFFFF,
    "interval year to month": 6 << 16 | 0xFFFF,
    "interval day": 8 << 16 | 0xFFFF,
    "interval hour": 0x400 << 16 | 0xFFFF,
    "interval day to hour": 0x408 << 16 | 0xFFFF,
    "interval minute": 0x800 << 16 | 0xFFFF,
    "interval hour to minute": 0xC00 << 16 | 0xFFFF,
    "interval minute to second": 0x1800 << 16 | 0xFFFF,
    "interval second(1)": 0x1000 << 16 | 1,
}
ZONES = ("UTC", "America/New_York", "Europe/Berlin", "Asia/Kolkata", "Australia/Lord_Howe", "<+03>-3")
STYLES = ("ISO", "SQL", "Postgres", "German")
ORDERS = ("MDY", "DMY", "YMD")
INTERVAL_STYLES = ("postgres", "postgres_verbose", "sql_standard", "iso_8601")


@dataclass(frozen=True, slots=True)
class Difference:
    as_type: str
    text: str
    settings: Settings
    ours: str
    theirs: str


def ours(text: str, type_: int, typmod: int, settings: Settings) -> str:
    codec = codec_of(type_)
    try:
        return "=" + codec.write_text(codec.read_text(text, typmod, settings), typmod, settings)
    except SqlError as error:
        return f"{error.sqlstate} {error.what}"


def differences(connection: psycopg.Connection, count: int, seed: int) -> Iterator[Difference]:
    """Of so many texts, read under as many settings as there are."""
    rng = random.Random(seed)
    connection.execute(ATTEMPT)
    for _ in range(max(count // 250, 1)):
        settings = Settings(
            time_zone=rng.choice(ZONES),
            date_style=rng.choice(STYLES),
            date_order=rng.choice(ORDERS),
            interval_style=rng.choice(INTERVAL_STYLES),
        )
        set_styles(connection, settings)
        asked: list[tuple[str, int, int, str]] = []
        for _ in range(250):
            if rng.random() < 0.1:
                name = rng.choice(list(ARRAYS))
                asked.append((name, ARRAYS[name], -1, array(rng)))
            elif rng.random() < 0.15:
                name, type_ = rng.choice([("json", types.JSON), ("jsonb", types.JSONB)])
                asked.append((name, type_, -1, document(rng)))
            elif rng.random() < 0.4:
                name = rng.choice(["interval", "interval", rng.choice(list(SPANS))])
                asked.append((name, types.INTERVAL, SPANS[name], span(rng)))
            else:
                name = rng.choice(list(DATED))
                asked.append((name, *DATED[name], dated(rng)))
        yield from _compare(connection, settings, asked)


def _compare(
    connection: psycopg.Connection, settings: Settings, asked: Sequence[tuple[str, int, int, str]]
) -> Iterator[Difference]:
    answers = connection.execute(
        "select pg_temp.read(t, y), (extract(epoch from now() - '2000-01-01 UTC') * 1000000)::int8"
        " from unnest(%s::text[], %s::text[]) with ordinality a (t, y, n) order by n",
        ([text for *_, text in asked], [name for name, *_ in asked]),
    ).fetchall()
    for (name, type_, typmod, text), (theirs, now_us) in zip(asked, answers, strict=True):
        answer = ours(text, type_, typmod, replace(settings, now_us=now_us))
        if answer != theirs:
            yield Difference(name, text, settings, answer, theirs)
