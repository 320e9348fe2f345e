CREATE SCHEMA "Other";
CREATE EXTENSION "uuid-ossp";
CREATE EXTENSION citext WITH SCHEMA "Other";
CREATE TYPE "Other"."Mood" AS ENUM ('sad', 'it''s \ fine');
ALTER TYPE "Other"."Mood" ADD VALUE 'low' BEFORE 'sad';
CREATE TYPE nothing AS ENUM ();
COMMENT ON TYPE nothing IS 'No labels';
CREATE FUNCTION twice(a int, b int DEFAULT 2) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT a * b';
CREATE FUNCTION twice(a text) RETURNS text LANGUAGE sql IMMUTABLE STRICT AS $$SELECT a || ';' || a$$;
COMMENT ON FUNCTION twice(text) IS 'Repeats a text';
CREATE TABLE diary (
    id int PRIMARY KEY CHECK (twice(id) > 0),
    token uuid DEFAULT uuid_nil(),
    mood "Other"."Mood" NOT NULL DEFAULT 'sad',
    moods "Other"."Mood"[],
    author "Other".citext,
    size int DEFAULT twice(4),
    edits int NOT NULL DEFAULT 0
);
CREATE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.edits := NEW.edits + 1;
    RETURN NEW;
END $$;
CREATE TRIGGER counted BEFORE INSERT OR UPDATE OF mood ON diary FOR EACH ROW WHEN (new.id > 1) EXECUTE FUNCTION count_edit();
CREATE TRIGGER "switched off" BEFORE INSERT ON diary FOR EACH ROW EXECUTE FUNCTION count_edit('a');
ALTER TABLE diary DISABLE TRIGGER "switched off";
COMMENT ON TRIGGER counted ON diary IS 'Counts edits';
INSERT INTO diary (id, moods, author) VALUES (1, '{sad,sad}', 'Ann'), (2, NULL, 'ANN');
CREATE FUNCTION entries(wanted "Other"."Mood") RETURNS SETOF diary LANGUAGE sql STABLE AS 'SELECT * FROM public.diary WHERE mood = wanted';
CREATE VIEW sad AS SELECT id, twice(edits) AS doubled FROM entries('sad');
CREATE MATERIALIZED VIEW totals AS SELECT count(*) AS n, sum(doubled) AS doubled FROM sad;
CREATE UNIQUE INDEX ON totals (n);
COMMENT ON MATERIALIZED VIEW totals IS 'Counts';
COMMENT ON COLUMN totals.n IS 'Entries';
CREATE VIEW between_them AS SELECT n FROM totals;
CREATE MATERIALIZED VIEW a_copy (number) AS SELECT n FROM between_them;
CREATE MATERIALIZED VIEW empty AS SELECT mood FROM diary WITH NO DATA;
CREATE FUNCTION all_copies() RETURNS SETOF between_them LANGUAGE sql AS 'SELECT * FROM public.between_them';
