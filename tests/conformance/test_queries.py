"""Queries are answered as a real PostgreSQL answers them: generated ones, and those of others' test files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random

import psycopg
import pytest

from tests.conformance import counts, data_sets, generated, regression, regression_statements, sqllogictest
from tests.conformance.clients import suites
from tests.conformance.mirrored import Mirror
from tests.postgres import Postgres
from tests.tiers import missing_data, sized

SHARED = Path(__file__).parents[3] / "shared/data"

GENERATED = sized(1500, full=5000)

TPCH_GENERATOR = "tpchgen-cli==4.0.0"

SMALL_FILES = ("select", "select_having", "select_distinct", "case", "int8", "union", "text")
"""Of the regression files: `python -m tests.conformance.regression` asks all."""

QUICK_FILES = (
    *("errors", "update", "create_view", "insert_conflict", "sequence", "temp", "constraints", "create_table"),
    *("copy2", "insert", "returning", "truncate", "case", "expressions", "select_having", "text"),
)
"""Those whose every statement is sent: `python -m tests.conformance.regression_statements` sends all files."""

FOLDERS = ("random/expr/slt_good_1.", "random/groupby/slt_good_13", "random/aggregates/slt_good_10.", "select1", "in1")


@pytest.fixture
def mirror(postgres: Postgres) -> Iterator[Mirror]:
    with psycopg.connect(postgres.conninfo(), autocommit=True) as connection:
        connection.execute("drop database if exists mirrored")
        connection.execute("create database mirrored")
    found = Mirror(postgres.conninfo("mirrored"))
    yield found
    found.close()


def outside(name: str) -> Path:
    """A folder of the outside data; without it the test skips."""
    folder = SHARED / name
    if not folder.exists():
        missing_data(f"no shared/data/{name} beside the checkout")
    return folder


def test_what_the_manual_shows_is_answered_as_postgresql_does(mirror: Mirror) -> None:
    mirror.refresh()
    _, *queries = Path(__file__).with_name("plain_queries.sql").read_text().splitlines()
    assert not {query: cause for query in queries if (cause := mirror.ask(query).difference(mirror.judge(query)))}


def test_generated_queries_are_answered_as_postgresql_does_or_refused_by_name(mirror: Mirror) -> None:
    causes = Counter(asked.cause for asked in generated.compare(mirror, Random(67), GENERATED))
    refused = sum(count for cause, count in causes.items() if cause.startswith("0A000"))
    assert not [cause for cause in causes if generated.is_wrong(cause)]
    assert causes[generated.SKIPPED] <= generated.SKIPPED_SHARE_MAX * GENERATED
    assert causes[generated.OTHER_ORDER] <= generated.OTHER_ORDER_SHARE_MAX * GENERATED
    assert refused <= generated.REFUSED_SHARE_MAX * GENERATED


@pytest.mark.parametrize("name", SMALL_FILES)
def test_no_query_of_postgresqls_regression_files_is_answered_worse_than_before(mirror: Mirror, name: str) -> None:
    outside("postgres-regress")
    asked = list(regression.compare(mirror, name))
    right = sum(not each.cause for each in asked)
    assert right >= counts.known()[f"regression/{name}"][0], [each for each in asked if each.cause]


@pytest.mark.parametrize("name", QUICK_FILES)
def test_no_statement_of_postgresqls_regression_files_is_done_worse_than_before(postgres: Postgres, name: str) -> None:
    outside("postgres-regress")
    asked = regression_statements.compare(postgres, name)
    assert not [each for each in asked if each.cause.startswith("XX")]
    assert sum(not each.cause for each in asked) >= counts.known()[f"statements/{name}"][0]


@pytest.mark.parametrize("name", FOLDERS)
def test_sqllogictest_queries_are_answered_as_postgresql_does(mirror: Mirror, name: str) -> None:
    outside("sqllogictest")
    (path,) = sqllogictest.files(name)
    ((_, share),) = sqllogictest.shares_of(path, 100)
    assert not [each for each in share.ask(mirror) if each.cause]


def test_a_shop_and_an_airport_get_postgresqls_answers(mirror: Mirror) -> None:
    outside("relational")
    data_sets.load_shop(mirror)
    assert not data_sets.differences(mirror, data_sets.questions("chinook"))
    data_sets.load_airport(mirror)
    assert not data_sets.differences(mirror, data_sets.questions("nycflights"))


@pytest.mark.nightly
def test_tpch_gets_postgresqls_answers(mirror: Mirror, tmp_path: Path) -> None:
    outside("tpch")
    try:
        suites.install(tmp_path, TPCH_GENERATOR)
    except suites.NotFetchedError as error:
        pytest.skip(f"the package index does not give {TPCH_GENERATOR}: {error}")
    data_sets.load_tpch(mirror, str(tmp_path / "bin/tpchgen-cli"), tmp_path)
    questions = data_sets.questions("tpch")
    assert [mirror.judge(each).sqlstate for each in questions] == [""] * 22, "equal errors would be no difference"
    assert not data_sets.differences(mirror, questions)
