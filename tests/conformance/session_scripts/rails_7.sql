-- The statements that Active Record 7.0 to 7.2 sends. Those that return oids are wrapped so that the results compare.
-- Connect.
SET client_min_messages TO 'warning';
SET standard_conforming_strings = on;
SET intervalstyle = iso_8601;
SET SESSION timezone TO 'UTC';
SHOW TIME ZONE;
SHOW search_path;
SHOW max_identifier_length;
SELECT t.oid, t.typname FROM pg_type as t WHERE t.typname IN ('int2', 'int4', 'int8', 'oid', 'float4', 'float8', 'numeric', 'bool', 'timestamp', 'timestamptz', 'date') ORDER BY 1;
SELECT t.oid, t.typname, t.typelem, t.typdelim, t.typinput, r.rngsubtype, t.typtype, t.typbasetype FROM pg_type as t LEFT JOIN pg_range as r ON oid = rngtypid
  WHERE t.typname IN ('int2', 'int4', 'text', 'varchar', 'bpchar', 'bool', 'bit', 'date', 'money', 'bytea', 'point', 'hstore', 'json', 'jsonb', 'cidr', 'inet', 'uuid', 'xml', 'tsvector', 'citext', 'interval', 'numeric') ORDER BY 1;
SELECT t.oid, t.typname, t.typelem, t.typdelim, t.typinput, r.rngsubtype, t.typtype, t.typbasetype FROM pg_type as t LEFT JOIN pg_range as r ON oid = rngtypid
  WHERE t.typtype IN ('r', 'e', 'd') AND t.oid < 10000 ORDER BY 1;
SELECT t.oid, t.typname, t.typelem, t.typdelim, t.typinput, r.rngsubtype, t.typtype, t.typbasetype FROM pg_type as t LEFT JOIN pg_range as r ON oid = rngtypid
  WHERE t.typelem IN (16, 17, 20, 21, 23, 25, 114, 1043, 1082, 1114, 1700, 2950, 3802) ORDER BY 1;
SELECT count(*) FROM pg_type t WHERE t.typinput = 'array_in(cstring,oid,integer)'::regprocedure AND t.typelem IN (16, 23, 25);
SELECT current_schema;
-- Migrate.
SELECT pg_try_advisory_lock(4071351712345678901);
SELECT c.relname FROM pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = ANY (current_schemas(false)) AND c.relname = 'schema_migrations' AND c.relkind IN ('r','v','m','p','f');
CREATE TABLE "schema_migrations" ("version" character varying NOT NULL PRIMARY KEY);
BEGIN;
CREATE EXTENSION IF NOT EXISTS "pgcrypto";
DO $$
BEGIN
    IF NOT EXISTS (
      SELECT 1 FROM pg_type t JOIN pg_namespace n ON t.typnamespace = n.oid
      WHERE t.typname = 'post_state' AND n.nspname = ANY (current_schemas(false))
    ) THEN
        CREATE TYPE "post_state" AS ENUM ('draft', 'published');
    END IF;
END
$$;
CREATE TABLE "authors" ("id" uuid DEFAULT gen_random_uuid() NOT NULL PRIMARY KEY, "name" character varying(80) NOT NULL, "created_at" timestamp(6) NOT NULL);
CREATE TABLE "posts" ("id" bigserial primary key, "author_id" uuid, "title" character varying, "state" post_state DEFAULT 'draft' NOT NULL, "tags" character varying[] DEFAULT '{}',
  "slug" character varying GENERATED ALWAYS AS (lower(title)) STORED, "position" integer, CONSTRAINT "fk_rails_04d13ef8c7" FOREIGN KEY ("author_id") REFERENCES "authors" ("id") ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED);
