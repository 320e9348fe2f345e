create table drafts (id int primary key, body text, code char(3), edits int default 0, updated_at timestamptz);
create table audit (n serial, relation text, operation text, before jsonb, after jsonb, changed jsonb);
create table counters (name text primary key, total int);
create function touch() returns trigger language plpgsql as $$ begin
  if row(new.*) is distinct from row(old.*) then
    new.edits := old.edits + 1; new.updated_at = '2020-01-01'; return new;
  end if;
  return null;
end $$;
create trigger touch before update on drafts for each row execute function touch();
create function record_change() returns trigger language plpgsql as $$
declare entry audit;
begin
  entry.relation := tg_table_schema || '.' || tg_table_name; entry.operation := tg_op;
  entry.before := to_jsonb(old); entry.after := row_to_json(new);
  if tg_op = 'UPDATE' and new is distinct from old then
    select jsonb_object_agg(key, value) into entry.changed from jsonb_each(to_jsonb(new))
    where to_jsonb(old) -> key <> value and key <> all (tg_argv);
  end if;
  insert into audit (relation, operation, before, after, changed)
  values (entry.relation, entry.operation, entry.before, entry.after, entry.changed);
  raise notice '% % % % % % % %', tg_name, tg_when, tg_level, tg_relid::regclass, tg_nargs, tg_argv[0], old, new.id;
  return coalesce(new, old);
end $$;
create trigger audited after insert or update or delete on drafts for each row execute function record_change('edits');
create function count_rows() returns trigger language plpgsql as $$ begin
  case tg_op
    when 'INSERT' then
      insert into counters values (tg_table_name, 1) on conflict (name) do update set total = counters.total + 1;
    when 'DELETE' then update counters set total = total - 1 where name = tg_table_name;
  end case;
  return null;
end $$;
create trigger counted after insert or delete on drafts for each row execute procedure count_rows();
insert into drafts values (1, 'a', 'x'), (2, 'b', null);
update drafts set body = 'b' returning id, edits, code, updated_at;
delete from drafts where id = 2;
select * from audit order by n;
select * from counters;
create table archive (id int, body text, code char(3), edits int, updated_at timestamptz);
create function keep() returns trigger language plpgsql as $$ declare key text; begin
  insert into archive select old.*;
  insert into archive values (old.*);
  execute format('insert into %I select ($1).*', tg_argv[0]) using old;
  execute format('select ($1).%I::text', 'body') into key using old;
  raise notice '% % %', key, new is null, old is not null;
  return old;
end $$;
create trigger kept before delete on drafts for each row execute function keep('archive');
delete from drafts;
select * from archive;
create function broken() returns trigger language plpgsql as $$ begin
  if new.id = 1 then new.missing := 1; elsif new.id = 2 then return row(1, 2); elsif new.id = 3 then return 1; end if;
end $$;
create trigger broken before insert on archive for each row execute function broken();
insert into archive values (1);
insert into archive values (2);
insert into archive values (3);
insert into archive values (4);
select broken();
