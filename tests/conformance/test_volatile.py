"""PostgreSQL judges how often a volatile function is called: `nextval` counts for them all."""

from __future__ import annotations

import tempfile
from pathlib import Path

import psycopg
import trio

from tests.conformance.mirrored import answer_of
from tests.conformance.served_sessions import serving_sessions
from tests.postgres import Postgres

TABLES = """
create table three (id int primary key, v int8, w int8 check (w > 0)); insert into three values (1), (2), (3);
create sequence calls
"""

STATEMENTS = """
select case @ % 3 when 0 then 'a' when 1 then 'b' when 2 then 'c' end from three
select case @::numeric when 3 then 'a' when 2.0 then 'b' when id then 'c' else 'd' end from three
select case @ when 3 then 'a' when 2.0 then 'b' when null then 'c' end from three
select case @ + count(*) when 3 then 'a' when 4 then 'b' end from three
select nullif(@, 2), nullif(id, @) from three
select nullif(@::numeric, 2.0) from three
select nullif(@, 2.0) from three
select @ > 1 and 10 / id > 4, @ > 4 or 10 / id > 4 from three
select greatest(@, 2), least(id, @), coalesce(v, @) from three
select @ in (2, 3), @ between 2 and 5, @ is distinct from 4 from three
select @ = any (array[2, 3]) from three
select (@, id) < (2, 3) from three
select x, x from (select @ as x from three) s
select x from (select @ as x from three) s where x > 1
select id from (select id, @ as x from three) s
select x, b.id from (select @ as x from three) s, three b order by 1, 2
with s as (select @ as x from three) select x, x from s
select x, x from (select @ as x from three union all select @) s where x > 1
select x, x from (values (@), (@)) s (x)
select x, x from three, lateral (select @ + id as x) s
select (select @) from three
select @ from three order by 1 desc
select @::numeric from three order by 1 desc
select id, @ from three order by -id limit 2
select id, @ from three order by -id
select @ % 2, count(*) from three group by 1 order by 1
select distinct @ % 2 from three order by 1
select distinct @::numeric % 2 from three order by 1
select distinct on (1) @ % 2, id from three order by 1, 2
select sum(@) from three
select sum(@), sum(@), max(@) filter (where id > 1), max(@) filter (where id > 1) from three
select sum(@) from three group by id % 1 order by 1
select avg(@::int) from three
select count(*) filter (where @ > 1) from three
select avg(id) filter (where @ > 1) from three
select sum(@) over (order by id) from three
select @::numeric from three union select 2 order by 1
select abs(@), -@, sign(@::float8), length(@::text), @::text like '1%', int8larger(@, 1), btint8cmp(@, 7) from three
select case @ when nullif(@, 2) then 'a' when 1 then 'b' when 3 then 'c' end from three
select greatest(@::numeric, null, 2.5, @ - 3) from three
select count(*) from (select @ from three) s
select @, @ from three order by 1 desc
select @, id, sum(id) over (order by id), (select t.id * 2) from three t order by 3 desc
select id % 2, @ + count(*) from three group by 1 order by 2 desc, 1 limit 0
select id % 2, @, count(*) from three group by 1 having max(id) > 1 order by 3 desc
select @ / 2 + id, sum(id) from three where id > 0 group by 1 having min(id) > 1 order by 1
select @ from three order by id / 2 fetch first 2 rows with ties
with c as (select id from three) select @, id from c order by id desc
select sum(@), sum(@) from three group by id % 1 order by 1
select sum(@), sum(@), sum(@) from three group by id % 1 order by count(*)
select id, @ from three offset 2
select id, @ from three limit 1 offset 1
with c as (select id from three) select id, @ from c order by -id limit 1 offset 1
select id, @ from three order by 2 desc offset 1
select @ from three union all select @ offset 2
select id, x from three left join generate_series(1, @) x on true order by 1, 2
select id, x, n from three, unnest(array[@, 7]) with ordinality u (x, n) order by 1, 2
select id, x, y from three, unnest(array[@], array[7]) u (x, y) order by 1
select id, x, x from three, @ x order by 1
select id, x from three, generate_series(id, @) x order by 1, 2
select id, @ from three group by rollup (id) order by 1
with c as (select @ as x from three) select x, sum(x) from c group by rollup (x) order by 1
select nullif((select x from @ x), 2), nullif((with c as (select @ x) select x from c), 3)
select array(select @ from three order by id desc)
insert into three (id, v) select id + 3, @ from three order by -id returning id, v
insert into three (id, v, w) select id + 3, x, x from (select id, @ as x from three) s returning v, w
update three t set v = x, w = x from (select id, @ as x from three) s where s.id = t.id returning v = w
update three set v = @ returning v
update three set w = @ returning w, w
insert into three (id, w) select id + 3, @ from three returning w
insert into three (id, v) values (1, @) on conflict (id) do update set v = excluded.v, w = @ returning v, w
delete from three where @ = 2 returning id
""".strip().splitlines()

REFUSED = """
select @ < all (array[2, 3]) from three
select id < any (array[@]) from three
select @ > any (select id from three) from three
select sum(@) from three group by rollup (id)
select count(*) from three where @ < 3 group by cube (id)
select sum(distinct @::numeric) from three
""".strip().splitlines()


def answers(conninfo: str) -> dict[str, object]:
    """What each statement gives, and how often it has called."""
    found: dict[str, object] = {}
    with psycopg.connect(conninfo) as connection:
        for statement in (*STATEMENTS, *REFUSED):
            texts = (f"begin; {TABLES}", statement, "select @ - 1", "rollback")
            told = [
                answer_of(connection.pgconn.exec_(text.replace("@", "nextval('calls')").encode())) for text in texts
            ]
            found[statement] = [each.error or each.rows for each in told[1:3]]
    return found


async def test_what_is_written_once_is_called_once_for_each_row(postgres: Postgres) -> None:
    with tempfile.TemporaryDirectory(prefix="volatile-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            ours = await trio.to_thread.run_sync(answers, conninfo)
    right = answers(postgres.conninfo())
    wrong = [f"{text}\n    {ours[text]}, not {right[text]}" for text in STATEMENTS if ours[text] != right[text]]
    assert not wrong, "\n".join(wrong)
    assert all("volatile function" in str(ours[text]) for text in REFUSED)
