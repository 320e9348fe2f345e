-- GIN, GiST and BRIN indexes are checked, recorded and shown, and change no result.

create table docs (id int primary key, meta jsonb, tags text[], made timestamptz, host inet, body json, title varchar(9));
insert into docs (id, meta, tags) values (1, '{"a": [1]}', '{x,y}'), (2, '{"a": [2]}', '{y}');
create index on docs using gin (meta);
create index docs_path on docs using gin (meta jsonb_path_ops, tags) with (fastupdate = off, gin_pending_list_limit = 128);
create index on docs using gin ((meta -> 'a'), (body::jsonb) pg_catalog.jsonb_ops) where id > 0;
create index docs_made on docs using brin (made, title, id int4_minmax_multi_ops (values_per_range = 16))
  with (pages_per_range = 32, autosummarize);
create index docs_host on docs using gist (host inet_ops) with (fillfactor = 70);
create index if not exists docs_host on docs using gist (host inet_ops);
select indexname, indexdef from pg_indexes where tablename = 'docs' order by 1;
select c.relname, a.amname, c.reloptions from pg_class c join pg_am a on a.oid = c.relam where relname like 'docs_%' order by 1;
select opcname from pg_opclass o, pg_index i where o.oid = i.indclass[0] and i.indexrelid = 'docs_path'::regclass;
select id from docs where meta @> '{"a": [2]}' and tags && '{y}';
update docs set meta = '{}' where id = 1; select id, meta from docs order by meta;

create unique index on docs using gin (meta);
create index on docs using gin (meta desc);
create index on docs using gin (meta nulls first);
create index on docs using gin (meta) include (id);
create index on docs using gin (body);
create index on docs using gin (id);
create index on docs using gist (title);
create index on docs using gin (title gin_trgm_ops);
create index on docs using gin (tags jsonb_ops);
create index on docs using gin (meta jsonb_ops (siglen = 8));
create index on docs using gin (meta) with (fillfactor = 70);
create index on docs using gin (meta) with (fastupdate = maybe);
create index on docs using brin (id) with (pages_per_range = 0);
create index on docs using brin (id) with (pages_per_range = many);
create index on docs using brin ((random()));

create table copies (like docs including indexes);
alter table copies rename meta to facts;
alter table copies alter made type date;
alter table copies alter tags type text;
alter table copies drop tags;
select indexdef from pg_indexes where tablename = 'copies' order by 1;
alter index docs_path rename to docs_paths; comment on index docs_paths is 'kept';
select pg_get_indexdef('docs_paths'::regclass), obj_description('docs_paths'::regclass), pg_relation_size('docs_paths') >= 0;
reindex index docs_paths; drop index docs_paths; truncate docs; drop table docs, copies;
