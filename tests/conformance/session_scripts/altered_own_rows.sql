-- Columns change under rows that the transaction has written.

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter a type text using '00' || a;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter a type text; alter table t alter a type int using a::int + 1;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter id type numeric using id + 0.50; alter table t alter id type text; select a from t where id = '1.50';
select * from t order by 1; commit; select * from t order by 1; drop table t;

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter b type float8 using b::int; select b / 4 from t order by 1;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
savepoint s; alter table t alter b type int using b::int; rollback to s;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
savepoint s; alter table t add d int default 1; rollback to s; alter table t add e text default '007';
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter a type text using '00' || a;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter a type text; alter table t alter a type int using a::int + 1;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter id type numeric using id + 0.50; alter table t alter id type text; select a from t where id = '1.50';
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter b type float8 using b::int; select b / 4 from t order by 1;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
savepoint s; alter table t alter b type int using b::int; rollback to s;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
savepoint s; alter table t add d int default 1; rollback to s; alter table t add e text default '007';
select * from t order by 1; commit; select * from t order by 1; drop table t;
