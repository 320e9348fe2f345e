do $$ begin create type mood as enum ('low', 'high'); exception when duplicate_object then null; end $$;
do $$ begin create type mood as enum ('low', 'high'); exception when duplicate_object then null; end $$;
do $$ begin
  if not exists (select 1 from pg_type t join pg_namespace n on t.typnamespace = n.oid
                 where t.typname = 'Theme' and n.nspname = current_schema()) then
    execute 'create type "Theme" as enum (''dark'', ''light'')';
  end if;
end $$;
create table people (id serial primary key, name text, slug text unique, mood mood, moods mood[], updated_at timestamp);
do $$ declare m mood := 'low'; ms mood[]; p people; begin
  ms[1] := m; ms[2] := 'high'; p.mood := 'high'; p.moods := ms;
  foreach m in array ms loop case m when 'low' then raise notice 'is %', m; else null; end case; end loop;
  raise notice '% % %', p, to_jsonb(p), p.mood > m;
  m := 'other';
end $$;
do $$ begin
  if not exists (select from information_schema.columns where table_name = 'people' and column_name = 'age') then
    alter table people add column age int;
    update people set age = 0;
    create index if not exists people_age on people (age);
    comment on column people.age is 'in years';
  end if;
  begin alter table people add column age int; exception when duplicate_column then raise notice '%', sqlerrm; end;
  begin alter table people rename column gone to x; exception when undefined_column then raise notice '%', sqlerrm; end;
  begin drop table gone; exception when undefined_table then raise notice '%', sqlerrm; end;
  drop table if exists gone;
end $$;
create function set_updated_at() returns trigger as $$ declare _new record; begin
  _new := new; _new."updated_at" = current_timestamp; return _new;
end; $$ language 'plpgsql';
create function manage_updated_at(_tbl regclass) returns void as $$ begin
  execute format('create trigger stamp before update on %s for each row execute procedure set_updated_at()', _tbl);
end; $$ language plpgsql;
select manage_updated_at('people');
create function unique_slug() returns trigger language plpgsql as $$
declare base text := lower(regexp_replace(new.name, '\W+', '-', 'g')); n int := 1; taken bool;
begin
  new.slug := base;
  loop
    execute format('select exists (select 1 from %I.%I where slug = $1)', tg_table_schema, tg_table_name)
      into taken using new.slug;
    exit when not taken;
    n = n + 1; new.slug = base || '-' || n;
  end loop;
  return new;
end $$;
create trigger slugged before insert on people for each row execute function unique_slug();
insert into people (name, mood) values ('Ann Lee', 'low'), ('Ann Lee', 'high'), ('Bo', null) returning slug;
update people set age = id returning updated_at is not null, mood;
create function upsert(_id int, _name text) returns void language plpgsql as $$ begin
  loop
    update people set name = _name where id = _id;
    if found then return; end if;
    begin insert into people (id, name) values (_id, _name); return; exception when unique_violation then end;
  end loop;
end $$;
select upsert(1, 'Al'), upsert(9, 'Cy');
create function with_mood(m mood, variadic ids int[]) returns setof people language plpgsql stable as $$
begin return query select * from people p where p.mood = m and p.id = any (ids) order by p.id; end $$;
select id, name from with_mood('low', 1, 2);
create function pair(a int) returns record language plpgsql as $$ begin return (a, 'x'::text); end $$;
select pair(1), p.* from pair(2) as p(n int, t text);
create function names() returns table (name text, total bigint) language plpgsql as $$ begin
  for name, total in select p.name, count(*) from people p group by 1 order by 1 loop return next; end loop;
end $$;
select * from names();
create function snowflake(out result bigint) language plpgsql as $$ declare epoch bigint := 1300000000000; ms bigint; begin
  select floor(extract(epoch from timestamptz '2020-01-01') * 1000) into ms;
  result := (ms - epoch) << 23; result := result | (nextval('people_id_seq') % 1024);
end $$;
select snowflake();
do $$ declare r record; j jsonb := '{"a": 1, "b": [2, 3]}'; k text; v jsonb; total numeric := 0; begin
  for k, v in select * from jsonb_each(j) loop j := jsonb_set(j, array[k], to_jsonb(jsonb_typeof(v))); end loop;
  create temp table scratch on commit drop as select id, k as label from people where id > total;
  for r in select s, s.id from scratch s order by 2 limit 1 loop raise notice '% % %', j, r, (r.s).label; end loop;
  for r in select * from (values (1, 'a'), (2, 'b')) t(n, s) loop total := total + r.n / 3.0; end loop;
  raise notice '% %', round(total, 2), to_json(r) ->> 's';
  perform setval(pg_get_serial_sequence('people', 'id'), max(id)) from people;
  lock table people in exclusive mode;
  select * into r from people where id = 1 for update;
  if r is not null or r.id is null then raise notice 'never'; end if;
  select * into r from people where id = -1;
  if r is null then raise notice 'none'; end if;
end $$;
do $$ declare p people; q people; begin
  select * into p from people where id = 1;
  q := p; q.name := 'Di';
  raise notice '% % %', q.name, p = q, p <> q;
end $$;
do $$ declare r record; begin
  for r in (select tablename from pg_tables where schemaname = current_schema()) loop
    execute 'truncate table ' || quote_ident(r.tablename) || ' restart identity cascade';
    execute 'drop table if exists ' || quote_ident(r.tablename) || ' cascade';
  end loop;
end $$;
select count(*) from pg_tables where schemaname = 'public';
