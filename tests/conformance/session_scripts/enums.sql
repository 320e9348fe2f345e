-- Values, casts and input.
create type mood as enum ('sad', 'ok', 'happy');
create type "Size" as enum ('S', 'M', 'extra large', 'it''s', 'NULL', '');
create type nothing as enum ();
select 'ok'::mood, mood 'sad', cast('happy' as public.mood), null::mood, pg_typeof('S'::"Size");
select 'angry'::mood;
select ' ok'::mood;
select 's'::"Size";
select 'S'::size;
select 'ok'::mood(3);
select 'ok'::mood::text, 'ok'::mood::varchar(1), 'ok'::text::mood, 'ok'::varchar::mood, 'ok'::mood::name, 'ok'::mood || '!';
select 'ok'::mood::int;
select 1::mood;
select 'ok'::mood::"Size";
select 'ok'::mood = 'S'::"Size";
select 'ok'::mood = 'ok'::text;
select 'ok'::mood like 'o%';
select lower('ok'::mood);
select 'ok'::mood union select 'S'::"Size";
select 'ok'::mood < 'happy', 'sad' >= 'ok'::mood, 'ok'::mood between 'sad' and 'happy', 'ok'::mood is distinct from null;
select greatest('ok'::mood, 'happy', null), least('ok', 'sad'::mood), nullif('ok'::mood, 'ok'), coalesce(null, 'ok'::mood);
select enum_range(null::mood), enum_range(null::"Size"), enum_range(null::nothing), enum_first(null::mood), enum_last('ok'::mood);
select enum_range('ok'::mood, null), enum_range(null, 'ok'::mood), enum_range('happy'::mood, 'sad'), enum_range(null::mood, null);
select enum_first(null::nothing);
select unnest(enum_range(null::mood))::text, enum_cmp('ok'::mood, 'sad'), enum_larger('ok'::mood, 'sad'), enum_send('ok'::mood);
select '{sad,NULL,ok}'::mood[], array['ok', 'sad']::mood[], array[]::mood[], '{ok}'::_mood, array['ok'::mood, 'sad'];
select '{sad,bad}'::mood[];
select '{{sad},{ok}}'::mood[]::text[], '{ok}'::text[]::mood[], '{ok}'::mood[]::text, '{ok}'::text::mood[];

-- Tables.
create table person (
  id int primary key, name text, feeling mood not null default 'ok', size "Size", past mood[] default '{sad}',
  check (feeling <> 'sad' or size is null)
);
insert into person values (1, 'a', 'happy', 'M', '{ok,happy}'), (2, 'b', 'sad', null, '{}'), (3, 'c', default, '', default);
insert into person (id, feeling, size) values (4, 'happy', 'it''s') returning *;
insert into person (id, feeling) values (5, 'angry');
insert into person (id, feeling) values (5, 'ok'::text);
insert into person (id, feeling, size) values (5, 'sad', 'extra large');
insert into person (id, feeling) select 5, name::mood from person;
insert into person (id, name) values (5, 'ok'::mood);
insert into person (id, feeling) select 6, 'sad';
select * from person order by feeling desc, id;
select id from person where feeling > 'sad' and feeling in ('ok', 'happy') and feeling <> all ('{ok}') order by 1;
select id from person where feeling = any (array['sad', 'ok']::mood[]) or 'happy' = any (past) order by 1;
select id from person where feeling = any (array['sad', 'ok']);
select id from person where feeling in (select max(feeling) from person) order by 1;
select id from person where feeling::text like 'h%' order by 1;
select min(feeling), max(feeling), count(distinct feeling), min(size), max(past), mode() within group (order by feeling) from person;
select feeling, count(*), array_agg(size order by size), string_agg(feeling::text, ',') from person group by 1 order by 1;
select feeling::text, count(*) from person group by 1 order by 1;
select distinct feeling from person order by feeling;
select distinct on (feeling) feeling, id from person order by feeling desc, id;
select array_agg(distinct feeling), percentile_disc(0.5) within group (order by feeling) from person;
select id, rank() over (order by feeling), lag(feeling) over (order by id), max(feeling) over (order by id) from person order by 1;
select case feeling when 'ok' then size else 'S' end, concat(feeling, size), format('%s %L', feeling, past) from person order by id;
select to_json(feeling), to_jsonb(past), row_to_json(person), person, json_build_object(feeling, size) from person order by id;
select json_agg(feeling order by id), jsonb_object_agg(feeling, 1), json_agg(p order by id) from person p;
select * from json_to_record('{"m": "ok", "ms": ["sad"]}') as r (m mood, ms mood[]);
select past || feeling, past @> '{ok}', past && array[feeling], past[1], array_position(past, 'happy'), array_remove(past, 'ok'),
  array_to_string(past, '+'), array_append(past, 'ok'), cardinality(past) from person order by past, id;
select id from person where (feeling, id) > ('ok', 3) order by 1;
update person set past = array_append(past, feeling), feeling = case when id = 3 then 'happy' else feeling end returning id, feeling, past;
prepare by_mood (mood) as select id from person where feeling = $1 order by 1;
execute by_mood ('happy');
execute by_mood ('angry');

