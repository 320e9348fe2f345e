-- Rows from before a constraint that is NOT VALID may break it; others may not.

create table p (a int primary key); create table t (a int, b int unique); insert into p values (1);
begin; insert into t values (7, -1);
alter table t add constraint f foreign key (a) references p deferrable not valid; commit;
update t set b = -2; begin; update t set b = -3; insert into t values (1, 1); commit;
update t set a = 8 where a = 7; insert into t values (7, 2); delete from p;
begin; set constraints all deferred; insert into t values (1, 3); set constraints all immediate; commit;
begin; set constraints all deferred; insert into t values (9, 4); set constraints all immediate; commit;
alter table t add constraint c check (b > 0) not valid;
alter table t add d int default 1; alter table t alter a type bigint, alter b type bigint;
create unique index on t ((-b));
select convalidated, pg_get_constraintdef(oid) from pg_constraint where conname in ('c', 'f') order by conname;
alter table t validate constraint f; alter table t validate constraint c; alter table t validate constraint t_b_key;
delete from t where a = 7; alter table t validate constraint f, validate constraint c;
select convalidated from pg_constraint where conname in ('c', 'f');

begin; savepoint s; set constraints all deferred; rollback to s; insert into t values (9, 9); rollback;
