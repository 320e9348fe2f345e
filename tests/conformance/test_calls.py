"""PostgreSQL judges calls in statements, where more than the function counts: DISTINCT, ORDER BY, VARIADIC, char(n)."""

from __future__ import annotations

import pytest

from tests.conformance.mirrored import Mirror
from tests.postgres import Postgres

QUERIES = """
select sum(distinct x), avg(distinct x), count(distinct x) from (values (3::int8), (3), (9223372036854775807)) v (x)
select string_agg(distinct x, ',' order by x desc), string_agg(x, '-' order by x) from (values ('b'), ('a')) v (x)
select percentile_cont(0.25) within group (order by x desc) from (values (3), (9), (1), (5), (null)) v (x)
select percentile_disc(array[0, 0.5, null]) within group (order by x) from (values (3.0), (10), (9)) v (x)
select mode() within group (order by x desc) from (values (1), (2), (2), (1), (3)) v (x)
select rank(3) within group (order by x), dense_rank(3) within group (order by x) from (values (1), (1), (2), (4)) v (x)
select percent_rank(3) within group (order by x desc), cume_dist(3) within group (order by x) from (values (1)) v (x)
select rank(4, 2) within group (order by a, b desc) from (values (1, 2), (4, 1), (4, 3), (4, 2)) t (a, b)
select concat(variadic array[1, null, 3]), concat_ws('-', variadic array['a', 'b']), concat(variadic null::int[])
select format('%2$s %1$s', variadic array['a', 'b']), num_nulls(variadic array[1, null]), concat(array[1, 2], true)
select 'ab'::char(5) like 'ab', 'ab'::char(5) like 'ab%', 'ab'::char(5) ~ 'b$', octet_length('ab'::char(5))
select length('ab'::char(5)), 'ab'::char(5) = 'ab', 'ab'::char(5) || '|', 'ab'::char(3)::text || '|'
select substring('abcdefg' similar 'a*#"%#"g*' escape '#'), substring('foobar' from 'o(.)b'), 'abc' similar to '(a|b)%'
select array[true, false]::text[], array[1, 2]::float8[], array['1', '2']::int[]
select lag(x, -2) over w, lag(x, x - 2, 9) over w, lead(x, null, 9) over w from generate_series(1, 5) x window w as ()
select ntile(null) over (), nth_value(x, null) over (), lag(x, x / 2) over (order by x) from generate_series(1, 5) x
select '{1.5,2.5}'::numeric[]::int[]
select x from (values ('abc'), ('ab\\'), ('b')) v (x) where x like 'ab\\\\\\\\' or x like 'a%c'
""".strip().split("\n")


@pytest.fixture(scope="module")
def mirror(postgres: Postgres) -> Mirror:
    made = Mirror(postgres.conninfo())
    made.refresh()
    return made


@pytest.mark.parametrize("query", QUERIES)
def test_a_call_in_a_statement_answers_as_postgresqls(mirror: Mirror, query: str) -> None:
    ours, right = mirror.ask(query), mirror.judge(query)
    assert not ours.sqlstate, ours
    assert ours.rows == right.rows
