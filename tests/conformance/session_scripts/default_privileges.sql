create role maker;
create role viewer;
create role helper;
create schema shop authorization maker;
grant usage on schema shop to public;
grant create on schema public to maker;
create view defaults as select pg_get_userbyid(defaclrole)::text as role, nspname, defaclobjtype::text, defaclacl::text
  from pg_default_acl left join pg_namespace n on n.oid = defaclnamespace order by 1, 2, 3;
create view given as select name, acl is null as usual, array(select unnest(acl)::text order by 1) from (
  select relname, relacl, relowner from pg_class union all select proname, proacl, proowner from pg_proc where oid > 16383
  union all select typname, typacl, typowner from pg_type where typtype = 'e'
  union all select nspname, nspacl, nspowner from pg_namespace where nspname !~ '^pg_'
) o (name, acl, owner) where pg_get_userbyid(owner) in ('maker', 'helper') order by 1;
grant select on defaults, given to public;

-- Only later objects of that role, in that schema.
set role maker;
create table shop.earlier (id int);
create view shop.replaced as select 1 as one;
create function shop.kept() returns int language sql as 'select 1';
alter default privileges in schema shop grant select on tables to viewer;
alter default privileges grant insert, update, insert on tables to viewer, group helper with grant option;
alter default privileges in schema shop, public for user current_user grant all privileges on sequences to public;
alter default privileges revoke execute on routines from public cascade;
alter default privileges in schema shop grant execute on functions to viewer;
alter default privileges in schema shop revoke usage on types from public;
alter default privileges in schema shop grant usage on types to helper;
alter default privileges grant usage on schemas to viewer;
table defaults;
create table shop.later (id serial unique, n int generated always as identity);
create table outside (like shop.later);
create table shop.copied as select 1 as one;
create temporary table passing (id int);
create view shop.shown as select 1 as one;
create or replace view shop.replaced as select 2 as one;
create materialized view shop.stored as select 1 as one;
create sequence counter;
create function shop.opened() returns int language sql as 'select 1';
create function closed() returns int language sql as 'select 1';
create or replace function shop.kept() returns int language sql as 'select 2';
create type shop.mood as enum ('ok');
create type plain as enum ('ok');
alter default privileges revoke all on types from public;
create type hidden as enum ('ok');
reset role;
alter table shop.earlier add n serial;
create table shop.of_another (id int);
alter table shop.of_another owner to maker;
create schema annex authorization maker create table inside (id int) grant delete on inside to viewer;
table given;
drop table passing;
set role viewer;
insert into shop.later default values returning id;
delete from shop.later;
table shop.earlier;
table outside;
select shop.opened();
select closed();
create temporary table typed (a hidden);
grant insert on outside to public;
reset role;
revoke insert on outside from viewer;
revoke select on shop.later from viewer;
grant execute on function closed to public;
alter table shop.copied owner to helper;
table given;

-- A record that is back at the built-in defaults disappears.
alter default privileges for role maker revoke grant option for insert on tables from viewer;
alter default privileges for role maker in schema shop revoke update on tables from viewer;
alter default privileges for role maker grant execute on functions to public;
alter default privileges for role maker in schema public revoke all on sequences from public;
alter default privileges for role maker, helper grant all on types to helper;
table defaults;

-- Transactions.
begin;
alter default privileges for role helper grant select on tables to public;
savepoint one;
alter default privileges for role helper revoke select on tables from public;
rollback to one;
create schema undone authorization helper create table soon (id int);
select has_table_privilege('public', 'undone.soon', 'select');
rollback;
begin read only;
alter default privileges grant select on tables to public;
rollback;
do $$ begin alter default privileges for role helper grant select on sequences to viewer; end $$;
table defaults;

-- Errors.
alter default privileges for role nobody grant select on tables to viewer;
alter default privileges for role public grant select on tables to viewer;
alter default privileges grant select on tables to nobody;
alter default privileges in schema shop, nowhere grant select on tables to viewer;
alter default privileges in schema pg_temp grant select on tables to viewer;
alter default privileges in schema shop grant usage on schemas to viewer;
alter default privileges in schema shop in schema public grant select on tables to viewer;
alter default privileges grant usage on tables to viewer;
alter default privileges grant insert on sequences to viewer;
alter default privileges grant select on functions to viewer;
alter default privileges grant sing on types to viewer;
alter default privileges grant select (id) on tables to viewer;
alter default privileges grant select on tables to public with grant option;
alter default privileges grant select on views to viewer;
alter default privileges for maker grant select on tables to viewer;
alter default privileges;
set role helper;
alter default privileges for role maker grant select on tables to helper;
reset role;
grant maker to helper;
set role helper;
alter default privileges for role maker in schema annex grant select on tables to helper;
reset role;

-- Dependencies.
create role first_one;
create role second_one;
create schema empty;
alter default privileges for role first_one in schema empty grant select on tables to second_one;
alter default privileges for role first_one grant usage on types to second_one, viewer;
drop role first_one;
drop role second_one;
reassign owned by first_one to maker;
alter schema empty rename to vacant;
alter role second_one rename to other_one;
table defaults;
drop schema vacant;
drop schema annex cascade;
drop owned by other_one, viewer;
drop role other_one, viewer;
table defaults;
drop owned by helper;
drop owned by first_one, maker;
drop role first_one, maker, helper;
table defaults;
