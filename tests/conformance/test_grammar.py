"""What PostgreSQL's own regression tests say, read by our grammar: it accepts what PostgreSQL accepts, and no more.

The statements and PostgreSQL 15's answers are those of shared/data/postgres-regress. Wrong are statements that only one
of the two takes for SQL. What this database refuses by name (0A000) is counted apart.
"""

from __future__ import annotations

import gzip
import json
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from query.errors import SqlError
from query.parse import tree
from query.parse.statement import parse, split
from query.parse.written_queries import written
from tests.tiers import missing_data
from tests.unit.query.parse.trees import without_places

DATA = Path(__file__).resolve().parents[3] / "shared" / "data" / "postgres-regress" / "steps"
if not DATA.is_dir():
    missing_data(f"conformance grammar: no statements at {DATA}")

RIGHT_MIN = 9541
BY_NAME_MAX = 925
"""Of all statements. Better figures are to be written here: they may only become better."""

PSQL_VARIABLE = re.compile(r"\B:'\w+'")


def judged(file: Path) -> Counter[str]:
    found: Counter[str] = Counter()
    with gzip.open(file, "rt") as lines:
        for step in map(json.loads, lines):
            text = step.get("sql")
            if not text or PSQL_VARIABLE.search(text):
                continue
            is_sql = all(result.get("sqlstate") != "42601" for result in step["results"])
            found[verdict(text, is_sql=is_sql)] += 1
    return found


def verdict(text: str, *, is_sql: bool) -> str:
    try:
        for statement in split(text):
            parse(statement)
    except SqlError as error:
        if error.sqlstate == "0A000":
            return "by name"
        return "wrong" if is_sql else "right"
    return "right" if is_sql else "wrong"


def test_it_takes_for_sql_what_postgresql_does() -> None:
    found = sum((judged(file) for file in sorted(DATA.glob("*.gz"))), Counter[str]())
    assert found["right"] >= RIGHT_MIN, found
    assert found["by name"] <= BY_NAME_MAX, found


def statements() -> Iterator[tree.Query | tree.Insert | tree.Update | tree.Delete]:
    """Those that have a text of their own: the catalog keeps queries."""
    for file in sorted(DATA.glob("*.gz")):
        with gzip.open(file, "rt") as lines:
            for text in (json.loads(line).get("sql") for line in lines):
                with suppress(SqlError):
                    found = parse(text or "")
                    if isinstance(found, tree.Query | tree.Insert | tree.Update | tree.Delete):
                        yield found


def test_what_is_written_back_is_the_same_statement() -> None:
    for found in statements():
        assert without_places(parse(written(found))) == without_places(found)
