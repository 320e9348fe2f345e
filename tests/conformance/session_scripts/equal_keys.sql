-- Values that are equal without looking alike are one key, also behind a change of type.

create table t (j jsonb unique, f float8[] unique, n numeric[] unique, i interval[] unique);
insert into t values ('{"a": 1.0}', '{-0}', '{1.50}', '{1 day}');
insert into t (j) values ('{"a": 1}'); insert into t (f) values ('{0}');
insert into t (n) values ('{1.5}'); insert into t (i) values ('{24:00}');
insert into t (n) values ('{1.500}') on conflict (n) do nothing;
create table u (j jsonb references t (j) on delete cascade); insert into u values ('{"a": 1.00}');
delete from t; table u; drop table t, u;

create table t (a numeric); create unique index on t (a); alter table t alter a type text;
insert into t select 'x' || chr(g) from generate_series(33, 126) g; drop table t;

create temp table t (a int primary key, b int); create unique index on t (b); insert into t values (1, 1), (2, 2);
alter table t alter a type int using 1; alter table t alter b type int using 1; table t; drop table t;

-- The columns of a copy have other numbers.
create table t (x int, a int, b int, c int); create unique index on t (a) where b = 1; alter table t drop x;
create table u (like t including all); insert into u values (1, 1, 0), (1, 1, 0);
insert into u values (2, 0, 1), (2, 0, 1); drop table t, u;

-- Many rows pass through NULL in the store.
create table t (a int, gone text); create unique index on t (a) where gone is null;
insert into t select 1, 'x' from generate_series(1, 100); update t set gone = repeat('y', 1000); drop table t;

-- What is computed from a volatile value is computed from that very one.
create table t (g int generated always as (id * 2) stored, id serial, x int); create unique index on t ((g + 1));
insert into t (x) values (1), (2); insert into t (id) values (default), (default); insert into t (id) values (1);
update t set id = default where x = 1; insert into t (id) select nextval('t_id_seq');
insert into t (id) values (2) on conflict ((g + 1)) do update set id = default; select * from t order by id;
insert into t (g) values (null); update t set g = null; drop table t;
create table t (id int generated always as identity); update t set id = 1; update t set id = default;
