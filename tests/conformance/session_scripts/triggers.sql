-- BEFORE and AFTER row triggers. A BEFORE trigger that writes shows in `journal` what it was given.

create table journal (n serial, line text);
create function record_call() returns trigger language plpgsql as $$
begin
  insert into journal (line) values (concat_ws(' ', tg_name, tg_when, tg_op, tg_table_name, tg_argv[0], old, new, pg_trigger_depth()));
  return case when tg_op = 'DELETE' then old else new end;
end $$;
create view calls as select line from journal order by n;

create table drafts (id int primary key, body text not null check (body <> 'bad'), edits int default 0, price numeric(6, 2),
  weight numeric, size int generated always as (length(body)) stored, code char(4));
create function tidy() returns trigger language plpgsql as $$
begin
  if new.body = 'skip' then return null; end if;
  new.body := case new.body when 'void' then null when 'worse' then 'bad' when 'bad' then 'mended' else coalesce(new.body, 'empty') end;
  if tg_op = 'UPDATE' then new.edits := old.edits + 1; end if;
  new.price := new.price * 1.005; new.weight := new.weight + 0.10;
  return new;
end $$;
create trigger m_tidy before insert or update on drafts for each row execute function tidy();
create trigger z_last before insert or update or delete on drafts for each row execute function record_call('z');
create trigger a_first before insert or update on drafts for each row execute procedure record_call('it''s', 2);
create trigger later after insert or update or delete on drafts for each row execute function record_call();
insert into drafts (id, body, price, weight, code) values (1, null, 10, 1.5, 'a'), (2, 'skip', 1, 1, 'b'), (3, 'bad', null, null, null) returning *;
insert into drafts (id, body) values (4, 'fine'), (5, 'void');
insert into drafts (id, body) values (4, 'worse');
insert into drafts (id, body) values (4, 'fine'), (1, 'again');
update drafts set body = case id when 1 then 'longer' else 'skip' end where id = 1 returning id, edits, size, price, weight, code;
update drafts set body = 'skip' where id = 1;
update drafts d set body = v.word from (values (3, 'joined', 1.50), (3, 'joined', 1.50)) v (id, word, fee) where v.id = d.id returning d.edits, v.*;
delete from drafts where id = 3 returning *;
table calls; truncate journal;

-- ON CONFLICT sees the row as the BEFORE INSERT triggers have left it.
insert into drafts (id, body) values (1, 'bad'), (6, 'new'), (7, 'skip') on conflict (id) do update set body = excluded.body || excluded.size returning id, body, edits, size;
insert into drafts (id, body) values (1, 'x'), (8, 'y'), (8, 'z') on conflict do nothing returning id;
insert into drafts (id, body) values (1, 'x') on conflict (id) do update set body = 'y' where false;
insert into drafts (id, body) values (9, 'x'), (9, 'y') on conflict (id) do update set body = 'z';
table calls; truncate journal;
drop trigger z_last on drafts; drop trigger a_first on drafts;

-- Views and WITH.
create view short_drafts as select id, body as words, edits from drafts where id < 7;
update short_drafts set words = 'seen' where id = 6 returning *;
insert into short_drafts (id) values (2) returning *;
with changed as (update drafts set body = 'with' where id = 2 returning id, edits) select c.*, d.body from changed c join drafts d using (id);
with gone as (delete from drafts where id = 8 returning id), made as (insert into drafts (id) select id + 10 from gone returning id, body) table made;
insert into drafts (id, body) values (20, 'a'), (21, 'b') returning id, (select count(*) from drafts);
table calls; truncate journal;

-- Disabled triggers, and the replication role.
alter table drafts disable trigger m_tidy; update drafts set body = 'raw' where id = 2 returning edits;
alter table drafts disable trigger user; update drafts set body = 'quiet' where id = 2;
alter table drafts enable always trigger m_tidy, enable replica trigger later; update drafts set body = 'origin' where id = 2 returning edits;
set session_replication_role = replica; update drafts set body = 'replica' where id = 2 returning edits; reset session_replication_role;
table calls; truncate journal;

-- Changing the table's definition fires nothing.
alter table drafts enable trigger all, add stamp float8 default random(), drop code;
drop view short_drafts; alter table drafts alter edits type bigint;
update drafts set body = 'altered' where id = 2 returning id, edits, size;
select count(*) from journal; truncate journal; drop table drafts cascade;

