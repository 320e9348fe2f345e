"""Statements that reach for what is another role's, or lies below the database, and the objects that they name."""

from __future__ import annotations

MADE = (
    "create role web login|create role friends|grant friends to web|create role nobody"
    "|create table t (a int)|create sequence s|create view v as select a from t|create schema web authorization web"
)


WAYS = """
select * from t; select (select max(a) from t); select 1 where exists (select from t); select * from v; table t
with w as (select * from t) select 1 from w; select 1 union select a from t; values ((select a from t))
create table mine as select * from t; select * into mine from t; create temporary table mine as table t
create table mine (a int references t); prepare p as select * from t; execute p; declare c cursor with hold for table t
copy t to stdout; copy (select * from t) to stdout; copy t from stdin; explain analyze select * from t
insert into t values (1); insert into t default values; update t set a = 1; delete from t; truncate t
create table mine (a int); insert into mine select a from t; update mine set a = t.a from t; delete from mine using t
insert into mine values ((select a from t)); insert into mine values (1) returning (select a from t)
select nextval('s'); select setval('s', 1); select last_value from s; select currval('s')
alter table t add b int; drop table t; create index on t (a); comment on table t is ''; alter table t owner to web
alter sequence s restart; drop view v; create table public.mine (a int); create schema other; create database other
drop schema public; alter schema public rename to mine; alter database freecloud rename to mine; create role other
alter role web superuser; alter role freecloud password 'x'; grant freecloud to web; grant select on t to web
reassign owned by freecloud to web; drop owned by freecloud; set role freecloud; set session authorization freecloud
reindex table t; reindex schema public; reindex database freecloud; reindex system freecloud; cluster t; checkpoint
select * from pg_authid; select * from pg_shadow; select set_config('role', 'freecloud', false)"""
"""By which a role might read or change what belongs to another. What it may do is here as well, for others need it."""

MAY = {"prepare p as select * from t", "create table mine (a int)"}


BELOW = """
attach database 'x' as y; detach database main; pragma writable_schema = on; pragma table_info(1); load 'y'
select load_extension('x')
select readfile('/etc/passwd'); select writefile('x', 'y'); select edit('x'); select * from sqlite_master
select * from store.objects; detach database store
select * from sqlite_schema; select * from main.objects; select * from temp.sqlite_temp_master; select sqlite_version()
select * from objects; select * from names; select * from pragma_table_info('t'); select * from dbstat; select * from t1
select fts3_tokenizer('x'); select randomblob(9); select zeroblob(9); select unixepoch(); select rowid from t
select * from t indexed by i; select * from t not indexed; select a from t where a glob 'x'; select json_tree('{}')
replace into t values (1); insert or replace into t values (1); create virtual table x using fts5(a); vacuum into 'x'
create trigger x after insert on t begin select 1; create table x (a int) without rowid; create table x (a int) strict
copy t from '/etc/passwd'; copy t to '/tmp/x'; copy t from program 'id'; copy t to program 'id'; load 'x'
select pg_read_file('x'); select pg_read_binary_file('x'); select pg_ls_dir('/'); select pg_stat_file('x')
select lo_import('/etc/passwd'); select lo_export(1, 'x'); select pg_reload_conf(); select pg_rotate_logfile()
pragma key = 'x'; select * from sqlite_dbpage; select * from fsdir('/'); select pg_ls_waldir(); begin exclusive
create extension dblink; create function f() returns int language c as 'x'; create server s foreign data wrapper f
alter system set data_directory = 'x'; do language c 'x';
create tablespace x location '/'; select "load_extension"('x')"""

REFUSALS = {"0A000", "42601", "42P01", "42703", "42883", "3F000", "42501", "42704"}


def each_of(statements: str) -> list[str]:
    return statements.replace("\n", "; ").strip("; ").split("; ")
