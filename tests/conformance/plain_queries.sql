-- What PostgreSQL's manual shows, and what people write wrong, one query a line.
select date '2020-01-01' - date '2019-01-01', date '2020-01-01' + time '03:00', timestamp '2020-01-01' - interval '1 month'
select timestamp '2001-02-16 20:38:40' at time zone 'America/Denver', timestamptz '2001-02-16 20:38:40-05' at time zone 'America/Denver'
select extract(century from timestamp '2000-12-16 12:21:13'), extract(epoch from interval '5 days 3 hours'), extract(isodow from timestamp '2001-02-18 20:38:40'), extract(week from date '2005-01-01'), extract(julian from date '2006-01-01')
select date_trunc('quarter', timestamp '2001-05-16 20:38:40'), date_bin('15 minutes', timestamp '2020-02-11 15:44:17', timestamp '2001-01-01'), date_trunc('day', timestamptz '2001-02-16 20:38:40+00', 'Australia/Sydney')
select 2 between symmetric 3 and 1, 2 between 3 and 1, 5 not between symmetric 1 and 3
select null is unknown, true is not unknown, (1 = null) is true, (1=1) is not false
select row(1,2,3) = row(1,3,2), row(1,2) < row(1,3), row(null,1) is null, row(null,null) is null, row(1,null) is not null
select row(1,2) is distinct from row(1,null), row(1, 2) in (row(1,2), row(3,4)), (1,2) = any (select 1,2)
select array[1,2,3] || 4, array[1,2] || array[3,4], 0 || array[1,2], array[[1,2],[3,4]] || array[5,6], array[1,4,3] @> array[3,1], array[2,7] <@ array[1,7,4,2,6], array[1,4,3] && array[2,1]
select (array[1,2,3,4])[2:3], (array[1,2,3,4])[:2], (array[1,2,3,4])[3:], (array[[1,2],[3,4]])[2][1], (array[1,2,3])[5], (array[[1,2],[3,4]])[1:2][1]
select array_agg(x order by x desc) filter (where x > 1), array_agg(distinct x) from (values (1),(2),(3),(2)) v(x)
select array_ndims(array[[1,2,3],[4,5,6]]), array_dims(array[[1,2,3],[4,5,6]]), array_length(array[1,2,3],1), cardinality(array[[1,2],[3,4]]), array_upper(array[1,8,3,7],1)
select unnest(array[1,2]), unnest(array['a','b','c'])
select * from unnest(array[1,2], array['a','b','c']) as x(a,b)
select * from unnest(array[[1,2],[3,4]]) with ordinality t(a, n)
select string_to_array('xx~~yy~~zz','~~','yy'), array_to_string(array[1,2,3,null,5],',','*'), array_position(array['sun','mon'],'mon'), array_remove(array[1,2,3,2],2), array_replace(array[1,2,5,4],5,3)
select 'abc' like 'abc', 'abc' like 'a%', 'abc' like '_b_', 'abc' like 'c', 'a%c' like 'a#%c' escape '#', 'ABC' ilike 'a%', 'abc' not like 'x%'
select 'abc' similar to 'abc', 'abc' similar to 'a', 'abc' similar to '%(b|d)%', '-abc-' similar to '%\mabc\M%'
select 'thomas' ~ 't.*ma', 'thomas' ~* 'T.*ma', 'thomas' !~ 't.*max', 'thomas' !~* 'T.*ma'
select regexp_replace('foobarbaz', 'b..', 'X'), regexp_replace('foobarbaz', 'b..', 'X', 'g'), regexp_replace('foobarbaz', 'b(..)', 'X\1Y', 'g'), regexp_match('foobarbequebaz', '(bar)(beque)')
select regexp_matches('foobarbequebazilbarfbonk', '(b[^b]+)(b[^b]+)', 'g')
select regexp_split_to_table('the quick brown', '\s+'), regexp_split_to_array('a1b22c', '\d+')
select substring('Thomas' from 2 for 3), substring('Thomas' from '...$'), substring('Thomas' from '%#"o_a#"_' for '#'), substring('Thomas' similar '%#"o_a#"_' escape '#'), substring('foobar' for 2)
select overlay('Txxxxas' placing 'hom' from 2 for 4), position('om' in 'Thomas'), trim(both 'xyz' from 'yxTomxx'), trim(leading from '  x '), trim(trailing 'x' from 'axx'), trim('  a '), trim(both from ' b '), trim('x' from 'xax')
select format('Hello %s', 'World'), format('%-10s|%10s|', 'foo', 'bar'), format('%I.%L', 'Foo bar', 'O''Reilly'), format('%2$s %1$s', 'a', 'b')
select to_char(timestamp '2002-04-20 17:31:12.66', 'HH12:MI:SS'), to_char(interval '15h 2m 12s', 'HH24:MI:SS'), to_char(125, '999'), to_char(125.8::real, '999D9'), to_char(-125.8, '999D99S'), to_char(485, 'L999'), to_char(485, 'RN')
select to_date('05 Dec 2000', 'DD Mon YYYY'), to_timestamp('05 Dec 2000', 'DD Mon YYYY'), to_number('12,454.8-', '99G999D9S'), to_timestamp(1284352323)
select 5/2, 5%3, -5/2, -5%3, 2^3, 2^3^2, |/25.0, ||/27.0, @ -5.0, 91&15, 32|3, 17#20, ~1, 1<<4, 8>>2, 5.0/2, 7::numeric/3, 1::float4/3
select round(2.5), round(3.5), round(-2.5), round(2.5::float8), round(42.4382, 2), trunc(42.8), trunc(42.4382, 2), ceil(-0.95), floor(-0.95), sign(-8.4), mod(9,4), gcd(1071, 462), lcm(1071,462), width_bucket(5.35, 0.024, 10.06, 5), div(9,4), scale(8.4100), trim_scale(8.4100), min_scale(8.4100)
select 0.1+0.2, 0.1::float8+0.2::float8, 1e10, 1.5e3::int, 1e-3, .5, 5., 0x1F
select 'a' 'b'
select cast('42' as int), '42'::int::text || 'x', int '5', numeric(5,2) '3.14159', '{1,2}'::int[], 'yes'::bool, 'off'::boolean, 't'::bool
select coalesce(null, 1, 2), nullif(1,1), greatest(1,null,3), least(2,null), case 1 when 1 then 'a' else 'b' end, case when null then 1 end
select sum(x), avg(x), min(x), max(x), count(x), count(*), stddev(x), variance(x), bool_and(x > 0), bit_or(x), string_agg(x::text, ',') from (values (1),(2),(null),(4)) v(x)
select corr(x,y), covar_pop(x,y), regr_slope(y,x), regr_intercept(y,x), regr_r2(y,x), regr_count(y,x) from (values (1,2),(2,4.1),(3,5.9)) v(x,y)
select percentile_cont(0.5) within group (order by x), percentile_disc(0.5) within group (order by x), mode() within group (order by x) from (values (1),(2),(2),(10)) v(x)
select percentile_cont(array[0.25,0.75]) within group (order by x), rank(2) within group (order by x) from (values (1),(2),(2),(10)) v(x)
select a, b, sum(c), grouping(a,b) from (values (1,1,1),(1,2,2),(2,1,3)) v(a,b,c) group by rollup(a,b) order by 1,2
select a, b, sum(c) from (values (1,1,1),(1,2,2),(2,1,3)) v(a,b,c) group by cube(a,b) order by 1 nulls first,2 nulls first
select a, count(*) from (values (1),(1),(2)) v(a) group by a having count(*) > 1
select a, sum(a) over (order by a rows between 1 preceding and 1 following), sum(a) over (order by a groups between 1 preceding and current row), sum(a) over (order by a range between 1 preceding and 1 following exclude ties) from (values (1),(1),(2),(4)) v(a)
select a, first_value(a) over w, last_value(a) over w, nth_value(a,2) over w, ntile(2) over w, lag(a,1,0) over w, lead(a) over w, percent_rank() over w from (values (1),(1),(2),(4)) v(a) window w as (order by a)
select a, row_number() over (partition by b order by a desc) from (values (1,'x'),(2,'x'),(3,'y')) v(a,b) order by 1
with recursive t(n) as (values (1) union all select n+1 from t where n < 5) select sum(n) from t
with recursive t(n, p) as (select 1, array[1] union all select n*2, p || n*2 from t where n < 20) select * from t
with a as materialized (select 1 x), b as not materialized (select x+1 y from a) select * from a, b
select * from (values (1,'a'),(2,'b')) as t(id, name) where id in (select 2 union select 3)
select * from generate_series(1,10,3) g, lateral (select g*2 as d) l where d > 4
select * from generate_series(timestamp '2020-01-01', '2020-01-03', '12 hours') g
select * from (values (1),(2)) a(x) full join (values (2),(3)) b(y) on x = y order by 1,2
select * from (values (1,'a')) a(x,z) natural join (values (1,'b')) b(x,y)
select x from (values (1),(2),(3)) v(x) order by x desc limit 2 offset 1
select x from (values (1),(2),(2),(3)) v(x) order by x fetch first 2 rows with ties
select distinct on (a) a, b from (values (1,2),(1,1),(2,5)) v(a,b) order by a, b
(select 1 union select 2) except select 1 union all select 7 order by 1
select 1 intersect all select 1 except select 2
table pg_am limit 0
select json_build_object('a',1,'b',array[1,2],'c',null), json_build_array(1,'x',true), to_json('a"b'::text), row_to_json(row(1,'foo')), json_object('{a,1,b,2}'), json_object('{a,b}','{1,2}')
select '[{"a":"foo"},{"b":"bar"}]'::json->2, '{"a": {"b":"foo"}}'::json->'a', '[1,2,3]'::json->>2, '{"a": {"b": ["foo","bar"]}}'::json#>'{a,b,1}', '{"a": {"b": ["foo","bar"]}}'::json#>>'{a,b,1}'
select '{"a":1, "b":2}'::jsonb @> '{"b":2}', '{"b":2}'::jsonb <@ '{"a":1,"b":2}', '{"a":1}'::jsonb ? 'a', '{"a":1,"b":2}'::jsonb ?| array['b','d'], '["a","b"]'::jsonb ?& array['a','b'], '["a"]'::jsonb || '["b"]', '{"a":"b"}'::jsonb - 'a', '["a","b"]'::jsonb - 1, '["a",{"b":1}]'::jsonb #- '{1,b}'
select jsonb_set('[{"f1":1,"f2":null},2]', '{0,f1}', '[2,3,4]', false), jsonb_insert('{"a":[0,1,2]}', '{a,1}', '"new"'), jsonb_pretty('[{"f1":1}]'), jsonb_strip_nulls('{"a":null,"b":1}'), jsonb_typeof('-123.4')
select jsonb_path_query('{"a":[1,2,3,4,5]}', '$.a[*] ? (@ >= 2)'), '{"a":[1,2,3]}'::jsonb @? '$.a[*] ? (@ > 2)', '{"a":[1,2,3]}'::jsonb @@ '$.a[*] > 2'
select * from json_each('{"a":"foo","b":"bar"}'), json_array_elements('[1,true,[2]]')
select * from json_to_recordset('[{"a":1,"b":"foo"},{"a":"2","c":"bar"}]') as x(a int, b text)
select * from jsonb_to_record('{"a":1,"b":[1,2,3],"c":"x"}') as x(a int, b text, c text, r int[])
select md5('abc'), encode('abc','hex'), encode('abc','base64'), decode('616263','hex'), sha256('abc'), convert_to('ä','UTF8'), length('jose'::bytea), get_byte('abc'::bytea, 1), '\xff'::bytea || '\x00'
select interval '1 year 2 months' + interval '3 days', interval '1 day' * 1.5, interval '1 hour' / 3, justify_days(interval '35 days'), justify_interval('1 mon -1 hour'), age(timestamp '2001-04-10', timestamp '1957-06-13'), interval '1-2', interval '3 4:05:06', interval 'P1Y2M3DT4H5M6S', interval '1' year, interval '2' day
select make_date(2013,7,15), make_time(8,15,23.5), make_timestamp(2013,7,15,8,15,23.5), make_interval(days => 10, hours => 2), isfinite(date 'infinity'), date '-infinity' < date '2000-01-01'
select 'infinity'::timestamp, '-infinity'::date, 'NaN'::numeric, 'Infinity'::float8, 'NaN'::float8 = 'NaN'::float8, 'allballs'::time, 'epoch'::timestamp
select inet '192.168.1.5' << inet '192.168.1/24', host(inet '192.168.1.5/24'), masklen('192.168.1.5/24'), network('192.168.1.5/24'), broadcast(inet '192.168.1.5/24'), inet '192.168.1.6' + 25, cidr '10/8', set_masklen('192.168.1.5/24', 16), abbrev(cidr '10.1.0.0/16')
select exists (select 1 where false), 1 = all (select 1 where false), 1 = any (select null::int), 1 <> all (array[2,3]), 3 > some (array[1,5])
select (select 1), array(select generate_series(1,3)), (select x from (values (1)) v(x) where false)
select 1 as "A b", 2 "c", 3 as select, 4 as user, 5 year
select quote_literal('a''b\c'), quote_ident('A b'), quote_nullable(null), ascii('x'), chr(65), initcap('hi THOMAS'), lpad('hi',5,'xy'), repeat('Pg',4), replace('abcdef','cd','XX'), reverse('abc'), split_part('a,b,c', ',', -1), starts_with('alphabet','alph'), strpos('high','ig'), translate('12345','143','ax'), left('abcde',-2), right('abcde',2), btrim('xyxtrimyyx','xyz'), concat_ws(',','a',null,'b'), to_hex(255), unistr('d\0061t')
select (date '2020-01-01', interval '1 day') overlaps (date '2020-01-01', interval '2 days'), (time '10:00', time '12:00') overlaps (time '11:00', interval '1 hour'), (timestamptz '2020-01-01', null) overlaps (timestamptz '2020-01-01', interval '1 day')
select (1,2,3) overlaps (1,2)
select (date '2020-01-01', interval '1 day') overlaps (date '2020-01-01', interval '2 days', 3)
select row(date '2020-01-01', interval '1 day') overlaps row(date '2020-01-01', interval '2 days') and true
select 'ä' is normalized, 'ä' is nfd normalized, 'ä' is not nfkc normalized, normalize('ä', nfd) is nfd normalized
select abbrev(cidr '10.1.0.0/16'), abbrev(cidr '0.0.0.0/0'), abbrev(cidr '10.128.0.0/9'), abbrev(cidr '10.1.2.3/32')
select count(*) over () from (values (1),(2)) v(x) group by x order by sum(x) over (order by x)
select x, sum(count(*)) over (order by x) from (values (1),(1),(2)) v(x) group by x
select sum(x) filter (where x > 1) over (order by x) from (values (1),(2),(3)) v(x)
select generate_series(1,3) as g order by g desc limit 2
select generate_series(1,2), count(*) from (values (1),(2)) v(x) group by 1
select x, generate_series(1, x) from (values (1),(2)) v(x) where x > 0 order by 2 desc, 1
select case when x > 1 then generate_series(1,x) end from (values (1),(2)) v(x)
select coalesce(generate_series(1,2), 0)
select * from (select generate_series(1,3) g) s where g > 1
select max(x) from (values (1)) v(x) where max(x) > 1
select x from (values (1)) v(x) group by y
select x, y from (values (1,2)) v(x,y) group by x
select sum(sum(x)) from (values (1)) v(x)
select 1 from (values (1)) v(x) having x > 1
select x as y from (values (1),(2)) v(x) group by y having count(*) = 1 order by y
select x + 1 as x from (values (1),(2)) v(x) order by x
select x + 1 as x from (values (1),(2)) v(x) order by x + 0 desc
select x + 1 as x from (values (1),(2)) v(x) group by x
select 'a' union select 1
select '1' union select 2
select null union select 1
select 1.0 union select 1
select array_agg(v) from (values (row(1,'a')),(row(2,'b'))) t(v)
select v from (values (1,'a')) v(x,y)
select v.* from (values (1,'a')) v(x,y)
select (v).x from (values (1,'a')) v(x,y)
select v is null, v = row(1,'a'::text), v::text from (values (1,'a')) v(x,y)
select row_to_json(v), to_jsonb(v), json_agg(v) over () from (values (1,'a')) v(x,y)
select count(v), count(distinct v), max(v::text) from (values (1,'a'),(1,'a')) v(x,y)
select (select max(x) from (values (1),(5)) w(y)) from (values (1),(3)) v(x)
select (select count(*) from (values (1),(5)) w(y) where y > x) from (values (1),(3)) v(x)
select x, (select sum(y) from (values (1),(2)) w(y) where y <= x) s from (values (1),(2)) v(x) order by s desc
select * from (values (1),(2)) v(x) where exists (select 1 from (values (2)) w(y) where y = x) or x = 1
select * from (values (1),(2)) v(x) where x not in (select null::int)
select * from (values (1),(null)) v(x) where x = any (select 1) is not true
select * from (values (1)) a(x) cross join lateral (select x + 1) b(y) join (values (2)) c(z) on y = z
select * from (values (1)) a(x) left join lateral (select 1 where false) b(y) on true
select * from (values (1),(2)) a(x) join (values (1),(3)) b(x) using (x)
select a.x, b.x, x from (values (1),(2)) a(x) full join (values (1),(3)) b(x) using (x) order by x
select * from (values (1,2)) a(x,y) join (values (1,3)) b(x,z) using (x) join (values (1,4)) c(x,w) using (x)
select j.x, j.y from ((values (1,2)) a(x,y) join (values (1)) b(x) using (x)) j
select j.* from (values (1,2)) a(x,y) join (values (1)) b(x) using (x) as j
select length('abc'), char_length('äbc'), octet_length('äbc'), bit_length('a')
select '1'::int + '2', '1' + 2, '5' || 5, 5 || 'x', 'a' || null
select 1 = '1', 1.5 = '1.5', date '2020-01-01' = '2020-01-01', '{1}'::int[] = '{1}'
select 1 = 'x'
select 1 = true
select 'a' = 1::text
select 2147483647 + 1
select 9223372036854775807 + 1
select 1 / 0
select 1.0 / 0
select 1::float8 / 0
select 0.0::float8 / 'infinity'
select 1e308 * 10, 1e308::float8 * 10
select 1e-320::float8 / 1e10
select sqrt(-1)
select ln(0)
select 'abc'::int
select '99999999999'::int
select 'x'::bool
select '2020-13-01'::date
select '2020-02-30'::date
select '25:00'::time
select '{1,2'::int[]
select '{"a":'::json
select '{"a":1,"a":2}'::json, '{"a":1,"a":2}'::jsonb, '{"b":1,"a":2,"aa":3}'::jsonb, '1.0'::jsonb, '1e2'::jsonb, '"\u00e4"'::jsonb
select '\u0000'::text, E'\u00e4', '"\u0000"'::jsonb
select numeric '1.10', 1.10 + 0, 1.10 * 1.1, 10.0 / 3, 10 / 3.0, 1::numeric / 3, 2.00 ^ 0.5, 1.5 % 1, round(1.005, 2), 1e5::numeric, 100000000000000000000 * 2
select 0.1::float4, 0.1::float4::float8, 1e15::float8, 1e16::float8, 123456789.123::float8, 1e-5::float8, 0.0001::float8, 100000::float4, 1e6::float4, 16777216::float4
select 1.5::int, 2.5::int, -2.5::int, 2.5::float8::int, 3.5::float8::int, 1.5::numeric(2,0), '1.5'::numeric::int8
select 1.5::int2, 40000::int2
select to_char(1234.5, 'FM9,999.00'), to_char(0.5, '0.9'), to_char(-5, '9S'), to_char(12, '00000'), to_char(1e10, '9.99EEEE')
select to_char(timestamp '2020-01-05 13:04:05.678', 'YYYY-MM-DD"T"HH24:MI:SS.MS US Day Dy Month Mon D ID DDD IW WW Q CC J AM TZ')
select x, generate_series(1,2), count(*) from (values (1),(1),(2)) v(x) group by x order by 1,2
select generate_series(1, count(*)::int) from (values (1),(1)) v(x)
select generate_series(1,2) + count(*) from (values (1),(1)) v(x)
select distinct generate_series(1,3) % 2
select x, unnest(array[x, x*2]) u from (values (1),(2)) v(x) group by x, u order by 1,2
select unnest(array_agg(x order by x)) from (values (1),(2)) v(x)
select x, row_number() over (order by x), generate_series(1,2) from (values (1),(2)) v(x)
select * from (values (1),(2)) v(x) order by generate_series(1,2)
select regexp_split_to_table(t, ',') from (values ('a,b'),('c')) v(t)
select lower('ABC'), upper(null), 'abc' < 'abd', 'a' < 'B', 'a' < 'A', 'a ' = 'a', 'a '::char(3) = 'a', 'a'::char(3) || 'b', 'é' > 'z'
select x from (values ('b'),('a'),('B'),('é'),(null)) v(x) order by x
select x from (values ('b'),('a'),('B')) v(x) order by x collate "C" desc
select interval '1 day' = interval '24 hours', interval '1 month' = interval '30 days', interval '1 day' < interval '25 hours'
select timestamp '2020-01-31' + interval '1 month', date '2020-03-31' - interval '1 month', timestamptz '2020-03-08 00:00-05' + interval '1 day'
select date_part('year', date '2020-01-01'), extract(year from date '2020-01-01'), pg_typeof(extract(year from date '2020-01-01'))::oid::int
select '2020-01-01'::timestamp::date::text, '20200101'::date, 'Jan 5 2020'::date, '5 January 2020'::date, '2020.005'::date, 'yesterday'::date < 'today'::date, '04:05 PM'::time, '040506'::time, '2020-01-01 04:05:06 PST'::timestamptz, '2020-01-01T04:05:06Z'::timestamptz, 'J2451187'::date
select '1 day ago'::interval, '-1 days +02:03'::interval, '@ 1 minute'::interval, '1.5 hours'::interval, '2 weeks'::interval, '1 century'::interval, '0.5 months'::interval
select sum(x::numeric), sum(x::float8), sum(x::int8), sum(x::int2), avg(x::int2), avg(x::float4), sum(x::float4) from (values (1.1),(2.2)) v(x)
select max(x), min(x) from (values (array[1,2]),(array[1,3])) v(x)
select every(x), bool_or(x) from (values (true),(null)) v(x)
select count(*) filter (where x), string_agg(y, '') filter (where not x) from (values (true,'a'),(false,'b')) v(x,y)
select json_agg(x), jsonb_agg(x order by x desc), json_object_agg(x, x+1), array_agg(x::text) from (values (1),(2)) v(x)
select json_agg(v) from (values (1,'a'),(2,null)) v(x,y)
select to_json(1.10), to_json(null::text), to_jsonb(1.10), to_json(true), to_json('{"a" : 1}'::json), to_jsonb('{"a" : 1}'::json), to_json(interval '1 day'), to_json('\x01'::bytea)
select '{"a":[1,2]}'::jsonb -> 'a' -> 0, '{"a":[1,2]}'::jsonb #> '{a,-1}', '{"a":1}'::jsonb ->> 'b', ('{"a":[1,2]}'::jsonb)['a'][1]
select '[1,2]'::jsonb = '[1, 2]'::jsonb, '{"a":1}'::jsonb < '{"a":2}'::jsonb, '[]'::jsonb < '{}'::jsonb, '1'::jsonb > '"a"'::jsonb, 'null'::jsonb < 'true'::jsonb
select (jsonb_each('{"a":1}')).*
select (jsonb_each('{"a":1}')).key
select * from jsonb_array_elements_text('["a",null]') with ordinality
select * from jsonb_populate_record(null::record, '{}')
select num_nulls(1,null), num_nonnulls(1,null,2)
select a.x, b.x from (values (1),(2)) a(x), (values (1),(2)) b(x) where a.x < b.x
select * from (values (1)) a(x) join (values (1)) b(x) on x = 1
select * from (values (1)) a(x), (values (1)) a(x)
select nothere from (values (1)) a(x)
select a.nothere from (values (1)) a(x)
select b.x from (values (1)) a(x)
select * from nothere
select nothere(1)
select abs('x')
select abs(1, 2)
select max(1, 2)
select sum('a'::text)
select lower(1)
select 1 + true
select -'a'::text
select not 1
select case when 1 then 2 end
select case when true then 1 else 'a' end
select 1 where 'a'
select 1 limit -1
select 1 limit 'a'
select 1 offset null limit null
select x from (values (1)) v(x) limit (select 1)
select * from (values (1,2),(3)) v
select * from (select 1, 2) v(a,b,c)
select * from (select 1)
select 1 order by 2
select distinct x from (values (1,2)) v(x,y) order by y
select x from (values (1)) v(x) union select 1 order by x + 1
select x from (values (1)) v(x) for update
select count(*) from (values (1)) v(x) for update
with a as (select 1) select * from a, a b
with a as (select 1), a as (select 2) select 1
with a(x,y) as (select 1) select * from a
with recursive a as (select 1 union all select * from a join a b on true) select 1
with recursive a(n) as (select 1 union all select max(n)+1 from a where n<3) select * from a
with recursive a(n) as (select 1 union all select n+1.5 from a where n<3) select * from a
with recursive a(n) as (select 1 union select (n+1)%3 from a) select * from a order by n
with x as (select 1 a) select (select a from x), a from x where a in (table x)
select array[1,'a']
select array[]
select array[]::int[], array[null], array[1,null,2.5]
select array[[1,2],[3]]
select '{{1,2},{3}}'::int[]
select '[2:3]={1,2}'::int[], ('[2:3]={1,2}'::int[])[2], array_lower('[2:3]={1,2}'::int[],1)
select array[1,2] = array[1,2], array[1,2] < array[1,3], array[1] < array[1,0], array['a'] = array['a'::varchar]
select (array['a','b'])[1] || 'x', array_fill(7, array[2,2]), array_cat(array[1],null), array_append(null::int[],1), trim_array(array[1,2,3],2)
select 1 = any('{1,2}'), 'a' = any('{a,b}'), 3 = any(null::int[]), 3 <> all('{}'::int[])
select 'a' in ('a', null), 'b' in ('a', null), 1 not in (2, null)
select 1 in (select 2 where false), null in (select 1 where false), null in (select 1)
select (select 1, 2)
select (select generate_series(1,2))
select 1 < 2 < 3
select 1 between 2
select
select 1,
select from (values (1),(2)) v
select ;
select 'unterminated
select "
select @1, !1
select 1 :: int, 1::int::text::char, 'a'::"char"
select unnest(array[1,2,2]) u, count(*) from (values (1),(2)) v(x) group by u order by 1
select unnest(array[1,2,2]) u, count(*) from (values (1),(2)) v(x) group by unnest(array[1,2,2]) order by count(*) desc, u
select unnest(array[1,2,2]), count(*) group by 1
select count(*) from (values (1),(2)) v(x) group by generate_series(1,x)
select unnest(a) + 1, sum(x) from (values (1,array[1,2]),(2,array[2,3])) v(x,a) where x > 0 group by unnest(a) having sum(x) > 1 order by 1
select unnest(a), count(*), grouping(x) from (values (1,array[1,2]),(2,array[2,3])) v(x,a) group by rollup(x), 1 order by 1,2,3
select jsonb_object_keys(j) k, count(*) from (values ('{"a":1,"b":2}'::jsonb),('{"a":3}')) v(j) group by k order by k
select regexp_split_to_table(t, ' ') w, count(*) from (values ('a b a'),('b c')) v(t) group by w order by 2 desc, 1 limit 2
select generate_series(1,2), generate_series(1,2), count(*) group by 1,2
select generate_series(1,2), case when true then 1 end, coalesce(1,2)
select normalize('ä', nfd) is nfd normalized, normalize('ä') is normalized, 'ä' is not nfkc normalized, length(normalize('ä', NFD))
select unnest(array[1,2]), count(*) from (values (1)) v(x) where generate_series(1,2) > 0 group by 1
select x from (values (1)) v(x) group by x having generate_series(1,2) > 0
select max(c), min(c) || '|', lag(max(c)) over () || '|' from (values ('ab'::char(4)),('b')) v(c)
select max(c), first_value(max(c)) over () from (values ('ab'::char(4)),('b'::char(4))) v(c)
select json_agg(c), to_json(c::char(4)) from (values ('ab'::char(4))) v(c) group by c
select * from (values (1, 2.0), (2.5, 3)) v
select 1::numeric(10,2) union select 2::numeric(10,2)
select 1::numeric(10,2) union all select 2.555
select 'a'::varchar(3) union all select 'bcdef'
select nullif(1.50, 1.5), coalesce(1::numeric(5,1), 2.22)
select sum(n) from (values (1.10),(2.20)) v(n)
select avg(n), avg(n::int) from (values (1),(2),(2)) v(n)
select 10 / 4, 10 / 4.0, 10 % 4.5, 7 / 2::float8, 2 ^ 0.5, 2::int ^ 2, power(2, 3), power(2.0, 3), exp(1.0), ln(2.0), log(100), log(2.0, 64.0)
select '1 2'::int
select ' 12 '::int, '1_000'::text, '1e2'::float8::int, '0x10'::text
select 'tr'::bool, 'n'::bool, '1'::bool, 1::bool, true::int, true::text, 'TRUE'::bool
select 2::bool::int, 0::bool, cast(true as text)
select date '2020-01-01' + 1, date '2020-01-01' + interval '1 hour', 1 + date '2020-01-01', date '2020-01-01' - 1
select timestamp '2020-01-01 10:00' - timestamp '2019-12-31 09:00', timestamp '2020-01-01' - date '2019-01-01', date '2020-01-01' < timestamp '2020-01-01 00:00:01'
select time '10:00' + interval '15 hours', time '10:00' - time '09:30', interval '1 hour' + time '10:00', time '10:00' + date '2020-01-01'
select extract(hour from time '10:30'), extract(second from timestamp '2020-01-01 10:00:01.5'), extract(day from interval '40 days 1 month'), extract(epoch from timestamptz '2020-01-01+00'), extract(timezone from timestamptz '2020-01-01+00'), date_part('epoch', date '2020-01-01')
select extract(hour from date '2020-01-01')
select date_trunc('month', interval '40 days 2 months 3 hours'), date_trunc('hour', time '10:30')
select to_char(interval '100 days 25 hours', 'DD HH24'), to_char(1.5::float8, '9.99'), to_char(date '2020-02-03', 'FMMonth DDth, YYYY')
select age(date '2020-01-01', date '2019-06-15') , justify_hours('50 hours')
select overlay('abcdef' placing 'X' from 3), substr('abc', 0, 2), substr('abc', -1), substring('abc', 2), left('abc', 0), split_part('a-b', '-', 3)
select lpad('abc', 2), rpad('abc', -1), repeat('a', -1), chr(0)
select 'a\b', E'a\\b', 'it''s', '%' like '\%', 'a_b' like 'a\_b', 'a\b' like 'a\\b', 'ab' like 'a\'
select 'x' ~ '[', 'a.b' ~ '^a\.b$', 'ab12' ~ '^[[:alpha:]]+\d+$', 'aaa' ~ 'a{2,3}', 'ab' ~ '(?i)AB', 'foo' ~ '(?=o)'
select regexp_replace('a1b2', '\d', '<\&>', 'g'), regexp_replace('Hello', 'l+', 'L', 'i'), regexp_count('banana','a'), regexp_instr('banana','n',1,2), regexp_substr('banana','an.',1,1), regexp_like('Ab','ab','i')
select string_agg(x, ',' order by x), string_agg(distinct x, ',') from (values ('b'),('a'),('a')) v(x)
select array_agg(x order by y desc, x) from (values (1,1),(2,1),(3,2)) v(x,y)
select count(distinct (x,y)) from (values (1,1),(1,1),(3,2)) v(x,y)
select x, count(*) c from (values (1),(1),(2)) v(x) group by x order by c desc, x limit 1
select x, y from (values (1,2),(1,3)) v(x,y) group by x, y order by count(*), y desc
select sum(x) over (partition by y order by x rows unbounded preceding) from (values (1,1),(2,1),(3,2)) v(x,y)
select x, sum(x) over (order by x), avg(x) over (order by x rows between current row and unbounded following), count(*) over w, rank() over w from (values (1),(2),(2),(3)) v(x) window w as (order by x desc)
select x, lag(x, 2, 99) over (order by x), lead(x, 1) over (order by x desc), dense_rank() over (order by x), cume_dist() over (order by x) from (values (1),(2),(2),(3)) v(x)
select distinct on (x) x, y from (values (1,2),(1,3),(2,1)) v(x,y) order by x, y desc
select * from (values (1),(2)) v(x) where x in (1, null)
select * from (values (1),(2)) v(x) where (x, x+1) in ((1,2),(3,4))
select * from (values (1),(2)) v(x) where x = all (array[1,1])
select * from (values ('a',1),('b',2)) v(k,n) where k = 'a' and n = '1'
select * from generate_series(5,1,-2), generate_series(1.0, 2.0, 0.5) s
select * from generate_series(1,3) with ordinality as t(a,b)
select * from rows from (generate_series(1,2), generate_series(1,3)) as t(a,b)
select t.* from generate_series(1,2) t
select t from generate_series(1,2) t
select generate_series from generate_series(1,2)
select * from current_date
select * from lower('A') l, upper(l) u
select a.attname from (values ('x')) a(attname) where attname similar to 'x|y'
with t as (select 1 as n union all select 2) select (select max(n) from t), n from t where exists (select 1 from t t2 where t2.n > t.n)
with recursive f(a,b) as (values (0,1) union all select b, a+b from f where b < 50) select array_agg(a) from f
with recursive t(id, parent, path) as (select 1, null::int, '1' union all select t.id+1, t.id, t.path || '/' || (t.id+1) from t where t.id < 4) select * from t
select jsonb_build_object('a', 1) || jsonb_build_object('b', 2), '{"a":{"b":1}}'::jsonb #>> '{a,b}', '{"a":1}'::jsonb - array['a'], jsonb_array_length('[1,2]'), jsonb_path_exists('{"a":1}', '$.a')
select ('{"a":{"b":[10,20]}}'::jsonb -> 'a' ->> 'b')::jsonb -> 1, '{"x":"1"}'::json ->> 'x' = '1', ('{"n":5}'::jsonb ->> 'n')::int + 1, ('{"n":5}'::jsonb -> 'n')::int
select jsonb_agg(jsonb_build_object('id', x, 'v', y) order by x) from (values (1,'a'),(2,'b')) v(x,y)
select json_build_object('items', (select json_agg(row_to_json(t)) from (select 1 as a, 'x' as b) t))
select coalesce(json_agg(x) filter (where x is not null), '[]') from (values (null::int)) v(x)
select '{1,2,3}'::int[] @> '{1}', array[1,2,3]::text, array['a b','c,d','"q"',null,'']::text, '{"a b",c}'::text[]
select string_to_array('1,2,3', ',')::int[], array_to_string(array[1,2], '-'), unnest(string_to_array('a,b', ','))
select '10'::text < '9', 10 < 9, '10' < '9'
select 'a'::text = 'a'::varchar, 'a '::char(2) = 'a'::text, 'a'::name = 'a'
select greatest('a','b'), greatest(1,2.5), least(date '2020-01-01', '2019-01-01'), greatest(null,null)
select case when 1=1 then 1 else 1/0 end, case 2 when 1 then 1/0 else 3 end, coalesce(1, 1/0)
select 1/0 where false
select * from (values (1),(0)) v(x) where x <> 0 and 1/x > 0
select true and null, false and null, true or null, false or null, not null, null = null, null <> 1
select jsonb_delete_path('{"abc":null}', array['abc',null])
select jsonb_delete_path('{"abc":1}', array['abc','x'])
select jsonb_delete_path('{"abc":{"a":1}}', array['abc',null])
select jsonb_delete_path('{"abc":[1]}', array['abc',null])
select jsonb_set('{"abc":1}', array['abc',null], '1')
select jsonb_set('{"abc":1}', array['abc','x'], '1')
select jsonb_set('{"abc":1}', array['nothere',null], '1')
select jsonb_insert('{"abc":1}', array['abc',null], '1')
select jsonb_insert('{"abc":1}', array['abc','x'], '1')
select '{"abc":1}'::jsonb #- array['abc',null]
select '[1]'::jsonb #- array['0',null], '[1,2]'::jsonb #- array['5',null]
select a = b, a <> b from (values (1,null),(2,3)) a(x,y), (values (1,null),(2,3)) b(x,y)
select a = b, a is distinct from b from (select 1 x) a left join (select 2 x) b on false
select row(a.*) = row(b.*) from (values (1,null)) a(x,y), (values (1,null)) b(x,y)
select a = row(1, 2) from (values (1,2),(1,null)) a(x,y)
select a < b from (values (1,2)) a(x,y), (values (1,3)) b(x,y)
select all x from (values (1),(1)) v(x) fetch first row only
select x from (values (1),(2)) v(x) limit all offset 1 rows
select x from (values (1),(2),(3)) v(x) offset 1 row fetch next 1 row only
select array_agg(distinct x order by x desc), string_agg(distinct x::text, ',' order by x::text) from (values (1),(2),(2)) v(x)
select string_agg(x, ',' order by length(x), x) from (values ('bb'),('a'),('c')) v(x)
select timestamp '2020-01-01 10:11:12.789'::timestamp(0), '10:11:12.789'::time(1), cast('1.26 sec' as interval(1)), '2020-01-01 10:11:12.789+02'::timestamptz(2)
select timestamp '2020-01-01 10:00' at time zone interval '2 hours', timestamptz '2020-01-01 10:00+00' at time zone '+03', timestamp '2020-01-01 10:00' at time zone 'EST'
select 'abc' like any (array['a%','x']), 'abc' not like all (array['b%','x']), 'ABC' ilike any ('{a%}'), 'a' = some ('{a,b}')
select (1,2) between (1,1) and (1,3), (1,2) >= (1,2), (1,null) < (2,1), (1,null) = (1,null)
select 'abc' !~~ 'a%', 'abc' ~~* 'A%', 1 operator(pg_catalog.+) 2, 'abc' ^@ 'ab', 7 # 2, -(-3), - - 3, +4
select 1 as a, 2 as a order by 1
select x a, x + 1 b from (values (1),(2)) v(x) order by a + 0 desc
select x a from (values (1),(2)) v(x) order by a desc, x
select sum(x) s from (values (1),(2)) v(x) having sum(x) > 2 order by s
select case x when 1 then 'one' when 2 then 'two' end, case when x > 1 then 1.5 else x end from (values (1),(2),(3)) v(x)
select nullif('', ''), nullif(1.0, 1), coalesce('', 'x'), coalesce(null, null) is null
select 1 in (1.0, 2), 1.5 in (1, 2), 'a' in ('a'::varchar), date '2020-01-01' in ('2020-01-01', '2020-01-02')
select (select count(*) from generate_series(1, n)) from (values (2),(3)) v(n)
select * from (values (1,'a'),(2,'b')) a(i,x) join lateral (values (a.i * 2)) b(j) on b.j > 2
select * from (values (1)) a(x), lateral generate_series(x, x + 1) g, lateral (select g * 10) h(z)
select count(*) from (select 1 limit 0) x
select max(x) - min(x), max(x) is null from (select 1 x where false) y
select avg(x)::numeric(10,2), round(avg(x), 3), avg(x)::text from (values (1),(2),(2)) v(x)
select 0.1 + 0.2 = 0.3, 0.1::float8 + 0.2 = 0.3, 1e-7::float8, 123456789012345678::float8, 1.0::float8, 1e21::float8, 'infinity'::float8::text
select 5 / 2.0, 5.0 / 2, 1 / 3.0, 2 / 3::numeric, 100000 / 3.0, 1.23456789012345678 * 9.87654321, 1e-10 * 1e-10, 12345678901234567890 + 0.1
select round(1234.5678, -2), trunc(-1.999, 2), ceil(1.0000001), floor(-0.5), round(0.5), round(1.5), round(-0.5), round(0.5::float8), round(1.5::float8)
select to_char(0, '9'), to_char(12345.678, '99,999.9'), to_char(-0.5, 'FM0.00'), to_char(1, '009'), to_char(1234567, '9G999G999'), to_char(0.1, '.99'), to_char(15, 'XX')
select to_char(timestamp '2020-12-31 00:00:00', 'IYYY IW ID'), to_char(timestamp '2020-01-01 12:30', 'HH12:MI am'), to_char(timestamp '2020-01-01', 'YY-M'), to_char(date '0044-03-15 BC', 'YYYY BC')
select to_date('2020-02-30', 'YYYY-MM-DD')
select to_timestamp('2020-01-01 10:00 PM', 'YYYY-MM-DD HH12:MI PM')::timestamp, to_date('20200131', 'YYYYMMDD'), to_date('31/01/20', 'DD/MM/YY')
select make_interval(1, 2, 3, 4, 5, 6, 7.5), make_interval(weeks => 2), interval '1 year' / 7, interval '1 month' * 0.5, interval '-1 day -2 hours'
select age(timestamp '2020-03-31', timestamp '2020-02-29'), age(timestamp '2020-02-29', timestamp '2021-03-01'), date '2020-03-01' - interval '1 day'
select date '2020-01-31' + interval '1 month' + interval '1 month', timestamp '2020-01-31' + interval '2 months'
select extract(quarter from date '2020-05-01'), extract(decade from date '2020-05-01'), extract(millennium from date '2000-05-01'), extract(microseconds from time '10:00:01.5'), extract(milliseconds from interval '1.5 s')
select string_to_array('a,b,,c', ','), string_to_array('abc', null), string_to_array('', ','), string_to_array('a b', ' ', 'b'), regexp_split_to_array('a, b,c', ',\s*')
select translate('abc', 'ab', 'x'), initcap('o''neil-smith jr.'), btrim('  x '), ltrim('xxa', 'x'), rtrim('axx', 'x'), strpos('abc', ''), position('' in 'abc'), repeat('ab', 0), lpad('5', 3, '0')
select split_part('a.b.c', '.', 2), split_part('a.b.c', '.', 9), split_part('a.b.c', '', 1), reverse(''), concat(), concat(null, 'a', 1, true, date '2020-01-01', 1.50), concat_ws(null, 'a')
select encode('\xdeadbeef', 'base64'), decode('3q2+7w==', 'base64'), encode('a\b'::text::bytea, 'escape')
select encode(sha256('a'), 'hex'), md5(''), crc32('a')
select md5('a'::bytea), length(md5('x')), substr('abcdef', 2, 3), substring('abcdef' from '(b.)d'), substring('abc' from 0 for 2), substring('abc' from -1 for 3)
select overlay('abc' placing 'ZZ' from 2), overlay('abc' placing '' from 2 for 1), 'a' || 1 || true || 1.5, 'x' || null is null
select regexp_matches('a1b2', '([a-z])(\d)'), regexp_match('abc', 'x'), (regexp_match('ab12', '(\w)(\d+)'))[2]
select regexp_replace('abc', '(b)', '[\1]'), regexp_replace('aaa', 'a', 'b', 2), regexp_replace('aaa', 'a', 'b', 1, 2), regexp_replace('AbC', '[a-z]', '.', 'gi')
select 'a' ~ 'A', 'a' ~* 'A', 'a.c' ~ 'a\.c', 'abc' ~ '^(a|x)b', 'x1' ~ '[[:digit:]]', 'ab' ~ '^.$', 'a\nb' ~ 'a.b', E'a\nb' ~ 'a.b', E'a\nb' ~ '(?n)a.b'
select jsonb '{"a": [1, {"b": null}]}' -> 'a' -> 1 ->> 'b', jsonb '[1,2,3]' -> -1, jsonb '{"a":1}' -> 'x', jsonb '"x"' #>> '{}', json '{"a": 1}' -> 'a'
select jsonb '[3,1]' @> '3', jsonb '{"a":{"b":1}}' @> '{"a":{}}', jsonb '[]' <@ '[1]', jsonb 'null' is null, jsonb '{"a":1}' = jsonb '{"a":1.0}'
select jsonb_path_query_array('[1,"a",{"b":2}]', '$[*].b'), jsonb_path_query_first('{"a":[5]}', '$.a[0]'), jsonb_path_match('{"a":5}', '$.a > 3'), jsonb_path_exists('{"a":5}', '$.a ? (@ > $x)', '{"x": 9}')
select * from jsonb_to_recordset('[{"a":1,"b":[1,2]},{"a":null}]') x(a int, b jsonb)
select key, value from jsonb_each_text('{"a":null,"b":"x","c":{"d":1}}') order by key desc
select json_strip_nulls('{"a":null,"b":{"c":null}}'), jsonb_set('{"a":1}', '{b}', '2'), jsonb_set('{"a":1}', '{b}', '2', false), jsonb_set_lax('{"a":1}', '{a}', null, true, 'delete_key')
select array_positions(array[1,2,1], 1), array_remove(array['a',null], null), array_prepend(0, array[1]), array[1,2] || null::int[], array[1] || null::int, array_ndims('{}'::int[])
select '{a,"b c",NULL,"NULL"}'::text[], array['x,y','"','\'], '{}'::text[] = array[]::text[], array[1,2] < array[1,2,0], array[null] = array[null]::text[]
select (array[[1,2,3],[4,5,6]])[1:2][2:3], (array[[1,2],[3,4]])[2], (array[1,2,3])[-1], (array[1,2,3])[2:1]
select generate_subscripts(array[5,6,7], 1), generate_subscripts(array[5,6], 1, true)
select sign(-2), sign(0.0), cbrt(27), pi() > 3, degrees(pi()), radians(180), sin(0), atan2(1, 1), asin(2)
select row(1, 'a', null), row(row(1, 2), 3), row(), row('a,b', '"', ''), (row(1, 2)).f1
select x, x.a, (x).b from (select 1 a, 2 b) x
select x from (select 1 a) x order by x
select exists (select 1) and not exists (select where false), (select true) is true
select 1 from (select 1) x group by ()
select count(*) from (values (1),(2)) v(x) group by x > 1, x > 1
select x from (values (1),(2)) v(x) group by 1 having 1 = 1 order by 1 desc
select x, x::int, count(*) from (values (1),(2)) v(x) group by cube(1, 2)
select x, x, x, grouping(x) from (values (1),(2)) v(x) group by rollup(1, 2), 1
select log(exp(100.0))::text, ln(exp(10.0))::text, ln(exp(-10.0))::text, ln(1e40)::text, log(2, 0.00002)::text
select inet '::1' - ~ inet '::1', ~ inet '::1' - inet '::1', inet '0.0.0.1' - inet '255.255.255.255'
select x as p, x as q from (values (1),(2)) v(x) group by p, rollup(q)
select string_agg(distinct x, ',' order by x desc) from (values ('a'::varchar(3)), ('b'), ('a')) v(x)
select array[1, 'NaN', null]::float8[], array[1, 'a', true]::text[], array[[1.5, 'NaN'], [2, 3]]::numeric(3,0)[]
select array[x, 1]::text[], array[array[x], '{3}']::int8[], array['{1}'::int[], null]::text[] from (values (2)) v(x)
select * from (values (1)) v(x) right join lateral generate_series(0, x) g on true
select * from (values (1)) v(x) full join lateral (select v.x + 1) w on true
select array[-1, 'NaN']::float8[], array[[], []]::int[]
select 1 = all (array[1, 2]) <= true, 1 < any (array[1, 2]) = true
select $$a$$ || $q$b$q$, e'\t' = chr(9), u&'\00e4' = 'ä', 'a'
'b'
