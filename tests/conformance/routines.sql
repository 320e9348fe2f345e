CREATE SCHEMA util;
CREATE TYPE mood AS ENUM ('calm', 'cross');
CREATE TABLE items (id int PRIMARY KEY, name text);
CREATE FUNCTION doubled(n int) RETURNS int LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE COST 5 AS 'SELECT 2 * n';
CREATE FUNCTION doubled(text) RETURNS text LANGUAGE sql AS 'SELECT $1 || $1';
CREATE FUNCTION util."Greet"(who varchar(9), word text DEFAULT 'hi', n bigint = 1, m mood = 'calm', at date = NULL)
RETURNS text LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = util, "$user", pg_temp SET timezone = 'UTC'
AS $body$ BEGIN RETURN word || $function$ $function$ || who; END $body$;
CREATE FUNCTION pair(INOUT a int, OUT made items, VARIADIC rest int[]) LANGUAGE sql AS 'SELECT a, i FROM items i';
CREATE FUNCTION listing(items) RETURNS TABLE (id int, "Name" text) LANGUAGE sql ROWS 7 SET search_path = ''
AS 'SELECT * FROM public.items';
CREATE FUNCTION all_items() RETURNS SETOF items LANGUAGE sql STABLE AS 'SELECT * FROM items';
CREATE FUNCTION nothing() RETURNS void LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION lower(text) RETURNS text LANGUAGE sql AS 'SELECT $1';
COMMENT ON FUNCTION doubled(int) IS 'Twice as much';
REVOKE EXECUTE ON FUNCTION nothing() FROM PUBLIC;
CREATE TABLE uses (n int DEFAULT doubled(2) CHECK (doubled(n) < 99), m int GENERATED ALWAYS AS (doubled(n)) STORED);
CREATE INDEX ON uses (doubled(n));
CREATE VIEW shown AS SELECT util."Greet"(name, n => 2), doubled(name), public.lower(name) FROM all_items();
INSERT INTO items VALUES (1, 'a');
INSERT INTO uses DEFAULT VALUES;
