-- Foreign keys that reference a unique index, which is how Prisma declares a unique column.

create table teams (id int primary key, slug text, region int, code int);
create table members (id int primary key, team text, code int, region int);
insert into teams values (1, 'red', 1, 10), (2, 'blue', 1, 20), (3, 'green', 2, 10);
insert into members values (1, 'red', 10, 1), (2, 'gone', null, null);
create unique index some_slugs on teams (slug) where id > 0;
create unique index lower_slugs on teams (lower(slug));
create index plain_slugs on teams (slug);
alter table members add foreign key (team) references teams (slug);
drop index some_slugs, lower_slugs, plain_slugs;
create unique index slugs on teams (slug desc);
create unique index later_slugs on teams (slug);
create unique index places on teams (region, code);
alter table members add foreign key (team) references teams (slug);
delete from members where id = 2;
alter table members add foreign key (team) references teams (slug) on update cascade on delete set null;
alter table members add constraint placed foreign key (code, region) references teams (code, region);
alter table members add foreign key (code) references teams (code);

insert into members values (3, 'pink', null, null);
insert into members values (3, 'blue', 20, 2);
insert into members values (3, 'blue', 10, 2);
insert into teams values (4, 'red', 9, 9);
update teams set slug = 'crimson' where id = 1;
update teams set code = 11 where id = 3;
delete from teams where id = 3;
delete from teams where id = 2;
select * from members order by id;
truncate teams;

select conname, conindid::regclass, pg_get_constraintdef(oid) from pg_constraint where conrelid = 'members'::regclass and contype = 'f' order by 1;
select constraint_name, unique_constraint_schema, unique_constraint_name from information_schema.referential_constraints order by 1;
select column_name, position_in_unique_constraint from information_schema.key_column_usage where constraint_name = 'placed' order by 1;

-- The foreign key depends on the oldest index, also once there is a constraint.
drop index later_slugs;
drop index slugs;
alter table teams add constraint slug_key unique (slug);
drop index slugs;
alter table teams drop constraint slug_key;
alter index slugs rename to team_slugs;
drop index team_slugs;
alter table teams drop column slug;
drop table teams;
drop index team_slugs cascade;
insert into members values (4, 'pink', null, null);
alter table members drop constraint placed;
drop index places;

-- All in one transaction, with a reference to the same table.
begin;
create table parts (id int primary key, serial_no text, within text);
create unique index serials on parts (serial_no);
insert into parts values (1, 'a', null), (2, 'b', 'a');
alter table parts add foreign key (within) references parts (serial_no) on delete cascade;
create table labels (part text references parts (serial_no) on delete cascade);
insert into labels values ('b');
commit;
insert into labels values ('c');
delete from parts where id = 1;
select (select count(*) from parts), (select count(*) from labels);
drop index serials;
drop table parts, labels;
