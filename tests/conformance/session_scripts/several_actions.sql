-- Several actions in one ALTER TABLE.

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t add d int default 1, alter d set default 2, add e serial; insert into t values (3);
select * from t order by 1; commit; select * from t order by 1; drop table t;

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t add d int generated always as (a * 2) stored, alter d drop expression;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t add d varchar(2) default 'abc';
select * from t order by 1; commit; select * from t order by 1; drop table t;

create table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter b set default '1'; alter table t alter b drop default, alter b type int using b::int;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t add d int default 1, alter d set default 2, add e serial; insert into t values (3);
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t add d int generated always as (a * 2) stored, alter d drop expression;
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t add d varchar(2) default 'abc';
select * from t order by 1; commit; select * from t order by 1; drop table t;

create temp table t (id int primary key, a int, b text); insert into t values (1, 10, '01');
begin; insert into t values (2, 20, '02');
alter table t alter b set default '1'; alter table t alter b drop default, alter b type int using b::int;
select * from t order by 1; commit; select * from t order by 1; drop table t;
