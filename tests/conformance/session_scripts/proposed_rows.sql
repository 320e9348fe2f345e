-- ON CONFLICT: the row that is left out keeps to the rules, and nothing is returned of it.

create table t (a int primary key, b int not null check (b < 9)); insert into t values (1, 1);
insert into t values (1, null) on conflict do nothing; insert into t values (1, 9) on conflict (a) do update set b = 2;
insert into t values (1, 0), (2, 2), (3, 3) on conflict do nothing returning 6 / b, (select count(*) from t);
insert into t values (1, 0), (4, 4) on conflict (a) do update set b = 2 returning (select sum(o.b) / t.b from t o);
with w as (select 6 as n) insert into t values (1, 0), (5, 5) on conflict do nothing returning (select n / b from w), t;
select * from t order by a;

create unique index on t (coalesce(b, '2')) where a > '4';
insert into t values (6, 5) on conflict (coalesce(b, 2)) where b > 0 and a > 4 do nothing;
