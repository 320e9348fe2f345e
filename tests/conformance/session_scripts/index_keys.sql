-- ADD CONSTRAINT ... USING INDEX, with which migrations turn an index that they built concurrently into a key.

create table items (id int primary key, version int, code text);
create table uses (id int primary key, code text);
insert into items values (1, 1, 'a'), (2, null, 'b');
create unique index codes on items (code);
create unique index versions on items (id, version);
create unique index lowered on items (lower(code));
create unique index some_codes on items (code) where id > 1;
create unique index backwards on items (id, code desc);
create index plain on items (code);
alter table items add unique using index nothing;
alter table items add unique using index uses;
alter table items add unique using index items_pkey;
alter table uses add unique using index codes;
alter table items add unique using index lowered;
alter table items add unique using index some_codes;
alter table items add unique using index backwards;
alter table items add unique using index plain;
alter table items add primary key using index versions;
create table fresh (code text, unique using index codes);
drop index lowered, some_codes, backwards, plain;

alter table uses add foreign key (code) references items (code);
alter table items add unique using index codes;
drop index codes;
alter table items drop constraint codes;
insert into items values (3, 1, 'a');
insert into uses values (1, 'a');
insert into uses values (2, 'z');

alter table items drop constraint items_pkey, add constraint items_pkey primary key using index versions;
update items set version = 1;
begin;
alter table items drop constraint items_pkey, add constraint items_pkey primary key using index versions;
insert into items values (1, 2, 'c');
commit;
insert into items values (1, 2, 'd');
insert into items values (4, null, 'd');
select conname, pg_get_constraintdef(oid) from pg_constraint where conrelid = 'items'::regclass order by 1;
select indexname from pg_indexes where tablename = 'items' order by 1;
