"""PostgreSQL judges whether a query fails that has a failing expression, and by which one if it has several."""

from __future__ import annotations

import tempfile
from pathlib import Path

import psycopg
import trio

from tests.conformance.mirrored import Answer, answer_of
from tests.conformance.served_sessions import serving_sessions
from tests.postgres import Postgres

TABLES = """
create temporary table t (id int, k int, zero int, v text, nothing int);
insert into t values (1, 1, 0, '1'), (2, 1, 0, '2'), (3, null, 0, 'x')
"""

STATEMENTS = """
select sum(v::int) over (order by id rows between unbounded preceding and 1 preceding) from t
select sum(v::int) over (order by id desc rows between 1 following and 2 following) from t
select sum(v::int) over (order by id rows between 1 following and 2 following) from t
select avg(v::int) over (partition by k rows between 1 preceding and 1 following exclude current row) from t
select s from (select array_agg(6 / (3 - id)) over (order by id rows 1 preceding exclude group) s from t) q
select sum(v::int) filter (where id < 3) over (order by id) / 2 from t
select sum(sum(v::int)) over (order by id rows between 1 preceding and 1 preceding) from t group by id
select sum(6 / sum(3 - id)) over (order by id rows between 1 preceding and 1 preceding) from t group by id
select max(v::int) over (order by id) / zero from t
select max(v::int) over w, max(1 / zero) over w from t window w as (partition by k)
select coalesce(id, lead(v::int) over (order by id)) from t
select 1 / zero, (v || 'x')::numeric from t order by 1, 2
select id from t where id <> all (array[3, 4]) and v::int > 0
select id from t where v::int > 0 and v ~ '[0-9]'
select id from t where v::int > 0 and 1 > all (select id from t)
select id from (select * from t where v::int > 0) q where k = 1
with q as (select * from t where v::int > 0) select id from q where k = 1
select id from t where id < all (select max(id) from t) and v::int in (select id from t)
select id from t where (null::int, v::int) in (select id, k from t)
select (select sum(x / 1) from (select a.id as x from t) q) from t a
select greatest(v::int, k) > nothing from t
select greatest(id * 1.0, k, 2.00), least(v || '', null), greatest(k, nothing) from t
select (v || 'x')::interval + make_date(zero, 1, 1) from t
select to_char(timestamp '2001-01-01', '') || (1 / zero) from t
select case when id > 9 then atanh(pi()) end from t
select sum(v::int) from t having max(id) = all (array[1, 2])
select null::text = substring(v, '', '12') from t
select case when null::int < any (array[1]) then sum(v::int) over () end from t
select a.id from t a left join t b on a.id + 0 = b.id + 1 where 6 / (a.id - b.id) > b.id
select a.id from t a right join t b on a.id + 0 = b.id + 1 where 6 / (a.id - b.id) > 0 and a.v is not null
select a.id from t a full join t b on a.id + 0 = b.id + 1 where 6 / (a.id - b.id) > b.id and a.id in (2, 3)
select a.id, b.id from t a full join t b on a.id = b.id + 1 where 6 / a.id >= a.id
select a.id, b.id from t a left join t b on a.id = b.id + 1 where 6 / a.id > b.id or a.k = 1
select a.id, b.id from t a left join t b on a.id = b.id + 1 where not (6 / a.id > b.id and a.id > 1)
select id from t where initcap(reverse(v)) ~ 'y' and 1 / zero = any (array[1, 2, 3, 4])
select * from (select k, sum(6 / (3 - id)), sum(v::int) from t group by k) q where k = 1
select * from (select id, v::int from t intersect select id, k from t) q where id = 1
select id from t where v::int > 0 and (id, k) < (2, 5)
select v::int + null, sum(v::int + null) + 1 from t group by rollup (v)
select (select sum(v::int + null) from t)
select sum(v::int) from t group by k having null::int8 not in (count(*), sum(id), count(*))
with d as (delete from t where v::int = null returning 1) select v::int + null from t
select 1 from t where v::int > 0 having true
select 1 from t where id > 1 having count(*) = 2
select substring(null::text, 'a', '12') from t
select id from t where 1 not in (2, v::int, null)
select regexp_replace('a', c, c, c) from (select least(to_char(interval '1h', 'a'), 'B') c, id from t) q where id > 9
select 1 / length(least(to_char(1, ''), 'a')) from t
select 1 / length(to_char(1, '')::varchar) from t where id > 9
select 1 / to_char(0, '9')::int::int8 from t where id > 9
select to_char(0, '"x"')::int from t where id > 9
select 'x'::text::date, 'x'::text::time, 'x'::text::int[], interval '1h'::text::int from t where id > 9
select 'x'::text::date from t
select 1 / (cardinality(array[to_char(0, '9')]) - 1) from t where id > 9
select 1 / case when to_char(0, '9') is null then 1 else 0 end from t where id > 9
select 1 / case when to_char(0, '9') in ('a', 'b') or false then 1 else 0 end from t where id > 9
select 1 / case when to_char(0, '9') = 'a' and false then 1 else 0 end from t where id > 9
select 1 / case when true then 0 else length(to_char(0, '9')) end from t where id > 9
select 1 / coalesce(0, length(to_char(0, '9'))) from t where id > 9
select 1 / coalesce(nullif(length(to_char(0, '9')), 2), 0) from t where id > 9
select id from t where (k, v::int) in (select k, id from t)
select id from t where (v::int, k) in (select id, k from t)
select id from t where (v::int, 7) in (select id, k from t)
select id from t where (v::int, 1) in (select id, k from t)
select id from t where (id + 1, 1) in (select id, k from t)
select id from t where (id + 1.0, 1.0) in (select id, k from t)
select id from t where (k, id + 9) not in (select k, id from t)
select id from t where v::int in (select id from t where id > 9)
select id from t a where (id + 0, 1) in (select id, k from t where id = a.id)
select a.id, q.id from t a, lateral (select id from t where (id + a.id, 1) in (select id, k from t) limit 5) q
select a.id from t a left join t b on a.id = b.k where a.v::numeric >= b.id
select a.id from t a full join t b on a.id = b.k where a.v::int + b.id > 0
select a.id from t a left join t b on a.id = b.k where concat(b.v, a.id + 1) <> ''
select id from t where least(coalesce(k, 0), id) > 0 and v::int > 0
select (null::time, (v || 'x')::interval) overlaps (time '10:00', interval '1h') from t
select ('3'::jsonb #- array['a']) ->> host(null) from t
select substr(null::text, c) from (select id + 1 / 0 as c from t) q
select (null::int, 1) < (v::int, 2) from t
select (1, 1 / 0) < (2, id) from t
select (id, null::int) < (id, v::int) from t
select (nothing, 1) < (id, v::int) from t
select ln(zero::numeric) < sqrt(zero - 1.0) from t
select text_larger((1 / zero)::text, chr(zero)) from t
select case when nothing > 0 and v::int > 0 then 1 end from t
select id from t where (nothing > 0 and v::int > 0) or id = 9
select id from t where nothing > 0 and v::int > 0
select id from t where 1 / zero > 0 and id in (4, 5, 6, 7, 8, 9)
select id from t where 1 / zero > 0 and id in (4, 5, 6)
select id from t where id & 8 = 8 and 1 / zero > 0
select id from t where id not in (1 / zero, id)
select id from t where not (v::int > 0 or id > 0)
select id from t where (v::int > 0 and k = 1) or (v::int < 0 and k = 1)
select id from t where v::int + 1 + 1 > 0 and id + 0 < all (array[3, 4])
select id from t where v::int in (id, k) and id + 0 = any (array[1, 2])
select id from (select id, 1 as one from t where v::int > 0) q where not exists (select from t where id = one)
select id from t where (v::int, 3) in (select k, id from t)
select id from t where (null::int, format('%')) in (select id, v from t)
select a.id from t a join t b on a.id + 0.0 = b.k where b.v::int is not distinct from a.id
select max(1) from t where v::int > 0
select max(1), count(1) from t where v::int > 0
select max(null::int), 2 from t where 1 / zero > 0
select coalesce(1, sum(id)) from t where 1 / zero > 0
select max(1 / zero) from t having max((v || 'x')::int) < all (array[1, 2])
select count(chr(1 - id)) over (partition by k order by id) from t
select 1 / zero from t where id = 3 intersect select v::int from t
select id, v::int from t intersect select -1, 1 from t
select 1 / (b.id - 1), chr(b.id - 2) from t a full join t b on a.k = b.k
select id from t where v::int > 0 and exists (select from t where id = null::int)
select nothing < case when id = any (array[1, 3]) then v::int end from t
select id = any (array[1, null]), k = any (array[2]), v = any (null::text[]), k = any ('{}') from t
select a.id from t a join t b on a.v = b.v and a.id <> b.id where b.v::int > 0
select a.id from t a join t b on a.k = b.k where b.v::int > 0 order by a.id
select id from t where id > 9 and id + 1 + 1 < to_number('x', '9')
select 1 / zero from t except select id from t where to_number('x', '9') in (id, k)
select id from t where date '2001-01-01' + id < now() - interval '1 day' order by 1 desc
select float8larger(1 / zero, ln(zero)) from t
select id from t where id + 0 in (k, zero, nothing) and v::int + 1 > 0
select v::int = 1 and to_char(1, '9') = 'x' from t
select id from t where v::int = 1 and to_char(1, '9') = 'x'
select to_date('x', 'YYYY'), sum(1 / zero) from t group by 1
select max(v::int) from t having max(id) not in (count(*), null)
select max(id) from t having null::int8 in (count(*), count(v::int), count(*))
select null::int8 not in (count(*), count(v::int), count(*)) from t
select max(v::int) from t having null::int8 in (count(*), count(id), count(*))
select max(v::int) from t having null::int8 not in (count(*), count(id), count(*))
""".strip().splitlines()

