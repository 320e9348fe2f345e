-- One in each line: a condition is a check of t, a query is a view. Behind a ~ the text may differ, but not its meaning.
n > 0
n between 1 and 10.5 and i not between symmetric -1 and b
b > -5 and b < 3000000000 and f <> 1.5 and f < 1e3 and n <> -1.5
v in ('a', 'b') or s not in ('x', 'it''s') or c in ('a ', 'b') or i in (1) or b in (1, 2, i, i + 1)
n in (1, 2.5) and d in ('2020-1-2', null)
length(v) > 0 and v <> '' and lower(c) like 'a%' and v not ilike 'x' escape '!' and s similar to 'a' and v ~ '^a'
(i > 0 and y) and (not y or (i < 3 or y is not true)) and not (y and i is null) and not not y
y
y or 'yes'
(i + 1) * 2 - (b - i) - i / 2 % 3 + -i + 2 ^ i > abs(i - 1) + (i + b)::numeric + (i + 1)::text::int
d >= '2020-1-1' and z < d + interval '1 day 2 hours' and z > '2020-01-01 10:00+02' and d < current_date
i is distinct from n and s is not distinct from v and i is distinct from null
coalesce(n, 0) >= greatest(i, 1, b) and nullif(v, '') is not null
case when y then n when i > 1 then 0 end > 0 and case v when 'a' then true else y end
a[1] > 0 and a[1:2] <> '{}' and i = any (a) and b <> all ('{1,2}') and a @> array[1, i] and v = any (array['a'])
j ->> 'a' = 'b' and j ? 'a' and j @> '{"a":1}' and j['a'][0] is null and jsonb_extract_path_text(j, 'a', v) = s
(i, v) < (1, 'a') or (i, n) = (1, 2) or (i, b) <> (1, 2) or (i, b) in ((1, 2), (3, 4))
trim(v) = trim(leading 'x' from s) and substring(v from 1 for 2) = substring(s, 2) and position('a' in v) > 0
extract(year from d) > 2000 and (z at time zone 'UTC')::date = d and overlay(s placing 'a' from 2) = substring(s from 'a')
s collate "C" > 'a' and v::varchar(3) = 'abc'::varchar(2) and n::numeric > 1::numeric(3, 1) and i::int = '1'::int
select * from t
select from t
select 1, 'a' a, null b, -1 c, 1.0 d, true e, '1'::int8 f, 1::int8 g, 'a'::char(3) h, interval '1' day i, 1.5::numeric(4, 2) j
select array[]::int[] a, array[1, 2]::text[] b, array[[1], [2.5]] c, array[v, 'a'] d, (array[1])[1] e, a::int8[] f from t
select concat(v, 'a', 1, null), format('%s', i), v || i x, v || 'a' y, json_build_object('a', i)::text j, round(i, 1), text(i), date(z) from t
select make_interval(days => i), left(s, 1), date_trunc('day', d), now() > z n, user is null u, (d, d) overlaps (z, z) from t
select 'u'::regclass, 'other.t'::regclass o, 'int4'::regtype, E'a \n\\b' t, '\x01'::bytea, 'a'::"char", 'a'::name
select x."Odd", t.i from other.t x, t where x."Odd" = t.i
select t.i, w from t join u on u.i = t.i left join other.t o on true cross join u u2 (p, q)
select * from t join u using (i)
select i, w from t natural right join u
select i from t full join u using (i) order by 1
select w from t left join (u join other.t o on "Odd" = u.i) on y
select v, count(*), sum(distinct n) filter (where y), string_agg(v, ',' order by v desc, i), max(v) from t group by 1 having sum(n) > 1 order by 2 desc nulls last, max, v nulls first limit 3 offset 1
select lower(s) l, i + 1 k, 5 f, i::text t, i::int8 b from t group by l, 2, 3, (i, s), i order by k, f, t, b
select i, grouping(i, s) from t group by rollup (i, (s, v)), cube (b), grouping sets (i, (), (s, b))
select percentile_cont(0.5) within group (order by i), mode() within group (order by v) from t
select distinct v from t order by v fetch first 2 rows with ties
select distinct on (i, lower(s)) i from t order by i limit null
select rank() over w, sum(i) over (w rows between 1 preceding and current row exclude ties), lag(v, 1) over (), count(*) over (order by d range between '1 day' preceding and current row) from t window w as (partition by lower(s) order by i)
select case when y then 1 else case i when 1 then 2.5 end end a, i, 1 + case when y then 1 end b, case when y then 'a' end c from t
select (select max(i) from t), array(select i from u), exists (select 1 from t where exists (select * from u where i = t.i)) from t
select i from t where v in (select w from u) and i not in (select 1) and n > all (select i from u) and (i, v) in (select * from u) and i = any ((select a from t)::int[])
select * from (select i, 1 from t) t, lateral (select t.i + 1) l (k)
select k from (select 1, 2, 3 k) x
select * from (select * from (select * from (select * from (select * from (select * from (select i, w from u) a) a) a) a) a) a
select i, 'a' x, null y from t union all select 1.5, w, 1 from u union all select 1, null, 2 order by x limit 5
(select 1 union select 2) intersect (select 3 except all (select i from t order by 1 limit 1))
select * from (select i from t union select 2 order by 1 limit 1) x
values (1, 'a'), (2.5, null)
select 1 a union values (2)
select * from (values (1, 'a')) x (k)
with t as (select * from u), k (a) as materialized (select 1) select t.i, k.a, p.s from t, k, public.t p where exists (select from k)
with recursive r (n) as (select 1 union all select n + 1 from r where n < 3) select * from r
select g, e.*, key from t, generate_series(1, b) g, unnest(a) with ordinality e, jsonb_each(j)
select * from unnest(array[1], array['a']) x (a, b), rows from (generate_series(1, 2), generate_series(1, 3)) y (c, d), lower('A')
select * from jsonb_to_record('{}') x (a int, b varchar(3))
select row_to_json(u)::text, to_jsonb(row(i, w)), generate_series(1, 2) from u
select old.i from u old for update skip locked
select relname, table_name::text is null n from pg_class, (select 'a' table_name) x where false
select * from named where k > 1
select generate_series(1, 3) g, i from u order by g desc, i limit 1 + 2
select unnest(a) e, count(*) from t group by 1
select (select 1) k from u order by k
~select distinct unnest(a) from t order by 1
~select distinct (select max(b) from t where t.i = u.i) from u order by 1
~select (select max(b) from t where t.i = u.i), count(*) from u group by 1
~select 'a'::text, count(*) from u group by cube (1)
~select i, i k from u group by cube (1, 2)
~select i from (select b i from t) x join u using (i)
~select j.w from (t join u using (i)) j
~select (u).w from u
~select count(x) from (select u x from u) y
~select i from u where (i, w) is distinct from (1, 'a')
~select normalize(s), s is normalized from t
select sum(i) over (order by i rows 1 preceding) from t
~select i from u window unused as (order by i)
~values (2), (1) order by 1
~select i k, w i from t full join u using (i) order by 1
~select * from text(1)
~select random() * 0 not in (1, 2), (random() * 0)::int::varchar in ('0', '1') b, 1 in (random() + 2, 3) c
~select 'a' collate "C" < v from t
select sum(i) over x from u window p as (partition by w), x as (p order by i)
