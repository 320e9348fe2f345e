-- The alias of a scalar function means its value, whatever its column is called.
create table posts (id int primary key, tags jsonb);
insert into posts values (1, '["go", "sql", null]'), (2, '[]');
select e, e is null, to_jsonb(e.*), value from posts, jsonb_array_elements_text(tags) e;
select json_agg(e), count(e) from json_array_elements('[1, null]') e;
select string_agg(e, '+'), count(e) from json_array_elements_text('["a", null, "b"]') e;
select e ->> 'k', e['k'] from jsonb_array_elements('[{"k": 1}]') e;
select jsonb_array_elements from jsonb_array_elements('[1]');
select leaf from jsonb_array_elements('[[1, 2]]') branch, lateral jsonb_array_elements(branch) leaf;
select g, (select g + 1), n from generate_series(1, 2) g (n) group by n order by g desc;
select u, s, l, c from unnest(array[4]) u (a), string_to_table('x', ',') s (b), lower('Y') l (d), coalesce(null, 5) c (f);
select r from rows from (jsonb_array_elements('[1]')) r;
select id, e from posts left join jsonb_array_elements(tags) e on e <> '"go"' order by id, e;
update posts set tags = (select jsonb_agg(t) from jsonb_array_elements(tags) t where t <> '"go"') where id = 1 returning tags;
select length(e) from jsonb_array_elements('[1]') e;

-- It means a record with ordinality, with several functions, and for a function that returns records.
select to_jsonb(e) from jsonb_array_elements('[1]') with ordinality e;
select to_jsonb(e) from jsonb_each('{"a": 1}') e;
select to_jsonb(e) from jsonb_to_recordset('[{"a": 1}]') e (a int);
select to_jsonb(e) from rows from (generate_series(1, 2), lower('A'), jsonb_array_elements('[1]')) e;
select to_jsonb(e) from unnest(array[1], array['a']) e (n);
select to_jsonb(e) from information_schema._pg_expandarray(array[7]) e;
select id, e from posts left join unnest(array[null::int], array[null::text]) e on id = 1 order by id;
select id, e from posts left join jsonb_to_recordset('[{}]') e (a int) on id = 1 order by id;

create view tagged as select id, e, to_jsonb(g.*) as n from posts, jsonb_array_elements(tags) e, generate_series(1, 1) g (x);
create view zipped as select * from rows from (generate_series(1, 2), lower('A')) z;
select *, pg_get_viewdef('tagged') from tagged;
select *, pg_get_viewdef('zipped') from zipped;

-- Column definition lists.
select *, u from unnest(array[row(1, 'a'::text), row(2, null::text), null]) u (n int, s text);
select n from unnest(array[row(1, row(2)), row(3, row(4))]) u (n int, r record) where r = row(4);
select *, c || 'x', n = 1.5 from unnest(array[row(1.5::numeric(4, 2), 'a'::char(3))]) as (n numeric(4, 2), c char(3));
select * from unnest(array[row(1, 2)]) u (n int);
select * from unnest(array[row(1, 2)]) u (n int, s text);
select * from unnest(array[row(1, 2)], array[3]) u (n int, m int);
select * from unnest(array[1]) u (s text);
select * from generate_series(1, 2) u (n int, m int);
select * from jsonb_each('{"a": 1}') u (k int, v int);
select * from rows from (jsonb_to_record('{}'), generate_series(1, 2)) u (s text);
