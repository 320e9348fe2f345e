set timezone = 'Europe/Berlin';
create table t (d date, m timestamp, z timestamptz, f float4, c char(3), b int8, o time);
insert into t values ('2020-01-01', '2020-01-01', '2020-01-01', 0.1, 'a', 1, '1:00');
select d in ('2020-01-01'::timestamp, '2020-01-02'), d not in (m, m + '1 hour'), d in (z, null), d in (m) from t;
select m in (z, '2021-01-01'), m in ('2020-01-01 0:00+00'::timestamptz, now()), z in (d, m), m in (d, d + 1) from t;
select f in (0.1), f in (0.1, 0.2), f in ('0.1'), c in ('a '::text), c in ('a '), b in (1), b not in (1.5) from t;
select o in ('1:00', '2:00'), '1' in (b), null in (b), b in (null::int) from t;
