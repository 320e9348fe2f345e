"""PostgreSQL judges the order in which a query is retraced: each error here names the row that it is of.

The generated queries have wide tables, and so hash joins. Of narrow ones more rows are expected, and plans differ.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from itertools import product
from random import Random

import pytest

from query import types
from query.retrace.emulation import ROWS_MAX
from query.retrace.orders import WORD, hash_of, sort_order
from tests.conformance.mirrored import Mirror
from tests.postgres import Postgres

JOINS = ("join", "left join", "right join", "full join")
ON = ("a.k = b.k", "a.k = b.id", "a.t = b.t and a.id <> b.id", "a.n = b.n", "a.k = b.k and a.t = b.t")
WHERE = (
    "true", "a.k > 1", "b.t = 'x'", "a.k is null", "a.k in (select k from two)", "b.id in (1, 5, 9, 12)",
    "not exists (select 1 from two x where x.k = a.id)", "a.k = 1 and b.t > 'a' or a.k = 2 and b.id > 3",
)  # fmt: skip
KEYS = ("k", "t", "n", "k > 1", "k, t", "rollup (k, t)", "cube (k, t)")


@pytest.fixture
def mirror(postgres: Postgres) -> Iterator[Mirror]:
    with closing(Mirror(postgres.conninfo())) as found:
        yield found


def fill(mirror: Mirror, rows: int, width: int) -> None:
    random, more = Random(width), "".join(f", more{place} text" for place in range(width))
    for table in ("one", "two"):
        assert not mirror.run(f"create temporary table {table} (id int primary key, k int, t text, n numeric{more})")
        for number in range(rows):
            choices = ("1 2 3 4 7 -9 null", "'x' 'y' '' 'rather_longer_than_twelve' null", "0 1.5 1.50 -12345.6 null")
            values = ", ".join(random.choice(each.split()) for each in choices)
            assert not mirror.run(f"insert into {table} values ({number}, {values})")
    mirror.refresh()


def naming(*values: str) -> str:
    """Fails for a quarter of the rows."""
    name = f"concat_ws('/', 'row', {', '.join(values)})"
    return f"(case when md5({name}) < '4' then {name} end)::int"


def queries() -> Iterator[str]:
    for join, on, where in product(JOINS, ON, WHERE):
        yield f"select {naming('a.id', 'b.id')} from one a {join} two b on {on} where {where}"
    for keys, distinct in product(KEYS, ("", "distinct ")):
        yield f"select sum({distinct}{naming('id')}) from one group by {keys}"
        if "(" not in keys:
            yield f"select {naming(f'sum({distinct}id)')} from one group by {keys}"


@pytest.mark.parametrize("width", [0, 3, 12])
def test_a_query_fails_for_the_row_that_it_fails_for_in_postgresql(mirror: Mirror, width: int) -> None:
    fill(mirror, 20, width)
    wrong = [text for text in queries() if mirror.ask(text).error != mirror.judge(text).error]
    assert not wrong, "\n".join(wrong)


def test_equal_keys_are_sorted_as_postgresql_sorts_them(mirror: Mirror) -> None:
    random = Random(1)
    for count in range(1, 3 * ROWS_MAX):
        keys = [random.randrange(1 + count // 4) for _ in range(count)]
        right = mirror.judge(f"select n - 1 from unnest(array{keys}) with ordinality x (k, n) order by k").rows
        assert tuple((str(place),) for place in sort_order([(bytes([key]),) for key in keys])) == right


def test_values_have_the_hashes_that_they_have_in_postgresql(mirror: Mirror) -> None:
    values: dict[tuple[str, int], list[types.Value]] = {
        ("hashint8", types.INT8): [0, 1, -1, 2**31, -(2**40), 2**63 - 1],
        ("hashfloat8", types.FLOAT8): [0.0, -1.25, 1e300],
        ("hashtext", types.TEXT): ["äbcdefghijklmnopqrstuvwxyz"[:length] for length in range(27)],
        ("hash_numeric", types.NUMERIC): ["0.00", "1.50", "-10000", "0.00001234", "123456789.000000001", "NaN"],
    }
    for (function, type_), some in values.items():
        for value in some:
            right = mirror.judge(f"select {function}('{value}')::int8 & {WORD}").rows[0][0]
            assert str(hash_of([(type_, value)])) == right, value
