create table orders (id int primary key, buyer text, items text[], extras jsonb);
insert into orders values (1, 'al', '{cup}', '{}'), (2, 'al', '{pen,ink,pen}', '{"a": 1, "b": 2}'),
    (3, 'bo', '{x,y}', '{"c": 3}'), (4, 'bo', '{}', null), (5, 'cy', '{q,p}', '{"d": 4}');

-- With ORDER BY, DISTINCT ON comes before the set-returning functions, and LIMIT after them.
select distinct on (buyer) buyer, unnest(items) from orders order by buyer, id desc;
select distinct on (buyer) buyer, unnest(items) from orders order by buyer desc, id desc limit 3 offset 1;
select distinct on (buyer) unnest(items), generate_series(1, 2), random() < 2 from orders order by buyer, id;
select distinct on (buyer) id, (jsonb_each(extras)).* from orders order by buyer, id desc;
select distinct on (buyer) row_number() over (order by id), unnest(items) || id from orders order by buyer, id;
select distinct on (count(*)) buyer, generate_series(1, count(*)) from orders group by buyer order by count(*), buyer;
select id, array(select distinct on (buyer) unnest(items) from orders i where i.id <= o.id order by buyer, id desc)
    from orders o order by id;

-- It comes after them if rows are sorted by one, or not sorted at all.
select distinct on (buyer) buyer, unnest(items) item from orders order by buyer, item;
select distinct on (unnest(items)) id, unnest(items) from orders order by unnest(items), id;
select count(*) from (select distinct on (id) id, unnest(items) from orders) found;
select distinct unnest(items) from orders order by unnest(items);

-- Windows and aggregates come before them.
select unnest(items) item from orders order by row_number() over (order by id desc), item;
select unnest(items), count(*) from orders group by unnest(items) order by unnest(items);
select unnest(items), count(*) from orders group by id order by 1;
select count(unnest(items)) from orders;
select lag(unnest(items)) over () from orders;
select count(*) filter (where unnest(items) = 'pen') from orders;
