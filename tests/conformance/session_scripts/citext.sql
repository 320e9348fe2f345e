-- The type citext compares without regard to case, and keeps the case that it was given.

select 'a'::citext; create extension citext;
create table users (id int primary key, email citext not null unique, nick public.citext default 'None', tags citext[]);
insert into users values (1, 'Ann@Example.org', 'ÄNNE', '{A,b}'), (2, 'bob@example.org', 'änne', '{a,B}'), (3, 'Cy@x', 'Zed', '{c}');
insert into users values (4, 'ANN@example.ORG');
insert into users values (4, 'dee@x'), (5, 'DEE@x') on conflict (email) do update set id = 9;
insert into users values (4, 'BOB@example.org', 'b') on conflict (email) do update set nick = excluded.nick returning *;
insert into users values (4, 'cy@X'), (5, 'dee@x'), (6, 'Dee@x') on conflict do nothing returning *;
update users set email = 'CY@X' where email = 'cy@x' returning *; update users set email = 'dee@X' where id = 1;
update users set nick = 'änne' where id = 2;
select id from users where email = 'ann@example.ORG'; select id from users where email = 'ann@example.ORG'::text;
select id from users where email = 'ann@example.ORG'::varchar; select id from users where email <> 'cy@x' order by 1;
select email from users where email > 'B' and email <= 'cy@x' order by email desc; select email from users order by email;
select id from users where email between 'a' and 'c' order by 1;
select id from users where email in ('cy@x', 'DEE@X') order by 1; select id from users where email not in ('cy@x') order by 1;
select id from users where email = any ('{cy@x}'); select id from users where email = any (array['cy@x']);
select id from users where email in (select 'cy@x'::citext); select id from users where 'A' = any (tags) order by 1;
select id from users where nick is not distinct from 'äNNe' order by 1;
select id, email like 'ann%', email not like '%EXAMPLE%', email ilike 'B%', email ~ '^c', email !~ 'ORG$', email like 'c%'::text,
  email::text like 'c%', email similar to 'c%' from users order by 1;
select lower(nick), count(*) from users group by nick order by nick; select count(distinct nick), count(distinct tags) from users;
select count(*) from (select distinct nick from users) d; select distinct on (nick) id from users order by nick, id;
select count(*) from (select nick from users union select 'ZED') u;
select count(*) from (select nick from users intersect select 'ZED') u;
select count(*) from (select nick from users except all select 'ZED') u;
select min(email), max(email), pg_typeof(max(email)), array_agg(email order by email) from users;
select string_agg(email, ' ' order by email), string_agg(email::text, ' ' order by email) from users;
select id, rank() over (order by nick), count(*) over (partition by nick), max(email) over (order by id) from users order by 1;
select a.id, b.id from users a join users b using (nick) where a.id < b.id;
select greatest('a'::citext, 'B'), least('a'::citext, 'B'), nullif('a'::citext, 'A'), case 'a'::citext when 'A' then 1 end,
  pg_typeof(coalesce('a'::citext, 'b')), pg_typeof('a'::citext || 'b'), row('a'::citext, 1) = row('A'::citext, 1);
select tags @> '{B}', tags = '{A,B}', array_position(tags, 'B'), array_remove(tags, 'a') from users where id = 1;
select length(email), upper(email), strpos(email, 'EXAMPLE'), replace(email, 'E', '.'), replace(email, '.ORG', ''),
  split_part(email, 'X', 2), split_part(email, '@', 3), translate(email, 'a', '4'), regexp_replace(email, 'a', '-', 'g'),
  regexp_replace(email, 'a', '-', 'c'), regexp_match(email, 'EX(.)'), regexp_split_to_array(email, 'E'),
  to_jsonb(email), json_build_object(email, tags), concat(email, 1), format('%L', email), email::varchar(3), email::char(2)
from users where id = 1;
select * from regexp_split_to_table('aXbxc'::citext, 'x'); select regexp_matches('aA'::citext, 'a', 'g');
select 1::citext, '12'::citext::int, true::citext, 'a  '::char(3)::citext, '{a}'::text[]::citext[] = '{A}';
select 'a'::citext(3); select 'a'::citext = 1;
prepare by_email as select id from users where email = $1; execute by_email('cy@x');

create table posts (id int primary key, author citext references users (email) on update cascade on delete cascade);
insert into posts values (1, 'cy@x'), (2, 'ANN@EXAMPLE.ORG'); insert into posts values (3, 'nobody');
select p.id, u.email from posts p join users u on u.email = p.author order by 1;
update users set email = 'Cyril@x' where id = 3; select * from posts order by 1;
update users set email = 'CYRIL@x' where id = 3; select * from posts order by 1;
delete from users where id = 1; select * from posts;
create table codes (code citext primary key); create table uses (code citext references codes);
begin; insert into codes values ('Ab'); insert into uses values ('aB'); select * from codes where code = 'AB'; commit;
delete from codes; update codes set code = 'AB'; insert into codes values ('ab');

create table old (id int primary key, name varchar(9) unique); insert into old values (1, 'Eve'), (2, 'eve');
alter table old alter name type citext; delete from old where id = 2; alter table old alter name type citext;
insert into old values (3, 'EVE'); alter table old alter name type text; insert into old values (3, 'EVE');
delete from old where id = 3; create unique index on old ((name::citext)); insert into old values (3, 'EVE') on conflict do nothing;
create unique index partly on users (nick) where email <> 'Dee@x'; insert into users values (7, 'e@x', 'ZED');
create index on users (email citext_ops);

create view named as select email, 'x'::citext as x from users where email = 'CYRIL@X' and nick like 'z%';
alter table users add check (email <> 'root'); insert into users values (8, 'Root');
select format_type(atttypid, atttypmod) from pg_attribute where attrelid = 'users'::regclass and attnum > 0 order by attnum;
select data_type, udt_schema, udt_name, column_default from information_schema.columns where table_name = 'users' order by ordinal_position;
select typname, typcategory, typtype, typelem::regtype from pg_type where typname like '%citext' order by 1;
select 'citext'::regtype, to_regtype('public.citext[]'), pg_get_viewdef('named');
set search_path = ''; select * from public.named; select pg_get_viewdef('public.named'); select 'a'::citext;
select pg_get_constraintdef(oid) from pg_constraint where conname = 'users_email_check';
reset search_path;

create table flags (name text check (name::citext <> 'none')); insert into flags values ('NONE');
drop table users, posts, codes, uses, old cascade; drop extension citext cascade; insert into flags values ('NONE');
