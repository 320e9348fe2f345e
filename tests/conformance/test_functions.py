"""PostgreSQL judges the library of functions: all of it, a few calls each, others with each seed."""

from __future__ import annotations

import random

import psycopg
import pytest

from tests.conformance import aggregate_calls, function_calls, listed
from tests.conformance.function_calls import REFUSED, Difference
from tests.postgres import Postgres

SEED = 11
CALLS_OF_EACH = 8
REFUSED_SHARE_MAX = 0.01
"""Most of it regular expressions that RE2 cannot do, which are asked more often than people would."""


def check(found: list[Difference], asked: int) -> None:
    wrong = [difference for difference in found if difference.ours != REFUSED]
    assert not wrong, wrong[:5]
    assert len(found) <= REFUSED_SHARE_MAX * asked


def test_every_function_answers_as_postgresql_does(postgres: Postgres) -> None:
    rng = random.Random(SEED)
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        known = function_calls.known_functions(connection)
        asked = [call for function in known for call in function_calls.calls(function, CALLS_OF_EACH, rng)]
        found = function_calls.differences(connection, asked)
    assert len(known) > 900
    check(found, len(asked))


def test_every_aggregate_answers_as_postgresql_does(postgres: Postgres) -> None:
    rng = random.Random(SEED)
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        known = aggregate_calls.known_aggregates(connection)
        asked = [call for summary in known for call in aggregate_calls.calls(summary, CALLS_OF_EACH, rng)]
        found = aggregate_calls.differences(connection, asked)
    assert len(known) > 100
    check(found, len(asked))


@pytest.mark.nightly
def test_all_that_the_manual_lists_is_called_by_clients_as_in_postgresql(postgres: Postgres) -> None:
    found = listed.compare(postgres.conninfo(), CALLS_OF_EACH, random.Random(SEED))
    assert not {name: asked[0] for name, asked in listed.wrong_ones(found).items()}
    assert not [name for name, asked in found.items() if all(one.cause for one in asked)], "always refused"
