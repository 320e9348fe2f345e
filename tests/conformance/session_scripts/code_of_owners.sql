-- Code that a statement runs for another role. Roles belong to the whole server, so this script drops its own.
create role code_owner;
create schema owned authorization code_owner;
set role code_owner;
create table owned.parents (id int primary key);
create table owned.children (parent int references owned.parents on delete cascade);
create table owned.log (moment text, by_owner boolean);
create function owned.note() returns trigger language plpgsql as $$
begin insert into owned.log values (tg_when, current_user = 'code_owner'); return old; end $$;
create trigger first before delete on owned.children for each row execute function owned.note();
create trigger second after delete on owned.children for each row execute function owned.note();
insert into owned.parents values (1);
insert into owned.children values (1);
create materialized view owned.setter as select set_config('search_path', 'owned, pg_catalog', false) with no data;
reset role;
delete from owned.parents;
select * from owned.log order by 1;
refresh materialized view owned.setter;
show search_path;
select current_user = session_user;
reset search_path;
drop materialized view owned.setter;
drop table owned.children, owned.parents, owned.log;
drop function owned.note;
drop schema owned;
drop role code_owner;
