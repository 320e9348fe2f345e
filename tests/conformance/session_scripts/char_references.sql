-- Foreign keys between char(n) and varchar or text.

create table folk (id varchar(8) primary key);
create table keys (id char(6) primary key, owner char(6) references folk on update cascade on delete set null);
create table doors (name text, key_id varchar(8) references keys on update cascade on delete cascade);
insert into folk values ('ann'), ('bob '), ('sixsix');
insert into keys values ('k1', 'ann'), ('k2  ', 'sixsix'), ('k3', 'ann  ');
insert into keys values ('k4', 'bob');
insert into keys values ('k4', 'bob ');
insert into doors values ('front', 'k1'), ('back', 'k2');
insert into doors values ('side', 'k9');
update folk set id = 'anne' where id = 'ann';
update folk set id = 'much too' where id = 'anne';
update keys set id = 'k7' where id = 'k1';
select name, key_id, length(key_id) from doors order by 1;
delete from folk where id = 'sixsix'; select * from keys order by 1;
delete from keys where id = 'k2'; select * from doors;

create table notes (key_id text, owner char(3)); insert into notes values ('k7', 'bob');
alter table notes add foreign key (key_id) references keys;
alter table notes add foreign key (owner) references folk;
delete from keys where id = 'k3'; delete from doors; delete from keys;
alter table folk alter id type text; alter table keys alter id type varchar(6);
insert into notes values ('k7', null); insert into notes values ('k8', null);
drop table notes, doors, keys, folk;
