-- The forms of mixed_types.py, one a line. {a} and {b} are tables whose columns v and k (with an index) have the types
-- {A} and {B}; {x} and {y} are constants of these, {ys} all values of b; {word}, {bare} and $1 are one of them without a type.
-- Merged values are cast to text: the blanks of char(n) are not the matter here.

select a.id, b.id, a.v = b.v, a.v < b.v, a.v >= b.v from {a}, {b}
select a.id, b.id from {a} join {b} on a.k = b.k
select id from {a} where k = {y}
select id from {a} where k > $1::{B}

select a.id, b.id, a.v in (b.v), a.v not in (b.v, b.k) from {a}, {b}
select a.id, b.id, a.v in (b.v, {y}), a.v in (b.v, {x}, {x}) from {a}, {b}
select a.id, b.id, a.v in (b.v, {word}) from {a}, {b}
select a.id, b.id from {a}, {b} where a.k in (b.v, {x}, {y})
select id, v in ({ys}), v not in ({ys}, null), v in ({y}), v in ({x}, {y}) from {a}
select id from {a} where k in ({ys})
select id from {a} where k not in ({y}, {word})
select id from {a} where k in ($1::{B})
select id from {a} where k in ($1, {y})
select a.id, b.id, {word} in (a.v, b.v) from {a}, {b}
select {x} in ({ys}), {x} in ({y}), {x} is distinct from {y}, {x} = {y}, nullif({x}, {y})
select a.id, b.id, (select a.v in (b.v, b.k)) from {a}, {b}
select a.id, b.id, a.v in ((select b.v), (select b.k)) from {a}, {b}
select id, v in (select v from {b}), v not in (select k from {b} where id > 1) from {a}
select id from {a} where k in (select k from {b})
select id from {a} where (k, 1) in (select v, 1 from {b})
select id from {a} where not exists (select from {b} where b.k = a.v)

select a.id, b.id, a.v is distinct from b.v, (a.v, 1) is not distinct from (b.v, 1) from {a}, {b}
select a.id, b.id from {a} join {b} on a.k is not distinct from b.k
select id from {a} where k is not distinct from $1::{B}
select a.id, b.id, nullif(a.v, b.v)::text, pg_typeof(nullif(a.v, b.v)) from {a}, {b}
select a.id, b.id, case a.v when b.v then 1 when {y} then 2 end from {a}, {b}
select id, v = any (array[{ys}]), v <> all (array[{ys}]), v < any (array[{y}]) from {a}
select id from {a} where k = any (array[$1::{B}, {x}])
select id, v > all (select v from {b} where id = 1), v <= any (select v from {b}) from {a}
select a.id, b.id from {a}, {b} where a.k between symmetric b.v and {y}
select a.id, b.id, (a.v, a.id) < (b.v, b.id), (a.v, 1) in ((b.v, 1), ({y}, 1)) from {a}, {b}
select id from {a} where (k, id) >= ({y}, 2)
select p = q from (select row(v) p from {a} offset 0) a, (select row(v) q from {b} offset 0) b
select id, v = any ('{{"{bare}"}}'), v < all ('{{"{bare}"}}') from {a}
select id, v like any ('{{"{bare} "}}') from {a}
select (v, 1) is distinct from ({y}, 1, 2) from {a}

select a.id, b.id, k from {a} join {b} using (k)
select a.id, b.id, v from {a} left join {b} using (v)
select a.id, b.id, v::text from {a} full join {b} using (v)
select id, v::text, k::text from {a} natural right join {b}
select a.id, b.id, greatest(a.v, b.v)::text, least(a.v, b.v, {y})::text from {a}, {b}
select a.id, b.id, coalesce(a.v, b.v)::text, (case when a.id > 1 then a.v else b.v end)::text from {a}, {b}
select count(*) from (select v from {a} union select v from {b}) s
select count(*) from (select v from {a} intersect select k from {b}) s
select count(*) from (select v from {a} except all select v from {b}) s
select id, v::text, rank() over (order by v) from (select id, v from {a} union all select -id, v from {b}) s
select id from (select id, k from {a} union all select -id, k from {b}) s where k = {y}
select v::text, v = {y} from (values ({x}), ({y}), ({word})) s (v)
select id, (lag(v, 2, {y}) over (order by id))::text from {a}
select id, count(*) over (order by v range between {y} preceding and current row) from {a}
select id, count(*) over (order by v desc range between '1 day' preceding and '5 hours' following) from {a}
select rank({y}) within group (order by v) from {a}
select id, array_position(array[{ys}], v), cardinality(array_remove(array[{ys}], v)) from {a}
select id, (array[v] || {y})::text[], array[v, {y}]::text[] from {a}
select id, array[v, {word}, {y}]::{B}[]::text[] from {a}
select sum(k), min(k), count(distinct k) from {a} right join {b} using (k)
select s.k::text, s.k = {y} from (select * from {a} full join {b} using (k)) s
select sum(v), max(v) from (select v from {a} where id < 3 union all select v from {b} where id < 3) s
select a.id from {a}, {b} group by a.id having min(a.v) in (min(b.v), max(b.v))
select a.id, b.id from {a}, {b} where a.k = b.k and b.k = {x}
select a.id, b.id, (a.v, a.k) overlaps (b.v, {y}) from {a}, {b}

create table c as select k from {a} right join {b} using (k); select k::text from c
create table c as select k from {a} full join {b} using (k); select k::text from c
create table c as select v from {a} union all select v from {b}; select v::text from c
create table c (v) as values ({x}), ({y}); select v::text from c
create table c (p, q, r) as select coalesce(a.v, b.v), least(a.v, b.v), nullif(a.v, b.v) from {a}, {b}; select p::text, q::text, r::text from c
create table c (v) as select lag(v, 2, {y}) over (order by id) from {a}; select v::text from c
create table c (v {A}); insert into c select k from {a} right join {b} using (k) returning v
update {a} set v = b.v from {b} where a.k = b.k and a.id = b.id returning a.id, a.v
delete from {a} where k in ({ys}) returning id
create table c (v {A} check (v not in ({y}, {y}))); insert into c select v from {a} returning v
create table c (v {A} check (v is distinct from {y})); insert into c select v from {a} returning v
create table c (v {A}); create index on c (v) where v in ({ys}); insert into c select v from {a}; select v from c where v in ({ys})
create table c (v {A}); create unique index on c (v) where v is not distinct from {y}; insert into c select a.v from {a}, {b} returning v
create table p (v {B} unique); create table c (v {A} references p (v) on delete cascade); insert into p select distinct v from {b}; insert into c select v from {a} where v in (table p); delete from p where v = {y}; table c
