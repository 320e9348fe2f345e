create table items (id int primary key, name varchar(5), price numeric(6, 2), code char(3), tags text[]);
insert into items values (1, 'one', 1.5, 'a', '{x}'), (2, 'two', 2.25, 'bb', null);
do $$ declare a int := 1; b constant text = 'x'; c numeric(5, 1) default a + 0.26; d date; e bool not null := 't';
begin raise notice '% % % % %', a, b, c, d, e; end $$;
do $$ <<top>> declare a int := 1; begin
  declare a int := a + 10; b alias for a; begin b := b + 1; top.a := 5; raise notice '% %', a, top.a; end;
  raise notice '%', a;
end top $$;
do $$ declare n items.name%type := 'abc'; m n%type; p public.items.price%type := 1.239; begin
  raise notice '% % %', n, p, pg_typeof(m);
  m := 'too long';
end $$;
do $$ declare r items%rowtype; s items; begin
  raise notice '% % %', r, r.id, r is null;
  r.id := 7.6; r.code := 'z'; r.price := '3';
  s := r; s.name = 12;
  raise notice '% % % [%]', r, s, to_jsonb(s), r.code;
  insert into items values (s.*);
  s.id := 9;
  insert into items select s.*;
  s := row(3, 'x');
  raise notice '% %', s, (s).name;
  s := null;
  raise notice '% %', s, s.id;
end $$;
select * from items order by id;
do $$ declare r record; begin
  select id, name into r from items where id = 1; raise notice '% %', r, r.name;
  select price as name into r from items where id = 2; r.name := 1.005; raise notice '% %', r, r.name + 1;
  select id into r from items where false; raise notice '% % %', r, r.id, found;
  raise notice '%', r.nope;
end $$;
do $$ declare r record; begin raise notice '%', r; raise notice '%', r.a; end $$;
do $$ declare r record; begin r.a := 1; end $$;
do $$ declare r items; begin r.nope := 1; end $$;
do $$ declare a int[]; b text[] := '{{a,b},{c,d}}'; r items; begin
  a[2] := 5; a[4] := '7'; a[1 + 0] := 1.6; b[2][1] := 9; r.tags[1] := 'q';
  raise notice '% % % % %', a, b, a[4], r.tags, r.tags[1];
  b[3][1] := 'x';
end $$;
do $$ declare a int[]; begin a[null] := 1; end $$;
do $$ declare a int; begin a[1] := 1; end $$;
do $$ declare i int; t text; b bool; j jsonb; d date; s smallint; begin
  i := '12'::text; t := i * 2; b := 1; j := '{"b":1, "a":2}'::text; d := '2020-02-03 04:05'::timestamp;
  raise notice '% % % % %', i, t, b, j, d;
  t := true; i := 2.5; j := '[1]'::json; raise notice '% % %', t, i, j;
  s := 40000;
end $$;
do $$ declare i int; begin i := 'abc'; end $$;
do $$ declare i int not null := 1; begin i := null; end $$;
do $$ declare
  z int := 0;
  i int := 1 / z;
begin end $$;
do $$ declare i int; begin i := id from items where name = 'two'; raise notice '%', i; i := id from items; end $$;
do $$ begin if 1, 2 then end if; end $$;
do $$ declare id int := 1; begin perform 1 from items where id = 2; end $$;
do $$ <<b>> declare id int := 2; begin raise notice '%', (select name from items where items.id = b.id); end $$;
do $$ #variable_conflict use_variable
declare id int := 2; begin raise notice '%', (select count(*) from items where id = 2); end $$;
do $$ #variable_conflict use_column
declare id int := 2; begin raise notice '%', (select count(*) from items where id = 2); end $$;
do $$ declare name text := 'set'; n int := 1; begin
  update items set name = upper(items.name) where id = n;
  insert into items (id, name) values (20, name);
  raise notice '%', (select array_agg(i.name) from (select * from items order by id limit n + 1) i);
end $$;
do $$ declare "Mixed" int := 1; query text := 'q'; message text := 'm'; begin
  "Mixed" := "Mixed" + 1; query := query || message; raise notice '% %', "Mixed", query;
end $$;
do $$ declare c char(4) := 'a'; t text; b bpchar; begin t := c; b := c; raise notice '[%] [%] [%]', c, t, b; end $$;
do $$ begin for i in 1..2 loop declare n int; begin n := coalesce(n, 0) + i; raise notice '%', n; end; end loop; end $$;