STATEMENTS += (
    f"select id from t where k = 5 or {' and '.join(f'id + 1 <> {n}' for n in range(3, 800))}",
    f"select id from t a where ({' or '.join(f'id + 1 = {n}' for n in range(800))}) and id in (select k from t)",
)

KNOWN_DIFFERENCES = """
select count(distinct v::int), max(1 / zero) from t group by k
select count(distinct v::int), max(1 / zero) from t group by k + 0
select count(distinct v::int), max(1 / zero) from t group by rollup (k)
select 1 / zero from t intersect select v::int from t where id = 3
select 'a'::text, count(distinct 1 / zero) from t where v::int > 0 group by cube (1)
select 'a'::text, 5, count(distinct 1 / zero) from t where v::int > 0 group by rollup (1, 2)
""".strip().splitlines()
"""Two expressions fail in each of these, and SQLite's plan reaches the other one first."""


def answers(conninfo: str) -> dict[str, Answer]:
    with psycopg.connect(conninfo, autocommit=True) as connection:
        connection.execute(TABLES.encode())
        return {text: answer_of(connection.pgconn.exec_(text.encode())) for text in STATEMENTS + KNOWN_DIFFERENCES}


async def test_a_query_ends_as_it_does_in_postgresql(postgres: Postgres) -> None:
    with tempfile.TemporaryDirectory(prefix="errors-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            ours = await trio.to_thread.run_sync(answers, conninfo)
    right = answers(postgres.conninfo())
    wrong = [f"{text}: {how}" for text in STATEMENTS if (how := ours[text].difference(right[text]))]
    assert not wrong, "\n".join(wrong)
    for text in KNOWN_DIFFERENCES:
        assert {ours[text].sqlstate, right[text].sqlstate} == {"22012", "22P02"}, text