-- UPDATE OF and WHEN, with AFTER triggers alone.
create table stock (id int primary key, amount numeric(5, 1) not null, note text, twice numeric generated always as (amount * 2) stored);
create trigger of_amount after update of amount on stock for each row execute function record_call();
create trigger of_twice after update of twice on stock for each row execute function record_call();
create trigger differs after update on stock for each row when (old.* is distinct from new.*) execute function record_call();
create trigger large after insert on stock for each row when (new.amount > 9.5) execute function record_call();
insert into stock values (1, 9.5), (2, 10);
update stock set amount = amount where id = 1; update stock set note = 'n' where id = 1;
insert into stock values (1, 3), (3, 30) on conflict (id) do update set amount = stock.amount;
table calls; truncate journal;
create function fill_amount() returns trigger language plpgsql as 'begin new.amount := 1; return new; end';
create trigger filled before insert on stock for each row when (new.amount is null) execute function fill_amount();
insert into stock values (4, null), (5, 2) returning *;
select tgname, tgtype, tgenabled, tgnargs, tgattr, pg_get_triggerdef(oid), pg_get_triggerdef(oid, true) from pg_trigger where tgrelid = 'stock'::regclass order by 1;
select trigger_name, event_manipulation, event_object_table, action_order, action_condition, action_statement, action_timing from information_schema.triggers order by 1, 2;
select trigger_name, event_object_column from information_schema.triggered_update_columns order by 1;
select relhastriggers, pg_trigger_depth() from pg_class where relname in ('stock', 'journal') order by relname;

-- A BEFORE trigger sees the earlier rows of its statement, an AFTER trigger all of them. Keys are checked after it.
create table tags (id serial primary key, name text, slug text unique, seen int);
create unique index on tags (upper(name));
create function slugify() returns trigger language plpgsql as $$
begin new.slug := lower(trim(new.name)); new.seen := (select count(*) from tags); return new; end $$;
create trigger slugged before insert or update on tags for each row execute function slugify();
insert into tags (name) values ('A'), ('B'), ('C') returning *;
update tags set name = ' a' where id = 2;
update tags set name = 'D ' where id = 2; select * from tags order by 1;
insert into tags (name) values (' d') on conflict (slug) do update set name = 'E' returning *;

-- A trigger's writes are undone with their statement.
create function refuse() returns trigger language plpgsql as $$
begin insert into journal (line) values ('lost'); if new.id = 3 then raise exception 'not %', new.id; end if; return null; end $$;
create trigger refused after update on tags for each row execute function refuse();
update tags set name = name;
begin; update tags set name = name where id = 1; savepoint s; update tags set name = name; rollback to s; commit;
table calls; truncate journal; drop trigger refused on tags;

-- Recursion.
create table steps (n int primary key, depth int);
create function next_step() returns trigger language plpgsql as $$
begin insert into steps values (new.n + 1, pg_trigger_depth()); return null; end $$;
create trigger stepping after insert on steps for each row when (pg_trigger_depth() < 3) execute function next_step();
insert into steps values (1, 0); select * from steps order by 1;
create or replace trigger stepping after insert on steps for each row execute function next_step();
insert into steps values (10, 0); select count(*) from steps;
create function meddle() returns trigger language plpgsql as $$
begin update steps set depth = -1 where n = old.n; return old; end $$;
create trigger meddling before delete on steps for each row execute function meddle();
delete from steps where n = 1;

-- A trigger may change other rows of its table, but not the table itself.
create table cards (id int primary key, main bool, gone bool);
create unique index on cards (main) where main;
create function only_main() returns trigger language plpgsql as $$
begin update cards set main = false where main and id <> new.id; return new; end $$;
create trigger one_main before insert or update on cards for each row when (new.main) execute function only_main();
insert into cards values (1, true), (2, true), (3, true); update cards set main = true where id = 1;
insert into cards values (3, false), (4, false) on conflict (id) do update set gone = false returning id, xmax = 0;
create function soft_delete() returns trigger language plpgsql as 'begin update cards set gone = true where id = old.id; return null; end';
create trigger softly before delete on cards for each row execute function soft_delete();
delete from cards where id > 2 returning *; select * from cards order by 1;
create function run_argument() returns trigger language plpgsql as 'begin execute tg_argv[0]; return coalesce(new, old); end';
create trigger running before insert on cards for each row execute function run_argument('truncate cards');
insert into cards values (5);
create or replace trigger running after insert on cards for each row execute function run_argument('alter table cards add more int');
insert into cards values (5);
create or replace trigger running before insert on cards for each row execute function run_argument('create table made ()');
insert into cards values (5); select count(*) from made;
