-- filters
select id from jobs where state = 'ready' and @(id)
select id from jobs where @(id) and state = 'ready'
select id from jobs where @(id) and rank < 9 and state <> 'done'
select id from jobs where @(id) and lower(state) = 'ready' and rank % 2 = 0
select id from jobs where @(id) and state like 'r%' and price > 20
select id from jobs where @(id) and id between 3 and 14
select id from jobs where @(id) and id in (3, 5, 7)
select id from jobs where @(id) and (state = 'ready' or rank < 3)
select id from jobs where @(id) and id = (select max(id) from queues)
select id from jobs where @(id) and rank = (select max(id) from queues)
select id from jobs where state = 'done' or @(id)
select id from jobs where id = 3 or (id = 9 and @(id))
select id from jobs where not (state = 'done' or not @(id))
select id from jobs where case when state = 'ready' then @(id) else false end
select id from jobs where @(id) and false
select id from jobs where @(id) and exists (select from queues where name = 'none')
select id from jobs where @(1) and rank < 9
select id from jobs where @(id) and rank < 9 and @(id + 100)
select id from jobs where (select @(id)) and rank < 9
select id from jobs where @(id) and rank not in (select id from queues)
select id from later where @(id) and state = 'ready'
select id from later where lower(name) < 'n20' and @(id)
select n from generate_series(1, 20) n where @(n) and n > 9
select n from generate_series(1, 20) n where @(n) and n % 3 = 0
select id from ready where @(id)
select id from (select * from jobs where rank < 9) j where @(id)
select id from (select * from jobs where @(id)) j where rank < 9
select id from (select id, rank, @(id) as got from jobs) j where rank < 9 and got
select count(*) from (select @(id) from jobs where rank < 9) j
select id from (select id from jobs where rank < 4 union all select id from queues) j where @(id) and id > 1
select queue from (select distinct queue from jobs) j where @(queue)
select queue from jobs group by queue having @(queue) and min(id) > 1
select count(*) filter (where @(id)), count(@(id + 100)) filter (where rank < 5) from jobs where rank < 9
select id from jobs where is_number(state) and state::int > 0
-- joins
select j.id from jobs j join queues q on q.id = j.queue where @(j.id + q.id) and q.name = 'mail' and rank < 20
select j.id from jobs j join queues q on @(j.id + q.id) and q.id = j.queue where rank < 20
select j.id from jobs j join queues q on q.id = j.queue where @(1) and rank < 9
select j.id from jobs j join queues q on q.id = j.queue where @(j.id) and rank < 9
select j.id from jobs j left join queues q on q.id = j.id where @(j.id) and rank < 9
select j.id, name from jobs j left join queues q on @(j.id + q.id) and q.id = j.id and q.name <> 'mail'
select j.id from jobs j, queues q where @(j.id) and j.id = 4
select j.id from jobs j join queues q on q.id = j.queue where @(j.id) and state = 'ready' order by j.id limit 2
select j.id from jobs j left join queues q on q.id = j.queue where @(j.id) order by j.id desc limit 2
select l.id from queues q, lateral (select id from jobs where queue = q.id and @(id) order by id limit 1) l
-- filters under LIMIT
select id from jobs where state = 'ready' and @(id) order by id limit 1
select id from jobs where @(id) and state = 'ready' order by id desc limit 2 offset 1
select * from jobs where @(id) order by 1 limit 9
select id from jobs where @(id) and state = 'ready' limit 2
select id from jobs where @(id) limit 0
select id from jobs where @(id) order by priority, run_at limit 2
select id from jobs where @(id) order by priority desc, run_at desc limit 2
select id from jobs where @(id) and priority = 1 order by run_at limit 1
select id from jobs where @(id) order by price limit 2
select id from jobs where @(id) and state = 'ready' order by rank limit 2
select id, @(id + 100) from jobs where @(id) order by id limit 2
select id from later where @(id) and state = 'ready' order by run_at limit 2
select id from later where @(id) order by lower(name) limit 2
select id from ready where @(id) order by id desc limit 2
select min(id) from jobs where @(id)
select id from (select id from jobs order by rank) j where @(id) limit 2
select id from (select id from jobs order by rank limit 9) j where @(id) limit 2
select id from (select id, rank from jobs order by rank limit 9) j where @(id) order by rank limit 2
select id from (select id from jobs where @(id) order by id desc) j limit 2
select id from (select id from jobs where @(id)) j order by id desc limit 2
select id from jobs where @(id) union all select id from queues where @(id + 100) limit 2
-- select lists
select id, @(id) from jobs limit 2
select id, @(id) from jobs order by rank limit 2
select id, not @(id) from jobs order by rank limit 9
select id, @(id) from jobs order by rank limit 2 offset 3
select id, not @(id) from jobs order by id desc limit 2 offset 3
select id, @(id) from jobs order by 2, 1 limit 2
select id from jobs order by @(id), id limit 2
select @(id) from (select id from jobs order by rank limit 2) j
select * from (select id, @(id) from jobs order by rank) j limit 2
select id from (select id, @(id) as got from jobs order by rank) j where got limit 2
select queue, count(*), @(queue) from jobs group by queue order by queue desc limit 1
select id, row_number() over (order by rank), @(id) from jobs order by id limit 2
select distinct on (queue) id, @(id) from jobs order by queue, rank
-- subqueries and WITH
select exists (select from jobs where @(id) and state = 'ready')
select exists (select @(id) from jobs)
select id from queues q where exists (select from jobs where @(id) and queue = q.id)
select id from queues q where not exists (select from jobs where @(id) and queue = q.id)
select id from queues where exists (select from jobs where @(id))
select id from jobs j where exists (select from queues q where q.id = j.queue and @(j.id)) and rank < 9
select (select id from jobs where @(id) and queue = q.id order by id limit 1) from queues q
select id from jobs where id = (select id from jobs where @(id) order by id desc limit 1)
select id from jobs where id in (select id from jobs where @(id) order by id desc limit 2)
select id from jobs where id = any (array(select id from jobs where @(id) order by id desc limit 2))
with c as (select id from jobs where @(id)) select * from c limit 2
with c as (select id, @(id) as got from jobs order by rank) select id from c where got and id > 20 limit 2
with c as materialized (select id from jobs where @(id) order by id desc) select * from c limit 2
with c as (select id from jobs where @(id)), d as (select id from c where id > 3) select * from d limit 2
with c as (select id from jobs where @(id)) select * from c where id < 3
with c as (select id from jobs where @(id)) select 1
with c as (select id from jobs where @(id)) select exists (select from c)
with c as (select id from jobs where @(id) and rank < 9) select (select count(*) from c where c.id > q.id) from queues q
with c as (select id from jobs where @(id) order by id limit 2) select * from c, c d
with c as (select id from jobs order by rank) select id from c where @(id) limit 2
with c as (select * from jobs where state = 'ready') select id from c where @(id) order by id desc limit 2
with recursive c (n) as (select 1 union all select n + 1 from c where n < 20 and @(n)) select * from c limit 9
with c as (select id, @(id) from jobs) select count(*) from c
with c as (select id from jobs where @(id) order by id) delete from jobs where id in (select id from c limit 2)
with c as (select id from jobs where @(id) order by id) select rank from jobs where id = (select id from c limit 1)
with c as (select id, @(id) from jobs where id < 5) select q.id from queues q, (select id from c) d
select id from queues where id + 1 in (select id from jobs where @(id) and rank < 22)
select id from (select * from ready) j where @(id) order by id desc limit 2
select id from (select * from jobs where @(id) order by id) j where id = 7
select id from jobs where @(id) and not exists (select from queues where id = rank)
select count(*) from ready where @(id)
select q.id from queues q, (select id from jobs where @(id) order by id limit 2) j order by q.id
select q.id from queues q, (with c as (select id from jobs where @(id)) select * from c) j order by q.id
select (with c as (select id from jobs where @(id)) select count(*) from c where id > q.id) from queues q
update jobs set rank = 0 from (select id from jobs where @(id) order by id limit 2 for update) j where j.id = jobs.id
-- row locks
select id from jobs where @(id) and state = 'ready' order by id limit 2 for update skip locked
select id, @(id) from jobs order by rank limit 2 for update skip locked
select id, not @(id) from jobs order by id desc limit 9 for update
select id, not @(id) from jobs order by rank limit 2 offset 1 for share
select count(@(id)) from (select id from jobs order by rank limit 9 for update skip locked) j
with c as (select id from jobs order by rank limit 9 for update skip locked) select id from c where @(id) limit 2
-- writes
update jobs set rank = 0 where @(id) and state = 'ready' returning id
update jobs set state = @(id)::text where rank < 12 returning id, state
update jobs set rank = 0 where rank < 12 returning id, @(id)
update jobs j set rank = 0 from queues q where @(j.id + q.id) and q.id = j.queue and q.name = 'mail' returning j.id
update jobs set rank = 0 where id = (select id from jobs where @(id) order by id limit 1 for update) returning id
update jobs set rank = 0 where id in (select id from jobs order by rank limit 9 for update skip locked) returning @(id)
delete from jobs where @(id) and rank < 12 returning id
delete from jobs where id in (select id from jobs where @(id) order by id desc limit 2) returning id
insert into queues select id + 10, @(id)::text from jobs order by rank limit 9 returning id
insert into later select id from jobs on conflict (id) do update set name = @(later.id)::text returning id
with gone as (delete from jobs where rank < 12 returning id) select count(@(id)) from gone
with c as (select id from jobs where @(id)) insert into queues select id + 10 from c limit 2 returning id
-- after the transaction's own changes
update jobs set rank = 0 where id < 9; delete from jobs where id in (2, 11); select id from jobs where @(id) and id < 14
update jobs set state = 'done' where id < 4; select id from jobs where state = 'ready' and @(id) order by id limit 9
truncate later; insert into later select id from jobs where id < 12; select count(@(id)) from later
alter table jobs add more int default 5; select count(@(id + more)) from jobs
create temp table own as select id from jobs; delete from own where id > 20; select count(@(id)) from own
-- in procedural code
do $$ declare got int; begin select id into got from jobs where @(id) and state = 'ready' order by id; end $$
do $$ declare got bool; begin select not @(id) into got from jobs order by rank; end $$
do $$ begin perform from jobs where @(id) and rank < 12; end $$
-- GoodJob
select id from jobs where id in (with rows as materialized (select id from jobs where state = 'ready' and (run_at <= now() or run_at is null) order by priority asc nulls last, run_at asc limit 1000) select id from rows where @(id) limit 1) order by priority asc nulls last, run_at asc limit 1
select id from jobs where id in (with rows as materialized (select id from jobs order by rank) select id from rows where @(id) limit 2)
-- Que's recursive search, written with LATERAL
with recursive c as (select j.id, rank, @(j.id) as locked from (select id, rank from jobs order by rank, id limit 1) j union all (select j.id, j.rank, @(j.id) from c, lateral (select id, rank from jobs where (rank, id) > (c.rank, c.id) order by rank, id limit 1) j)) select id from c where locked limit 2
-- subqueries that run once, guards, OFFSET and currval
update jobs set rank = 0 where id = 2; with c as (select 2 as n, @(2)) delete from jobs where id = (select n from c) returning id
update jobs set rank = 0 where id = 2; select count(*) from jobs where id = (select 2 where @(2))
update jobs set rank = 0 where id < 15; select count(*) from jobs where id = (select id from jobs order by random() limit 1)
with c as (select 2 as n, @(2)) select * from (select id, count(*) from jobs group by id) j where id = (select n from c)
with c as (select 2 as n, @(2)) select id from jobs where (id, queue) in (select n, 3 from c)
select id from jobs where is_int(state) and state::int > 0
select j.id from jobs j join queues q on q.id = state::int where recorded_int(state) and j.id = 3
select id from jobs where recorded_int(state) order by priority, state::int limit 3
do $$ declare got bool; begin select @(id) into got from jobs order by id limit 1 offset 3; assert got; end $$
alter table calls add id serial; insert into queues select id + 10 * record(id)::int, currval('calls_id_seq') from jobs where id < 9 returning *
select j.id, q.id from jobs j full join queues q on q.id = j.id - 28 where @(q.id) order by 1, 2 limit 40
select q.name, count(*), (select max(id) from later where id = q.id) from jobs j full join queues q on q.id = j.id - 28 where j.rank is distinct from 7 and @(j.id) group by q.id
create function chosen(n int) returns int language sql as $$ select record(n); select set_config('my.last', n::text, true)::int $$; select chosen(id) + 0, current_setting('my.last') from jobs where id < 9
