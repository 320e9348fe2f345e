-- Beside the shop of test_backup.py: what makes the order of a dump matter, and who may do what.
CREATE VIEW a_totals AS SELECT g.id, g.name, count(o.id) FROM guests g LEFT JOIN orders o ON o.guest = g.id GROUP BY g.id;
CREATE VIEW a_names AS SELECT upper(name) AS name FROM a_totals WHERE name LIKE '%a%' OR name IN ('', 'x');
CREATE TABLE kinds (gone int, c char(4) DEFAULT 'a', v varchar(9) CHECK (v IN ('a', 'b')), n numeric DEFAULT -1.50,
    u uuid DEFAULT gen_random_uuid(), d date DEFAULT CURRENT_DATE, t time(2), ip inet, r real, j json, grid int[][],
    yes bool NOT NULL DEFAULT (1 < 2 AND true), i interval day to second(1), w text,
    CHECK (n BETWEEN -5 AND 5), CHECK (w ~ '^\w' AND w NOT ILIKE 'x%'), UNIQUE (c, v) DEFERRABLE INITIALLY DEFERRED);
ALTER TABLE kinds DROP gone;
CREATE UNIQUE INDEX lowered ON kinds (lower(v));
CREATE UNIQUE INDEX listed ON kinds (u) WHERE v IN ('a', 'b') AND w NOT IN ('c', 'd');
CREATE INDEX mixed ON kinds (d DESC NULLS LAST, (n + 1), (c || v), (r::int), (j ->> 'a')) WHERE v <> 'b';
INSERT INTO kinds (v, u, d, t, ip, r, j, grid) VALUES
    ('a', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '0044-03-15 BC', '12:00:01.25', '::1', 0.1, '{"a":  1}', '{{1},{2}}');
CREATE VIEW forms AS WITH RECURSIVE r (k) AS (VALUES (1) UNION ALL SELECT k + 1 FROM r WHERE k < 3)
    SELECT k, sum(k) OVER (ORDER BY k ROWS 1 PRECEDING), extract(year FROM d) AS year, trim(v) AS trimmed, x, grid[1][1],
        CASE v WHEN 'a' THEN n END AS chosen, substring(v FROM 1 FOR 2) AS piece, v SIMILAR TO 'a|b' AS alike
    FROM r, kinds, unnest(ARRAY[1, 2]) x WHERE EXISTS (SELECT FROM p) AND k NOT IN (SELECT k FROM p) ORDER BY 1, x LIMIT 5;
CREATE VIEW called (b, a) AS SELECT id AS a, name AS b FROM guests UNION SELECT 0, '' ORDER BY a LIMIT 2;
UPDATE c SET at = '2020-02-29 12:00';
ALTER SCHEMA public OWNER TO freecloud;
COMMENT ON SCHEMA public IS 'for all';
CREATE SEQUENCE shop."Late. One";
CREATE TABLE shop.tree (id int DEFAULT nextval('shop."Late. One"') PRIMARY KEY,
    parent int REFERENCES shop.tree MATCH FULL ON UPDATE SET NULL DEFERRABLE);
INSERT INTO shop.tree VALUES (11, 12), (12, 11);
COMMENT ON COLUMN a_totals.name IS 'of a view';
COMMENT ON SEQUENCE steps IS 'a sequence';
COMMENT ON CONSTRAINT p_pkey ON p IS 'a key';
GRANT USAGE ON SCHEMA shop TO dump_reader;
GRANT ALL ON SCHEMA shop TO "dump Writer";
GRANT CREATE ON SCHEMA public TO "dump Writer";
GRANT SELECT ON guests, rich TO dump_reader;
GRANT SELECT ON p TO PUBLIC;
GRANT SELECT (c), UPDATE (c, v) ON kinds TO dump_reader;
GRANT ALL ON orders TO "dump Writer" WITH GRANT OPTION;
GRANT USAGE ON SEQUENCE steps, orders_id_seq TO "dump Writer";
CREATE TABLE shop.theirs (id serial);
ALTER TABLE shop.theirs OWNER TO "dump Writer";
SET ROLE "dump Writer";
GRANT INSERT ON orders, shop.theirs TO dump_reader;
RESET ROLE;
ALTER DEFAULT PRIVILEGES IN SCHEMA shop, public GRANT SELECT, UPDATE ON TABLES TO dump_reader, PUBLIC;
ALTER DEFAULT PRIVILEGES FOR ROLE "dump Writer" GRANT USAGE ON SEQUENCES TO dump_reader WITH GRANT OPTION;
ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
ALTER DEFAULT PRIVILEGES GRANT USAGE ON TYPES TO dump_reader;
ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO dump_reader;
CREATE TABLE shop.with_defaults (id int);
