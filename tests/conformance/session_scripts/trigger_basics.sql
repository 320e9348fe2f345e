-- An edit counter, and what Rails sends around its fixtures.

CREATE TABLE drafts (body text, edits int DEFAULT 0);
CREATE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.edits := OLD.edits + 1; RETURN NEW; END $$;
CREATE TRIGGER counted BEFORE UPDATE ON drafts FOR EACH ROW EXECUTE FUNCTION count_edit();
INSERT INTO drafts VALUES ('a');
UPDATE drafts SET body = 'b' RETURNING edits;
CREATE FUNCTION doubled(n int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2 * n';
SELECT doubled(3);
CREATE TABLE owners (id int PRIMARY KEY);
CREATE EXTENSION IF NOT EXISTS plpgsql;
ALTER TABLE owners DISABLE TRIGGER ALL;
ALTER TABLE owners ENABLE TRIGGER ALL;
