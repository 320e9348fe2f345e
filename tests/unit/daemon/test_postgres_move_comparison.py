"""`db move` notices any difference in the data, and none in the order of rows."""

import pytest

from daemon.postgres.move_comparison import Summary, first_difference
from daemon.sql.dump.dumping import Contents

ROWS = [("1", "a"), ("1", "a"), ("2", None)]


def summary(rows, position=5, table="s.t"):
    made = Summary()
    list(made.lines_of(Contents(table, ["id", "name"], iter(rows))))
    made.add(f"SELECT pg_catalog.setval('s.ids', {position}, true);")
    return made


def test_the_order_of_rows_does_not_matter():
    assert first_difference(summary(ROWS), summary(ROWS[::-1])) == ""
    assert summary(ROWS).digest() == summary(ROWS[::-1]).digest()


@pytest.mark.parametrize(
    ("other", "difference"),
    [
        (summary(ROWS[1:]), "table s.t has 2 rows instead of 3"),
        (summary([("3", "a"), ("3", "a"), ("2", None)]), "the rows of table s.t have other values"),
        (summary([*ROWS[:2], ("2", "")]), "the rows of table s.t have other values"),
        (summary(ROWS, 6), "sequence 's.ids' has another position"),
        (summary(ROWS, table="s.u"), "table s.t is missing"),
    ],
)
def test_a_difference_is_named(other, difference):
    assert first_difference(summary(ROWS), other) == difference
    assert summary(ROWS).digest() != other.digest()