CREATE INDEX "index_posts_on_author_id" ON "posts" ("author_id");
CREATE UNIQUE INDEX "index_posts_on_title" ON "posts" ("title" DESC NULLS LAST) WHERE position > 0;
CREATE INDEX "index_posts_on_tags" ON "posts" USING gin ("tags");
ALTER TABLE "posts" ADD CONSTRAINT "uniq_rails_1" UNIQUE ("position");
ALTER TABLE "posts" ADD CONSTRAINT chk_rails_1 CHECK (position >= 0) NOT VALID;
ALTER TABLE "posts" VALIDATE CONSTRAINT "chk_rails_1";
COMMENT ON TABLE "posts" IS 'Articles';
COMMENT ON COLUMN "posts"."title" IS 'Shown in lists';
INSERT INTO "schema_migrations" ("version") VALUES ('20240101000000') RETURNING "version";
COMMIT;
ALTER TYPE "post_state" ADD VALUE 'review' BEFORE 'published';
ALTER TYPE "post_state" RENAME VALUE 'draft' TO 'new';
SELECT pg_advisory_unlock(4071351712345678901);
-- Dump the schema.
SELECT nspname FROM pg_namespace WHERE nspname !~ '^pg_.*' AND nspname NOT IN ('information_schema') ORDER by nspname;
SELECT pg_extension.extname, n.nspname AS schema FROM pg_extension JOIN pg_namespace n ON pg_extension.extnamespace = n.oid ORDER BY 1;
SELECT installed_version IS NOT NULL FROM pg_available_extensions WHERE name = 'pgcrypto';
SELECT name, schema, value FROM (
  SELECT type.typname AS name, type.OID AS oid, n.nspname AS schema, string_agg(enum.enumlabel, ',' ORDER BY enum.enumsortorder) AS value
  FROM pg_enum AS enum JOIN pg_type AS type ON (type.oid = enum.enumtypid) JOIN pg_namespace n ON type.typnamespace = n.oid
  WHERE n.nspname = ANY (current_schemas(false)) GROUP BY type.OID, n.nspname, type.typname) AS found;
SELECT type.typname AS name, array_agg(enum.enumlabel ORDER BY enum.enumsortorder) AS value FROM pg_enum AS enum JOIN pg_type AS type ON (type.oid = enum.enumtypid) GROUP BY type.OID, type.typname;
SELECT a.attname, format_type(a.atttypid, a.atttypmod), pg_get_expr(d.adbin, d.adrelid), a.attnotnull, a.atttypmod, c.collname, col_description(a.attrelid, a.attnum) AS comment, attidentity AS identity, attgenerated as attgenerated
  FROM pg_attribute a LEFT JOIN pg_attrdef d ON a.attrelid = d.adrelid AND a.attnum = d.adnum LEFT JOIN pg_type t ON a.atttypid = t.oid
  LEFT JOIN pg_collation c ON a.attcollation = c.oid AND a.attcollation <> t.typcollation
  WHERE a.attrelid IN ('"posts"'::regclass, '"authors"'::regclass) AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attrelid, a.attnum;
SELECT a.attname FROM (SELECT indrelid, indkey, generate_subscripts(indkey, 1) idx FROM pg_index WHERE indrelid = '"posts"'::regclass AND indisprimary) i
  JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[i.idx] ORDER BY i.idx;
SELECT a.attname FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY(i.indkey)
  WHERE i.indrelid = '"posts"'::regclass AND i.indisprimary ORDER BY array_position(i.indkey, a.attnum);
SELECT pg_catalog.obj_description(c.oid, 'pg_class') FROM pg_catalog.pg_class c LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE c.relname = 'posts' AND c.relkind IN ('r','p') AND n.nspname = ANY (current_schemas(false));
SELECT distinct i.relname, d.indisunique, d.indkey, pg_get_indexdef(d.indexrelid), pg_catalog.obj_description(i.oid, 'pg_class') AS comment, d.indisvalid,
  ARRAY(SELECT pg_get_indexdef(d.indexrelid, k + 1, true) FROM generate_subscripts(d.indkey, 1) AS k ORDER BY k) AS columns
  FROM pg_class t INNER JOIN pg_index d ON t.oid = d.indrelid INNER JOIN pg_class i ON d.indexrelid = i.oid LEFT JOIN pg_namespace n ON n.oid = t.relnamespace
  WHERE i.relkind IN ('i', 'I') AND d.indisprimary = 'f' AND t.relname = 'posts' AND n.nspname = ANY (current_schemas(false)) ORDER BY i.relname;
SELECT conname, pg_get_constraintdef(c.oid, true) AS constraintdef, c.convalidated AS valid FROM pg_constraint c JOIN pg_class t ON c.conrelid = t.oid JOIN pg_namespace n ON n.oid = c.connamespace
  WHERE c.contype = 'c' AND t.relname = 'posts' AND n.nspname = ANY (current_schemas(false));
