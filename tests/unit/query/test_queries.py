"""Queries from their text to their rows, without a PostgreSQL beside: the answers are those that one gave."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from query.bind.context import Context
from query.bind.queries import Binder
from query.catalog.catalog_reader import CatalogReader
from query.context.settings import DEFAULT_SETTINGS
from query.emit.queries import Emitter, write_query
from query.errors import SqlError
from query.execution.connection import Connection
from query.parse import tree
from query.parse.statement import parse
from query.values.codecs import codec_of
from tests.standalone_store import StandaloneStore

Ask = Callable[[str], str]

SALES = "(values ('a', 1, 10), ('a', 2, 20), ('b', 1, 5)) s (shop, day, sold)"


@pytest.fixture(scope="module")
def ask(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ask]:
    """The rows of a query as text: `1,2|3,` has two of them, and a NULL at the end."""
    store = StandaloneStore(Path(tmp_path_factory.mktemp("store")))
    connection = Connection(store.connect())
    catalog = CatalogReader().read(connection.sqlite)
    role = catalog.role("freecloud")
    assert role is not None, "a store is born with it"

    def answer(text: str) -> str:
        written = parse(text)
        assert isinstance(written, tree.Query), "nothing else is asked here"
        bound = Binder(Context(catalog, catalog.databases["freecloud"], role)).query(written, None)
        codecs = [codec_of(output.type) for output in bound.outputs]
        rows = connection.run(write_query(Emitter(catalog), bound))
        return "|".join(
            ",".join(
                "" if value is None else codec.write_text(value, -1, DEFAULT_SETTINGS)
                for codec, value in zip(codecs, row, strict=True)
            )
            for row in rows
        )

    yield answer
    connection.close()
    store.close()


@pytest.mark.parametrize(
    ("query", "rows"),
    [
        # A lateral query sees the rows beside it, an outer join keeps those that it has nothing for.
        (f"select day, m from {SALES} left join lateral (select 2 * sold m where sold > 5) x on true", "1,20|2,40|1,"),
        ("select a, b from generate_series(1, 2) a, lateral (select a + 10 as b) x", "1,11|2,12"),
        # Groupings: the sets one after the other, NULL where a row is not grouped by a column.
        (
            f"select shop, day, sum(sold), grouping(shop, day) from {SALES} group by rollup (shop, day) order by 1, 2",
            "a,1,10,0|a,2,20,0|a,,30,1|b,1,5,0|b,,5,1|,,35,3",
        ),
        (f"select count(*) from {SALES} where false group by grouping sets ((), ())", "0|0"),
        # Equal numbers are one, whatever they look like.
        ("select distinct x from (values (1.0), (1.00), (2)) v (x) order by 1", "1.0|2"),
        ("select count(distinct x), sum(distinct x) from (values (1.0), (1.00), (2)) v (x)", "2,3.0"),
        ("select 1.0 except select 1.00", ""),
        ("select 1.0 union select '2' order by 1", "1.0|2"),
        # Functions in SELECT's list give their rows side by side, and behind groups.
        ("select generate_series(1, 2), generate_series(1, 3)", "1,1|2,2|,3"),
        (f"select count(*), generate_series(1, 2) from {SALES}", "3,1|3,2"),
        ("select * from rows from (generate_series(1, 2), generate_series(5, 5)) with ordinality", "1,5,1|2,,2"),
        # Those that rows are grouped by are called before.
        ("select unnest(a) u, count(*) from (values ('{1,2}'::int[]), ('{2}')) v (a) group by u order by 1", "1,1|2,2"),
        ("select count(*) from (values (1), (2)) v (x) group by generate_series(1, x) order by 1", "1|2"),
        ("select (date '2020-01-01', interval '2 days') overlaps (date '2020-01-02', date '2020-02-01')", "t"),
        ("select 'a' is nfc normalized, 'a' is not normalized, normalize('a', nfkd)", "t,f,a"),
        # Of a char(n) the blanks are seen where it is written, or chosen, and nowhere else.
        ("select concat(max(c), '|'), max(c) || '|' from (values ('a'::char(3))) v (c)", "a  |,a|"),
        ("select jsonb_build_array(c) from (values ('a'::char(3))) v (c)", '["a  "]'),
        ("select abbrev(cidr '10.1.0.0/16'), abbrev(cidr '0.0.0.0/0')", "10.1/16,0/0"),
        # A whole row is a value, and NULL where an outer join has found none.
        ("select s from (select 1 as a, null as b) s", "(1,)"),
        ("select s = s, row(s.*) = row(s.*) from (select 1 as a, null::int as b) s", "t,"),
        ("select count(r.*), count(*) from (values (1), (2)) l (x) left join (select 1 as x) r using (x)", "1,2"),
        ("select x from (values (1), (1), (2), (2)) v (x) order by x offset 1 fetch first 2 rows with ties", "1|2|2"),
        # A recursive query is computed as far as somebody asks.
        ("with recursive t (n) as (select 1 union all select n + 1 from t) select n from t limit 3", "1|2|3"),
        # NULL decides nothing.
        ("select 1 in (2, null), 1 not in (select null::int), null = any (array[1]), 2 > all (array[1, null])", ",,,"),
        # A frame's limit is as far away as an interval says.
        (
            "select d, count(*) over (order by d range interval '2 days' preceding)"
            " from (values (date '2020-01-01'), ('2020-01-03'), ('2020-01-06')) v (d)",
            "2020-01-01,1|2020-01-03,2|2020-01-06,1",
        ),
        ("select row(v.*), row(v.*, 3), row(v) from (values (1, 2)) v (i, j)", '(1,2),(1,2,3),("(1,2)")'),
        # An aggregate belongs to the query whose columns it speaks of.
        (f"select (select max(s.sold)) from {SALES}", "20"),
        (f"select shop, (select sum(s.sold + x) from (values (1)) v (x)) from {SALES} order by 2", "b,6|a,11|a,21"),
        ("select case when false then 1 / 0 else 3 end, nullif(1, 2.5), greatest(null, 1, 2)", "3,1,2"),
    ],
)  # fmt: skip
def test_a_query_gives_postgresqls_rows(ask: Ask, query: str, rows: str) -> None:
    assert ask(query) == rows


@pytest.mark.parametrize(
    ("query", "sqlstate"),
    [
        ("select 1 / 0 where false", "22012"),
        ("select (select generate_series(1, 2))", "21000"),
        (f"select day, count(*) from {SALES} group by shop", "42803"),
        (f"select sum(sum(day)) from {SALES}", "42803"),
        (f"select shop from {SALES} group by shop for update", "0A000"),
        (f"select 1 from {SALES} where (select max(s.sold)) > 1", "42803"),
        (f"select (select s.day limit 1) from {SALES} group by shop", "42803"),
        (f"select (select sum(x + s.day) from (values (1)) v (x)) from {SALES} group by shop", "42803"),
        ("select sum(x) over (order by x range 'inf' preceding) from (values (float8 '-inf')) v (x)", "0A000"),
        ("select case when true then generate_series(1, 2) end", "0A000"),
        ("select coalesce(generate_series(1, 2), 0)", "0A000"),
        ("select (1, 2) overlaps (1, 2, 3)", "42601"),
        ("select missing", "42703"),
        ("select 1 union select 1, 2", "42601"),
    ],
)
def test_what_postgresql_refuses_is_refused_with_its_code(ask: Ask, query: str, sqlstate: str) -> None:
    with pytest.raises(SqlError) as refused:
        ask(query)
    assert refused.value.sqlstate == sqlstate
