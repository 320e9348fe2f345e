create table numbers (n int primary key, word text);
insert into numbers values (1, 'one'), (2, 'two'), (3, 'three');
do $$ begin for i in 1..4 loop
  if i = 1 then raise notice 'first'; elsif i = 2 then null; elseif null then raise notice 'never';
  else raise notice 'other %', (case when i = 3 then 'a' else 'b' end); end if;
end loop; end $$;
do $$ begin for i in 1..4 loop
  case i * 2 when 2, 4 then raise notice 'low'; when 6 then raise notice 'six'; end case;
end loop; end $$;
do $$ begin case when false then null; when 1 < 2 then raise notice 'yes'; else null; end case;
  case 'a' when 'b' then null; else raise notice 'else'; end case; end $$;
do $$ declare i int := 0; begin
  loop i := i + 1; continue when i % 2 = 0; exit when i > 5; raise notice '%', i; end loop;
  while i > 4 loop i := i - 2; end loop; raise notice '%', i;
  for i in reverse 10..1 by 4 loop raise notice '%', i; i := 0; end loop; raise notice '% %', i, found;
  for j in 2..1 loop null; end loop; raise notice '%', found;
  for j in 2147483646..2147483647 loop raise notice '%', j; end loop;
end $$;
do $$ begin
  <<rows>> for i in 1..3 loop
    for j in 1..3 loop continue rows when j > i; exit rows when i = 3; raise notice '% %', rows.i, j; end loop;
  end loop rows;
  <<b>> begin loop exit b; end loop; raise notice 'never'; end;
  loop begin exit; end; end loop;
  return;
  raise notice 'never';
end $$;
do $$ begin for i in 1..null loop end loop; end $$;
do $$ begin for i in 1..2 by 0 loop end loop; end $$;
do $$ declare r record; a text; b text; begin
  for r in select * from numbers order by n loop insert into numbers values (r.n + 10, r.word); end loop;
  raise notice '% %', r, found;
  for a, b in execute 'select * from numbers where n > $1 order by n' using 11 loop raise notice '% %', a, b; end loop;
  for r in delete from numbers where n = 13 returning word loop raise notice '%', r.word; end loop;
  for a in select 1 where false loop end loop; raise notice '% %', a, found;
end $$;
do $$ declare r record; begin for r in delete from numbers loop end loop; end $$;
do $$ declare x int; s int[]; begin
  foreach x in array array[[1, 2], [3, null]] loop raise notice '%', x; end loop;
  foreach s slice 1 in array array[[1, 2], [3, 4]] loop raise notice '%', s; end loop;
  foreach x in array '{}'::int[] loop raise notice 'never'; end loop; raise notice '%', found;
  foreach x in array null::int[] loop end loop;
end $$;
do $$ declare x int; begin foreach x in array 1 loop end loop; end $$;
do $$ declare x int; begin foreach x slice 1 in array array[1] loop end loop; end $$;
do $$ declare x int[]; begin foreach x slice 2 in array array[1] loop end loop; end $$;
do $$ declare a int; b text; c text := 'c'; k bigint; begin
  select n, word into a, b, c from numbers order by n; raise notice '% % % %', a, b, c, found;
  select into a max(n) from numbers; select word from numbers where n = 2 into strict b; raise notice '% %', a, b;
  perform * from numbers; get diagnostics k = row_count; raise notice '% %', k, found;
  update numbers set word = 'x' where n > 100; get current diagnostics k := row_count; raise notice '% %', k, found;
  insert into numbers values (5, 'five') returning n * 2 into a; raise notice '% %', a, found;
  with gone as (delete from numbers where n > 10 returning n) select sum(n) into a from gone; raise notice '%', a;
  execute 'update numbers set word = word where false'; get diagnostics k = row_count; raise notice '% %', k, found;
  execute format('select %I from numbers where n = $1 + $2', 'word') into b using 1, 2; raise notice '%', b;
  execute 'select $1' using 'lit' into strict b; raise notice '%', b;
  execute 'create table made (a int); insert into made values (1), (2)'; get diagnostics k = row_count;
  raise notice '% %', k, (select count(*) from made);
  execute '';
  show timezone into b; raise notice '%', b;
  set local application_name = 'inner'; raise notice '%', current_setting('application_name');
end $$;
do $$ declare a int; begin select n into strict a from numbers; end $$;
do $$ declare a int; begin select n into strict a from numbers where false; end $$;
do $$ declare a int; begin update numbers set word = 'x' returning n into a; end $$;
do $$ declare a int; begin execute 'select n from numbers' into strict a; end $$;
do $$ declare a int; begin execute 'delete from numbers' into a; end $$;
do $$ declare a int; begin execute 'select a'; end $$;
do $$ begin execute null; end $$;
do $$ begin select 1; end $$;
do $$ begin delete from numbers returning n; end $$;
do $$ begin if false then perform from missing; end if; if 'yes'::text then raise notice 'ok'; end if; end $$;
do $$ begin if 5 then null; end if; end $$;
select * from numbers order by n;
