-- A stored call of a user's function that has a built-in function's name does not depend on the search path.
create schema own; set search_path = own;
create function round(float8, int) returns numeric language sql immutable as 'select round($1::numeric, $2)';
create function upper(varchar) returns text language sql immutable as $$select 'own'$$;
create table prices (
    amount float8 check (round(amount, 1) > 0), shown numeric generated always as (round(amount, 1)) stored,
    exact numeric default round(1.25, 1), inexact numeric default round(1.26::float8, 1), word varchar
);
create unique index on prices (round(amount, 2));
create view rounded as select round(amount, 1), round(exact, 0) as whole, upper(word) from prices;
set search_path = '';
insert into own.prices (amount, word) values (1.26, 'a') returning *;
insert into own.prices (amount) values (0.01);
select * from own.rounded;
select indexdef from pg_indexes where tablename = 'prices';
select pg_get_constraintdef(oid) from pg_constraint where conrelid = 'own.prices'::regclass;
select pg_get_viewdef('own.rounded') like '%own.round(%';
