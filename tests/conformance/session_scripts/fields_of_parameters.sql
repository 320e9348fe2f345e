create table staff (name text, pay int, "Tags" text[], code char(3), "end" date);
create table copies as select * from staff;
insert into staff values ('ada', 3, '{a,b}', 'x', '2020-01-02'), ('bo', null, null, null, null);
create function yearly(staff) returns int language sql as 'select $1.pay * 12';
select yearly(staff), yearly(staff.*) from staff order by name;
select yearly(null);
select yearly(s) from (values (1)) v left join staff s on false;
select yearly(row('cy', 5, null, null, null));
create function forms(int, staff) returns text language sql as
  'select concat_ws(''|'', -$2.pay, $2."Tags"[$1], $2 . pay::text, ($2).pay, $2.code, $2.end, $2."Tags"[1:1])';
select forms(2, staff) from staff order by name;
create function named(s staff) returns text language sql as 'select concat(s.pay, (s).pay, named.s.pay, $1.pay)';
select named(staff) from staff order by name;
select named(null);
create function same(staff) returns staff language sql as 'select $1.*';
select (same(staff)).pay, same(staff) from staff order by name;
select same(null);
create function whole(staff) returns text language sql as 'select concat(yearly($1), row($1.*, 1), to_json($1))';
select whole(staff) from staff order by name;
create function copied(staff) returns bigint language sql as $$
  insert into copies values ($1.*);
  insert into copies select $1.*;
  update copies set pay = $1.pay + 1 where name = $1.name;
  select count(*) from (select $1.pay) q, generate_series(1, $1.pay) where q.pay = 3
$$;
select copied(staff) from staff where pay = 3;
table copies;
create function raised(staff) returns text language plpgsql as $$
declare
  doubled int;
begin
  raise debug '%', $1.name;
  $1.pay := coalesce($1.pay, 0) + 1;
  execute 'select $1.pay * 2' into doubled using $1;
  select $1.pay + doubled into $1.pay;
  return concat($1.name, $1.pay, row($1.*));
end $$;
select raised(staff) from staff order by name;
select raised(null);
create function bracketed(s staff) returns text language plpgsql as 'begin return concat((s).pay, row((s).*), row($1.*)); end';
select bracketed(null), bracketed(staff) from staff order by name;
create function logged() returns trigger language plpgsql as $$ begin
  execute 'insert into copies select $1.*' using new;
  execute 'insert into copies values ($1.*)' using new;
  execute 'insert into copies (name) values ($1.name)' using new;
  return new;
end $$;
create trigger logged after insert on staff for each row execute function logged();
insert into staff values ('cy', 9);
select * from copies where name = 'cy' order by pay;
create function wrong(int) returns int language sql as 'select $1.pay';
create function wrong(int) returns int language sql as 'select abs($1.*)';
create function wrong(staff) returns int language sql as 'select $2.pay';
create function wrong(staff) returns int language sql as 'select $1.pay.more';
prepare wrong(int) as select $1.pay;
