create table clubs (id int primary key, parent int, size int check (size > 0));
do $$ begin alter table clubs add constraint up foreign key (parent) references clubs;
exception when duplicate_object then null; end $$;
do $$ begin alter table clubs add constraint up foreign key (parent) references clubs;
exception when duplicate_object then raise notice '% %', sqlstate, sqlerrm; end $$;
do $$ declare n int := 0; begin
  insert into clubs values (1);
  begin
    n := 1; insert into clubs values (2); create table gone (a int); set local application_name = 'gone';
    insert into clubs values (1);
  exception when division_by_zero or integrity_constraint_violation then
    raise notice '% % % %', n, sqlstate, to_regclass('gone'), current_setting('application_name') = 'gone';
    insert into clubs values (3);
  end;
end $$;
select id from clubs order by id;
do $$ declare s text; m text; d text; h text; c text; t text; n text; o text; x text; begin
  insert into clubs values (4, 99);
exception when sqlstate '23503' then
  get stacked diagnostics s = returned_sqlstate, m = message_text, d = pg_exception_detail, h = pg_exception_hint,
    c = constraint_name, t = table_name, n = schema_name, o = column_name, x = pg_exception_context;
  raise notice '%|%|%|%|%|%|%|%|%', s, m, d, h, c, t, n, o, x;
end $$;
do $$ declare c text; d text; begin
  raise using column = 'c', datatype = 'd';
exception when others then
  get stacked diagnostics c = column_name, d = pg_datatype_name; raise notice '% % %', c, d, sqlerrm;
end $$;
do $$ begin
  begin
    insert into clubs values (5, null, 0);
  exception when check_violation then
    begin perform 1 / 0; exception when others then raise notice '%', sqlerrm; end;
    raise notice '%', sqlstate;
    raise;
  end;
end $$;
do $$ begin begin raise 'a'; exception when others then raise 'b'; when raise_exception then null; end;
exception when others then raise notice '%', sqlerrm; end $$;
do $$ begin declare a int := 1 / 0; begin exception when others then raise notice 'never'; end; end $$;
do $$ begin for i in 1..3 loop
  begin insert into clubs values (10 + i); continue when i = 1; assert i = 3; exit;
  exception when assert_failure then raise notice 'skipped %', i; end;
end loop; end $$;
select id from clubs order by id;
do $$ begin insert into clubs values (30); raise exception 'stop at %, 100%%', 30 using hint = 'h', detail = 1 + 1; end $$;
select count(*) from clubs where id = 30;
do $$ begin raise info 'i'; raise warning 'w %', null; raise debug 'd'; raise log 'l';
  raise notice using message = 'm', errcode = '22012'; raise notice unique_violation; end $$;
do $$ begin raise division_by_zero; end $$;
do $$ begin raise sqlstate 'AB123'; end $$;
do $$ begin raise unique_violation using message = 'twice'; end $$;
do $$ begin raise 'x' using errcode = 'check_violation'; end $$;
do $$ begin raise 'x' using errcode = 'nonsense'; end $$;
do $$ begin raise 'x' using message = 'y'; end $$;
do $$ begin raise 'x' using hint = null; end $$;
do $$ begin raise; end $$;
do $$ begin raise serialization_failure; exception when others then raise notice 'caught'; end $$;
do $$ begin raise query_canceled; exception when others then null; end $$;
do $$ begin assert 1 = 1; assert null; exception when others then null; end $$;
do $$ begin assert false, 'why ' || 1; end $$;
do $$ declare t text; begin get stacked diagnostics t = message_text; end $$;
do $$ declare t text; begin get diagnostics t = pg_context; raise notice '%', t; end $$;
begin; set local statement_timeout = 50;
do $$ begin loop begin perform pg_sleep(30); exception when others then null; end; end loop; end $$;
rollback;
begin;
do $$ begin insert into clubs values (40); begin insert into clubs values (40); exception when others then end; end $$;
select count(*) from clubs where id = 40;
rollback;
select count(*) from clubs where id = 40;
do $$ begin raise notice 'once'; raise serialization_failure; end $$;
do $$ begin raise sqlstate '57P01'; end $$;
do $$ begin create extension no_such_extension; exception when others then raise notice '%', sqlstate; end $$;
create role plpgsql_writer;
grant insert on clubs to plpgsql_writer;
set role plpgsql_writer;
do $$ declare d text; begin insert into clubs values (1);
exception when unique_violation then get stacked diagnostics d = pg_exception_detail; raise notice '[%]', d; end $$;
reset role;
revoke insert on clubs from plpgsql_writer;
drop role plpgsql_writer;
