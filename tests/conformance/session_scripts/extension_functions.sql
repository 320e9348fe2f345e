-- The functions and operators of uuid-ossp, pgcrypto and pg_trgm exist where their extension is installed.

select uuid_generate_v4(); select digest('a', 'md5'); select similarity('a', 'b'); select 'a'::text % 'b';
select extname, extversion, extnamespace::regnamespace, obj_description(oid, 'pg_extension') from pg_extension;
create extension if not exists plpgsql with schema pg_catalog;
create schema tools; create extension "uuid-ossp" schema tools; create extension pgcrypto; create extension pg_trgm;
create extension btree_gin;
select extname, extversion, extnamespace::regnamespace, extrelocatable from pg_extension order by 1;
select * from pg_available_extensions where installed_version is not null order by 1;
select proname, pronamespace::regnamespace, prorettype::regtype from pg_proc where proname = 'uuid_generate_v4';
select 'digest(text,text)'::regprocedure, 'similarity'::regproc, to_regproc('tools.uuid_nil'), to_regproc('uuid_nil');
grant execute on function tools.uuid_generate_v4(), digest(text, text) to public;
select setseed(0.5); create table seeded as select gen_random_uuid() as u;
select setseed(0.5); select gen_random_uuid() = u from seeded; drop table seeded;

select uuid_nil(); select tools.uuid_nil(), tools.uuid_ns_dns(), tools.uuid_ns_url(), tools.uuid_ns_oid(), tools.uuid_ns_x500();
select tools.uuid_generate_v3(tools.uuid_ns_dns(), 'bücher.example'), tools.uuid_generate_v5(tools.uuid_ns_url(), '');
select count(distinct tools.uuid_generate_v1()), count(distinct tools.uuid_generate_v4()) from generate_series(1, 50);
select substr(tools.uuid_generate_v1mc()::text, 15, 1), substr(tools.uuid_generate_v4()::text, 15, 1);
set search_path = tools, public;
create table public.users (id uuid primary key default uuid_generate_v4(), other uuid default public.gen_random_uuid(),
  name text, hash bytea generated always as (digest(name, 'sha1')) stored, check (similarity(name, 'root') < 1));
create table public.drawn as select u from uuid_generate_v4() u;
reset search_path; alter schema tools rename to kit;
insert into users (name) values ('Anna Schmidt'), ('Ann Smith'), ('Bob');
insert into users values (kit.uuid_nil(), null, 'ROOT');
select count(distinct id), count(distinct other), min(encode(hash, 'hex')) from users;
select pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = 'users'::regclass order by adnum;
create index on users (kit.uuid_generate_v4());

select a, digest('grün', a), hmac('grün', 'key', a) from unnest('{md5,sha1,SHA224,sha256,sha384,sha512,sha3-256}'::text[]) a;
select digest('\x00ff'::bytea, 'sha256'), hmac('\x00'::bytea, '\x'::bytea, 'md5'), digest(null::text, 'md5');
select digest('a', 'crc'); select hmac('a', 'b', 'crc'); select digest(1, 'md5');
select length(gen_random_bytes(1024)), count(distinct gen_random_bytes(16)) from generate_series(1, 9);
select gen_random_bytes(0); select gen_random_bytes(1025);
select left(gen_salt('bf'), 7), length(gen_salt('BF', 4)), left(gen_salt('bf', 0), 7);
select gen_salt('bf', 3); select gen_salt('bf', 32); select gen_salt('rot13');
select p, crypt(p, '$2a$04$abcdefghijklmnopqrstuv') from unnest(array['', 'pässword', repeat('ü', 40)]) p;
select crypt('a', '$2a$04$short'); select crypt('a', '$2a$03$abcdefghijklmnopqrstuv'); select crypt('a', '');
create table logins (id int primary key, hash text); insert into logins values (1, crypt('secret', gen_salt('bf', 4)));
select hash = crypt('secret', hash), hash = crypt('Secret', hash) from logins where id = 1;

select show_trgm(t) from unnest(array['', 'a', 'Cat, cat_2!', 'Grüße 世界']) t;
select a, b, similarity(a, b), a <-> b, word_similarity(a, b), strict_word_similarity(a, b), a <<-> b, a <->> b, a <<<-> b,
  a <->>> b, a % b, a <% b, a %> b, a <<% b, a %>> b
from unnest(array['word', 'two words', 'Wörter', '', '!', 'ab ab abc', 'sword of words']) a,
  unnest(array['two words', 'word', 'WÖRTERBUCH der wörter', '', 'abc x ab abd ab abc', 'a word in swords of wordsmiths']) b
order by 1, 2;
select name from users where name % 'Anna Smith' order by name <-> 'Anna Smith'; select 7 % 4;
select name from users where name operator(public.%) any ('{Bobby,Zed}');
select show_limit(); set pg_trgm.similarity_threshold = 0.55; show pg_trgm.similarity_threshold;
select name from users where name % 'Anna Smith' order by 1;
select set_limit(0.1); select count(*), show_limit() from users where name % 'Anna Smith';
set pg_trgm.similarity_threshold = 2; reset pg_trgm.similarity_threshold; select show_limit();

create index users_name on users using gin (id, name gin_trgm_ops);
create index users_near on users using gist (lower(name) public.gist_trgm_ops (siglen = 32));
create index on users using gin (name gist_trgm_ops); create index on users using gin (id gin_trgm_ops);
create view near as select name <-> 'x' as far, show_trgm(name) from users where name % 'Bobby';
select indexdef from pg_indexes where tablename = 'users' order by 1; select pg_get_viewdef('near');
set search_path = '';
select indexdef from pg_indexes where tablename = 'users' order by 1; select pg_get_viewdef('public.near');
select * from public.near; select similarity('a', 'b'); select public.similarity('a', 'a');
reset search_path;

alter extension pg_trgm set schema kit; select * from near; select pg_get_viewdef('near');
alter extension pg_trgm set schema public; drop view near; drop index users_near; drop extension btree_gin cascade;
create view odd as select id % 2 from logins; create view alike as select hash % 'a' from logins;
drop extension pg_trgm cascade; drop extension "uuid-ossp" cascade; drop extension pgcrypto cascade;
select relname from pg_class where relnamespace = 'public'::regnamespace order by 1;
select attname, atthasdef from pg_attribute where attrelid = 'users'::regclass and attnum > 0 and not attisdropped order by 1;
insert into users (id, name) values (gen_random_uuid(), 'root'); select digest('a', 'md5');
