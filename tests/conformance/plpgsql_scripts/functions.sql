create table cats (id int primary key, name text);
create function pg_temp.try_it(out made cats, out trouble text) language plpgsql as $$ begin
  insert into cats values (1, 'tom') returning * into made;
exception when unique_violation then get stacked diagnostics trouble = pg_exception_detail; end $$;
select * from pg_temp.try_it();
select (t.made).name, t.trouble from pg_temp.try_it() t;
create function sum_of(a int, int, inout c int default 5) language plpgsql as $$
declare b alias for $2; begin c := sum_of.a + b + $3; $1 := 0; end $$;
select sum_of(1, 2), sum_of(1, 2, 3), sum_of(null, 1);
create function factorial_of(n int) returns numeric language plpgsql immutable as $$
begin if n <= 1 then return 1; end if; return n * factorial_of(n - 1); end $$;
select factorial_of(n) from generate_series(0, 12, 4) n;
create function evens(top int) returns setof int language plpgsql as $$ begin
  for i in 2..top by 2 loop return next i; end loop;
  return query select 100; return query execute 'select $1' using top; return; return next 0;
end $$;
select * from evens(4);
create function named() returns table (id int, label text) language plpgsql as $$ begin
  id := 0; return next; label := 'x'; return next;
  return query select c.id, c.name from cats c; raise notice '%', found;
end $$;
select * from named();
create function all_cats() returns setof cats language plpgsql as $$ declare c cats; begin
  for c in select * from cats loop c.name := upper(c.name); return next c; end loop; return query table cats;
end $$;
select * from all_cats();
create function one_cat(wanted int) returns cats language plpgsql as $$
declare c record; begin select * into c from cats where id = wanted; return c; end $$;
select * from one_cat(1);
select * from one_cat(2);
create function name_of(c cats) returns text language plpgsql as $$ begin return c.name; end $$;
select name_of(c) from cats c;
create function nothing() returns void language plpgsql as $$ begin end $$;
select nothing();
create function forgetful() returns int language plpgsql as $$ begin end $$;
select forgetful();
create function miscast() returns int language plpgsql as $$ begin return 'x'::text; end $$;
select miscast();
create function misshapen() returns table (a int, b text) language plpgsql as $$ begin return query select 1, 2; end $$;
select * from misshapen();
create function narrow() returns setof cats language plpgsql as $$ begin return query select 1; end $$;
select * from narrow();
create function failing(a int, b text) returns int language plpgsql as $$
declare t text;
begin
  get diagnostics t = pg_context;
  raise notice '%', split_part(t, E'\n', 1);
  raise 'failed with %', a;
end $$;
create function calling() returns int language plpgsql as $$
begin
  perform failing(1, 'b');
end $$;
select calling();
do $$ begin perform calling(); exception when raise_exception then raise notice '%', sqlerrm; end $$;
create function add_cat(wanted int) returns bool language plpgsql as $$
begin insert into cats values (wanted); return true; exception when unique_violation then return false; end $$;
select n, add_cat(n % 3) from generate_series(1, 4) n;
select id from cats order by id;
create function slug(title text) returns text language plpgsql immutable strict as $$ begin
  return trim(both '-' from regexp_replace(lower(title), '[^a-z0-9]+', '-', 'gi'));
end $$;
select slug(' Hello, World! '), slug(null);
create function short_id(size int default 8, alphabet text default 'abcd') returns text language plpgsql as $$
declare id text := ''; letters text[] := regexp_split_to_array(alphabet, ''); bytes bytea; mask int;
begin
  mask := (2 << cast(floor(log(length(alphabet) - 1) / log(2)) as int)) - 1;
  loop
    bytes := decode(md5(id), 'hex');
    for i in 0..3 loop
      id := id || letters[(get_byte(bytes, i) & mask) + 1];
      if length(id) = size then return id; end if;
    end loop;
  end loop;
end $$;
select short_id(), short_id(size => 3);
