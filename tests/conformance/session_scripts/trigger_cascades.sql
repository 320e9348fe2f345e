-- Referential actions fire the triggers of the tables that they change.

create table journal (n serial, line text);
create function record_call() returns trigger language plpgsql as $$
begin
  insert into journal (line) values (concat_ws(' ', tg_when, tg_op, tg_table_name, old, new, pg_trigger_depth()));
  return case when tg_op = 'DELETE' then old else new end;
end $$;
create function count_edit() returns trigger language plpgsql as 'begin new.edits := old.edits + 1; return new; end';
create view calls as select line from journal order by n;

create table people (id int primary key, posts int default 0);
create table posts (id int primary key, author int references people on delete cascade on update cascade);
create table notes (id int primary key, post int references posts on delete cascade,
  writer int references people on delete set null on update cascade, reader int references people on delete set null, edits int default 0);
create trigger counted before update on notes for each row execute function count_edit();
create trigger early before delete on notes for each row execute function record_call();
create trigger late after update of writer or delete on notes for each row execute function record_call();
insert into people values (1), (2), (3), (4);
insert into posts values (10, 1), (20, 2), (40, 4);
insert into notes values (100, 10, 2, null), (200, 20, 3, 3), (400, 40, 4, 1);
update people set id = 5 where id = 2;
delete from people where id = 3;
update people set id = 6 where id = 1;
select * from notes order by 1;
delete from people where id = 1 returning *;
select * from notes order by 1; table calls; truncate journal;

-- A counter that a trigger keeps, also while its row is deleted.
create function count_posts() returns trigger language plpgsql as $$
begin
  update people set posts = posts - 1 where id = old.author;
  update people set posts = posts + 1 where id = new.author;
  return null;
end $$;
create trigger counting after insert or update or delete on posts for each row execute function count_posts();
insert into posts values (21, 5), (22, 5), (41, 4); insert into posts values (23, 5), (99, 99);
update posts set author = 4 where id = 22; select * from people order by 1;
with gone as (delete from people where id = 4 returning id) select count(*) from gone;
select * from people order by 1; select * from posts order by 1; table calls; truncate journal;

-- References are checked after the BEFORE triggers, which may create the parent or change the key.
create function adopt() returns trigger language plpgsql as $$
begin insert into people values (new.author) on conflict do nothing; return new; end $$;
create trigger adopting before insert on posts for each row execute function adopt();
insert into posts values (70, 7); select * from people order by 1;
create function renumber() returns trigger language plpgsql as 'begin new.id := new.id + 100; return new; end';
create trigger renumbering before update on people for each row when (new.posts = 9) execute function renumber();
update people set posts = 9 where id = 7; select * from posts order by 1;

-- Fixtures are loaded in any order, and a parent is replaced without a cascade.
alter table people disable trigger all; alter table posts disable trigger all; alter table notes disable trigger all;
begin; delete from people; insert into posts values (80, 8); insert into people values (8), (5), (107); commit;
alter table people enable trigger all; alter table posts enable trigger all; alter table notes enable trigger all;
select * from people order by 1; select * from posts order by 1; table calls;
insert into notes values (1, 999);
delete from people where id = 8; select * from posts order by 1;