SELECT conname, pg_get_constraintdef(c.oid) AS constraintdef, c.condeferrable, c.condeferred FROM pg_constraint c JOIN pg_class t ON c.conrelid = t.oid WHERE c.contype = 'x' AND t.relname = 'posts';
SELECT c.conname, c.conkey, c.condeferrable, c.condeferred, pg_get_constraintdef(c.oid) AS constraintdef FROM pg_constraint c JOIN pg_class t ON c.conrelid = t.oid WHERE c.contype = 'u' AND t.relname = 'posts';
SELECT t2.oid::regclass::text AS to_table, a1.attname AS column, a2.attname AS primary_key, c.conname AS name, c.confupdtype AS on_update, c.confdeltype AS on_delete,
  c.convalidated AS valid, c.condeferrable AS deferrable, c.condeferred AS deferred, c.conkey, c.confkey
  FROM pg_constraint c JOIN pg_class t1 ON c.conrelid = t1.oid JOIN pg_class t2 ON c.confrelid = t2.oid
  JOIN pg_attribute a1 ON a1.attnum = c.conkey[1] AND a1.attrelid = t1.oid JOIN pg_attribute a2 ON a2.attnum = c.confkey[1] AND a2.attrelid = t2.oid
  JOIN pg_namespace t3 ON c.connamespace = t3.oid WHERE c.contype = 'f' AND t1.relname = 'posts' AND t3.nspname = ANY (current_schemas(false)) ORDER BY c.conname;
SELECT parent.relname FROM pg_catalog.pg_inherits i JOIN pg_catalog.pg_class child ON i.inhrelid = child.oid JOIN pg_catalog.pg_class parent ON i.inhparent = parent.oid WHERE child.relname = 'posts';
SELECT pg_catalog.pg_get_partkeydef(c.oid) FROM pg_catalog.pg_class c WHERE c.relname = 'posts' AND c.relkind IN ('r','p');
SELECT pg_get_serial_sequence('posts', 'id');
SELECT attr.attname, nsp.nspname, seq.relname FROM pg_class seq, pg_attribute attr, pg_depend dep, pg_constraint cons, pg_namespace nsp
  WHERE seq.oid = dep.objid AND seq.relkind = 'S' AND attr.attrelid = dep.refobjid AND attr.attnum = dep.refobjsubid AND attr.attrelid = cons.conrelid AND attr.attnum = cons.conkey[1]
  AND seq.relnamespace = nsp.oid AND cons.contype = 'p' AND dep.classid = 'pg_class'::regclass AND dep.refobjid = '"posts"'::regclass;
-- Validate uniqueness without regard to case.
SELECT name, exists(SELECT * FROM pg_proc WHERE proname = 'lower' AND proargtypes = ARRAY[name::regtype]::oidvector)
  OR exists(SELECT * FROM pg_proc INNER JOIN pg_cast ON ARRAY[casttarget]::oidvector = proargtypes WHERE proname = 'lower' AND castsource = name::regtype)
  FROM (VALUES ('character varying(80)'), ('text'), ('integer')) AS types (name) ORDER BY 1;
SELECT ARRAY['text'::regtype, 23]::oidvector, ARRAY[1, 2]::int2vector, ARRAY[25]::oidvector = '25';
SELECT ARRAY[NULL, 1]::oidvector;
SELECT '9'::oidvector < '1 2', '1 2'::oidvector <> '1 3', (ARRAY[7]::oidvector)[0];
-- Load fixtures, and check their foreign keys.
BEGIN;
ALTER TABLE "posts" DISABLE TRIGGER ALL;
ALTER TABLE "authors" DISABLE TRIGGER ALL;
DELETE FROM "authors";
INSERT INTO "authors" ("id", "name", "created_at") VALUES ('6f1d0c0e-3a55-5d0b-9a43-0d2c5a1f7e11', 'Ann', '2024-01-01');
INSERT INTO "posts" ("id", "author_id", "title", "state") VALUES (7, '6f1d0c0e-3a55-5d0b-9a43-0d2c5a1f7e11', 'Hello', DEFAULT);
ALTER TABLE "posts" ENABLE TRIGGER ALL;
ALTER TABLE "authors" ENABLE TRIGGER ALL;
COMMIT;
SELECT setval('"public"."posts_id_seq"', 7, true);
SELECT id, state, slug FROM posts;
-- Reset a pooled connection.
DISCARD ALL;