-- Keys and indexes.
create table colour (feeling mood primary key, shades mood[] unique);
insert into colour values ('ok', '{ok,sad}'), ('happy', null);
insert into colour values ('ok', null);
insert into colour values ('sad', '{ok,sad}');
insert into colour values ('ok', null) on conflict (feeling) do update set shades = array[excluded.feeling] returning *;
create table wall (feeling mood references colour on update cascade);
create table door (size "Size" references colour);
insert into wall values ('ok');
insert into wall values ('sad');
delete from colour;
update colour set feeling = 'sad' where feeling = 'ok';
select * from wall join colour using (feeling);
create index by_feeling on person (feeling, id);
create unique index one_sad on person (name) where feeling = 'sad';
create unique index on person (feeling) where id in (1, 4);
create index on person ((feeling::text));
create view glad as select id, feeling, 'sad'::mood, '{ok,happy}'::mood[] as good from person where feeling in ('ok', 'happy');
create table listed (id int primary key, moods mood[] default array['sad', 'ok']::mood[]);

-- New labels and new names change no stored row, default, check, index or view.
alter type mood add value 'meh' before 'ok';
alter type mood add value 'awful' before 'sad';
alter type mood add value 'fine' after 'meh';
alter type mood add value 'great';
insert into person (id, feeling) values (7, 'meh'), (8, 'awful'), (9, 'great'), (10, 'fine');
select id, feeling from person order by feeling, id;
select id from person where feeling < 'ok' order by 1;
alter type mood rename value 'ok' to 'so so';
alter type mood rename value 'sad' to 'ok';
alter type mood rename to temper;
insert into person (id) values (11) returning feeling, past;
insert into person (id, feeling, size) values (12, 'ok', 'S');
insert into person (id, name, feeling) values (12, 'b', 'ok');
select * from person order by feeling, id;
select * from glad order by id;
insert into listed values (1) returning *;
select pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = 'listed'::regclass;
execute by_mood ('so so');
select 'sad'::temper;
select 'ok'::mood;
select pg_get_viewdef('glad'), pg_get_indexdef('one_sad'::regclass);
select pg_get_constraintdef(oid) from pg_constraint where conrelid = 'person'::regclass order by conname;
select column_name, data_type, udt_schema, udt_name, column_default from information_schema.columns
  where table_name = 'person' order by ordinal_position;
select enumlabel, enumsortorder from pg_enum where enumtypid = 'temper'::regtype order by 2;
select typname, typtype, typcategory, typlen, typbyval, typalign, typstorage, typinput, typsend, typelem::regtype, typarray::regtype,
  format_type(oid, null), pg_type_is_visible(oid) from pg_type where typname in ('temper', '_temper', 'Size', '_Size') order by 1;
select attname, atttypid::regtype, attlen, attndims from pg_attribute where attrelid = 'person'::regclass and attnum > 0 order by attnum;
select to_regtype('"Size"[]'), to_regtype('size'), 'public.temper'::regtype, 'temper[][]'::regtype, pg_column_size('ok'::temper);

-- Transactions.
begin;
alter type temper rename value 'happy' to 'merry';
create type passing as enum ('by');
select feeling, 'by'::passing from person where id = 1;
rollback;
select feeling from person where id = 1;
select 'by'::passing;
begin;
alter type temper add value 'gone';
select 'happy'::temper;
select 'gone'::temper;
rollback;
select 'gone'::temper;

-- Schemas.
create schema other;
create type other.temper as enum ('hot');
create type other."Date" as enum ('first');
select 'hot'::other.temper, pg_typeof('hot'::other.temper), 'other.temper[]'::regtype;
select 'cold'::other.temper;
set search_path = other, public;
select 'hot'::temper, 'first'::"Date", pg_typeof(feeling) from person where id = 1;
select pg_get_viewdef('glad');
reset search_path;

-- Replacing a type, as Prisma and TypeORM do.
create type "Role" as enum ('USER', 'GUEST', 'ADMIN');
create table account (id int primary key, role "Role" not null default 'USER', roles "Role"[] default array['USER']::"Role"[], kind text);
insert into account values (1, 'ADMIN', '{USER,ADMIN}', 'USER'), (2, 'GUEST', null, 'ADMIN');
create index on account (role);
create type "Role_new" as enum ('ADMIN', 'USER');
alter table account alter column role type "Role_new";
alter table account alter column role type "Role_new" using (role::text::"Role_new");
alter table account alter column role drop default, alter column roles drop default;
alter table account alter column role type "Role_new" using (role::text::"Role_new");
update account set role = 'USER' where id = 2;
begin;
alter table account alter column role type "Role_new" using (role::text::"Role_new");
alter table account alter column roles type "public"."Role_new"[] using "roles"::"text"::"public"."Role_new"[];
alter table account alter column kind type "Role_new" using kind::"Role_new";
alter type "Role" rename to "Role_old";
alter type "Role_new" rename to "Role";
drop type "Role_old";
alter table account alter column role set default 'USER', add column extra "Role" not null default 'ADMIN';
commit;
insert into account (id) values (3);
select * from account order by role, id;
alter table account alter column kind type varchar(10);
create table copied as select role, roles, kind from account;
select *, pg_typeof(roles) from copied order by 1, 3;
