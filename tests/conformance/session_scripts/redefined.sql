-- Definitions that meet each other.

create table t (a int, b int, c int); insert into t values (1, 2, null);
alter table t alter a type text, add d int default 4; table t;
alter table t drop b, alter a type int using b; table t;
alter table t drop c, alter d type numeric, add e int; table t;
alter table t drop e, alter e drop not null; alter table t alter e set default 1, add e int; drop table t;

create table t (b numeric check (b <> '1.004'), v varchar(4) check (v <> '01'), z timetz);
create index on t (b) where b <> '1.004'; create index on t (lower(z::text));
alter table t alter b type int, alter v type int using v::int; insert into t values (1, 1); drop table t;

create table t (a int default 5); insert into t values (1);
create temp table t as select * from t; table t; drop table t;
create temp table t (like t); insert into t (a) values (1); drop table t;
create view v as table t; create table u (like v); update v set a = default; table t;
begin; insert into u values (1); declare k cursor for select a from t, generate_series(1, 3000); fetch 1 from k;
alter table u alter a type text; fetch 1 from k; commit; table u; drop table t, u cascade;

create table t (a int unique deferrable, b int, g int generated always as (b) stored);
alter table t add constraint k unique (a); alter table t add foreign key (b) references t (a);
alter table t drop constraint k; alter table t add foreign key (g) references t (a) on update cascade; drop table t;

begin; create temp table t (a serial primary key) on commit drop; create view v as table t;
create temp table u (a int references t, b int default nextval('t_a_seq')); commit;
insert into u values (1); table u; table v;
create temp table t (a int primary key) on commit delete rows; create temp table w (a int references t);

create table g (a int, b int generated always as (a) stored); insert into g values (1);
alter table g alter b type bigint using 5; alter table g alter b type numeric; table g;
