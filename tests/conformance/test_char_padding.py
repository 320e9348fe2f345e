"""The padding of `char` values gives PostgreSQL's results, whichever expression produces or consumes it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.conformance.mirrored import Mirror
from tests.postgres import Postgres

TABLE = """
create temp table t (id int primary key, c char(4), d char(2), b bpchar, v varchar(5), a char(3)[]);
insert into t values (1, 'a', 'b', 'a', 'a ', '{a,b}'), (2, null, 'a', 'z', 'q  ', '{c}'),
    (3, 'é', null, null, 'a', null), (4, '', 'ab', '', ' ', '{"",null}'),
    (5, null, null, 'b', null, '{}'), (6, 'ab', 'ab', 'ab', 'ab', '{ab}')
"""

VALUES = """
c; b; c::bpchar; v::bpchar; v::name::bpchar; 'a  '::bpchar; coalesce(c, 'none'); coalesce(c, d, 'x '); coalesce(c, v)
coalesce(c, null); coalesce(c, null::char(2)); coalesce(v, c); coalesce(c, d)::char(3)
case when id < 3 then d else c end; case when true then c else 'x' end; greatest(c, d); least(c, d, 'b  ')
nullif(coalesce(c, d), 'ab'); bpchar_larger(d, c)
(array[c, d])[1]; (array[c, null])[1]; (a || c)[2]; (a || a)[1]; (array_append(a, 'x '))[2]; (coalesce(a, '{"x "}'))[1]
(a::bpchar[])[1]; (array(select c from t order by id))[id]; (select max(coalesce(c, d)) from t); bpchar(c, 7, true)
""".strip()

QUERIES = """
select c from t union all select d from t
select c from t union select d from t
select c from t union select 'a' union select null
select c from t intersect select d from t
select c from t except select d from t
select c from t union all (select v from t union select 'a')
(select c from t order by id limit 2) union all select distinct d from t
values ('a'::char(3)), ('b'::char(2)), ('c '), (null)
select lag(c, 1, d) over (order by id) from t
select min(coalesce(c, d)) over (order by id rows 1 preceding) from t
select unnest(array[c, d]) from t
select c from t full join (select d from t) u (c) using (c)
select c from t full join t u using (c)
select c from t join (select d from t) u (c) using (c)
select (r).f1 from (select row(coalesce(c, d)) r from t) u
select y from json_to_record('{"y": "a  "}') u (y bpchar)
with recursive r (y, n) as (select c::bpchar, 1 from t union all select 'k ', 2 from r where n = 1) select y from r
""".strip().split("\n")

TAKERS = """
select {x}, octet_length({x}), length({x}), {x}::text, {x}::varchar, {x}::name, {x}::char(3), {x} || '|' from {t}
select {x} like 'a', {x} like 'a _%', {x} ~ ' $', {x} ilike 'A ', {x} similar to 'a +', {x} like any ('{{a}}') from {t}
select concat({x}, '|'), format('%s|%L', {x}, {x}), to_json({x}), jsonb_build_object('k', {x}), row({x}) from {t}
select array[{x}], array[{x}]::text, array[{x}]::text[], array_to_string(array[{x}], '') from {t}
select quote_literal(array[{x}]), array_remove(array[{x}], 'a') from {t}
select array[{x}] = '{{a}}', array[{x}] @> '{{"a "}}', array_position(array[{x}], 'a ') from {t}
select {x} = 'a ', {x} > 'a', {x} in ('a ', 'b'), {x} is distinct from 'a ' from {t}
select {x} = 'a '::text, {x} = 'a '::varchar, ({x}, 1) < ('a ', 2) from {t}
select {x} = any ('{{"a ",b}}'), {x} <> all ('{{"a ",b}}'), 'a '::bpchar = any (array[{x}]) from {t}
select {x} in (select d from t), {x} in (select d::bpchar from t), case {x} when 'a ' then 1 end from {t}
select d from t o where d in (select {x} from {t})
select {x}::"char" from {t} where {x} < 'z'
select x::text, count(*) from (select {x} x from {t}) s group by x
select x::text from (select distinct {x} x from {t}) s
select x::text, count(*) from (select {x} x from {t}) s group by rollup (x)
select count(distinct {x}), min({x}), max({x}), json_array_length(json_agg(distinct {x})) from {t}
select (mode() within group (order by {x}))::text, rank('a ') within group (order by {x}) from {t}
select array_agg({x} order by {x}, octet_length({x}) desc), string_agg({x}, '|' order by {x}) from {t}
select {x}, rank() over (order by {x}), count(*) over (partition by {x}) from {t}
select {x}, octet_length({x}) from {t} order by 1, 2 desc limit 3
select x, o.id from (select {x} x from {t}) s join t o on o.d = x
""".strip().split("\n")

MAKERS = [(value, "t") for value in VALUES.replace("\n", "; ").split("; ")]
MAKERS += [("x", f"({query}) q (x)") for query in QUERIES]


@pytest.fixture(scope="module")
def mirror(postgres: Postgres) -> Iterator[Mirror]:
    made = Mirror(postgres.conninfo())
    assert not made.run(TABLE)
    made.refresh()
    yield made
    made.close()


@pytest.mark.parametrize(("value", "source"), MAKERS)
def test_a_char_has_the_blanks_that_it_has_in_postgresql(mirror: Mirror, value: str, source: str) -> None:
    for taker in TAKERS:
        query = taker.format(x=f"({value})", t=source)
        ours, right = mirror.ask(query), mirror.judge(query)
        assert not right.sqlstate, query
        assert not ours.difference(right), f"{query}\n{ours.error or ours.rows}\n{right.rows}"
