"""PostgreSQL judges what a text means as a value, and how the value is written again."""

from __future__ import annotations

import random

import psycopg
import pytest

from query.context.settings import Settings
from tests.conformance import function_calls
from tests.conformance.text_forms import differences
from tests.postgres import Postgres


@pytest.mark.parametrize("seed", [3, 4])
def test_postgresql_reads_and_writes_the_same_dates_intervals_arrays_and_json(postgres: Postgres, seed: int) -> None:
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        found = list(differences(connection, 4_000, seed))
    assert not found, found[:5]


@pytest.mark.parametrize(
    "settings",
    [
        Settings(time_zone="America/New_York", date_style="SQL", interval_style="sql_standard"),
        Settings(time_zone="Australia/Lord_Howe", date_style="Postgres", date_order="DMY", interval_style="iso_8601"),
    ],
)
def test_functions_of_time_go_by_the_session_s_zone_as_postgresql_s_do(postgres: Postgres, settings: Settings) -> None:
    rng = random.Random(12)
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        known = function_calls.known_functions(connection, "time|date|interval|age|to_json")
        asked = [call for function in known for call in function_calls.calls(function, 12, rng)]
        found = function_calls.differences(connection, asked, settings)
    assert len(known) > 200
    assert not found, found[:5]
