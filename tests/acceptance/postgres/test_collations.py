"""A new primary rebuilds the indexes whose collations have changed. The tests change the recorded versions."""

import psycopg
import pytest

from tests.acceptance.postgres.test_operations import printed
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import COPIES_S, connect, wait_for_copies
from tests.e2e.postgres_clients import superuser_on

SCHEMA = """
CREATE DOMAIN word AS text COLLATE "de-x-icu";
CREATE TYPE words AS RANGE (subtype = text, collation = "de-x-icu");
CREATE TYPE pair AS (a word, b int);
CREATE TABLE t (id int, plain text, icu text COLLATE "en-x-icu", root text COLLATE unicode, span words, pairs pair[]);
CREATE INDEX old_key ON t (icu);
CREATE INDEX old_root ON t (root);
CREATE INDEX old_given ON t (plain COLLATE "sv-x-icu");
CREATE INDEX old_expression ON t (length(lower(icu)));
CREATE INDEX old_predicate ON t (id) WHERE plain > 'm' COLLATE unicode;
CREATE INDEX old_range ON t USING gist (span);
CREATE INDEX "old_Composite" ON t (pairs);
CREATE INDEX kept_id ON t (id);
CREATE INDEX kept_plain ON t (lower(plain));
CREATE MATERIALIZED VIEW v AS TABLE t;
CREATE INDEX old_view ON v (icu);
CREATE TABLE parts (id int, name word) PARTITION BY LIST (id);
CREATE TABLE old_part PARTITION OF parts DEFAULT;
CREATE INDEX ON parts (name);
CREATE TABLE names (id int, name word CONSTRAINT unique_name UNIQUE);
INSERT INTO names VALUES (1, 'a');
CREATE COLLATION shift (provider = icu, locale = 'de');
CREATE TABLE ranges (id int GENERATED ALWAYS AS IDENTITY, name text COLLATE shift PRIMARY KEY)
    PARTITION BY RANGE (name);
CREATE TABLE low PARTITION OF ranges FOR VALUES FROM (MINVALUE) TO ('m');
CREATE TABLE high PARTITION OF ranges FOR VALUES FROM ('m') TO (MAXVALUE);
CREATE TABLE uses (name text COLLATE shift REFERENCES ranges ON DELETE CASCADE);
INSERT INTO ranges (name) VALUES ('a'), ('ä'), ('z'); INSERT INTO uses VALUES ('ä');
CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END';
CREATE TRIGGER refused BEFORE INSERT OR UPDATE OR DELETE ON ranges FOR EACH ROW EXECUTE FUNCTION refuse();
ALTER TABLE ranges ADD CHECK (current_user = 'app_sorted');
ALTER TABLE ranges ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY last ON ranges USING (id = 3);
"""
REORDER = "UPDATE pg_collation SET colllocale = 'sv' WHERE collname = 'shift'"
"""Imitates a library with another order: in Swedish, ä comes after z."""
FILES = "SELECT relname, relfilenode FROM pg_class WHERE relkind = 'i' AND relnamespace = 'public'::regnamespace"
OUTDATED = "SELECT count(*) FROM pg_collation WHERE collversion <> pg_collation_actual_version(oid)"


def age_collations(primary, database):
    with superuser_on(primary, database) as session:
        session.execute("UPDATE pg_collation SET collversion = '1' WHERE collprovider = 'i'")


def index_warnings(node):
    return [text for text in node.status()["warnings"] if "index" in text]


@pytest.mark.nightly
def test_a_promoted_primary_rebuilds_outdated_indexes_and_reports_duplicates(mesh):
    primary, standby, _ = wait_for_copies(mesh, 3)
    printed(primary, "create", "sorted")
    with connect(primary, "sorted") as session:
        session.execute(SCHEMA)
        before = set(session.execute(FILES))
    with superuser_on(primary, "sorted") as session:
        ready = "UPDATE pg_index SET indisready = %s WHERE indexrelid = 'unique_name'::regclass"
        session.execute(ready, [False])
        session.execute("INSERT INTO names VALUES (2, 'a')")
        session.execute(ready, [True])
        session.execute(REORDER)
    age_collations(primary, "sorted")

    printed(primary, "switchover")
    with connect(primary, "sorted") as session:
        kept = {name for name, _ in before & set(session.execute(FILES))}
        assert kept == {"kept_id", "kept_plain", "unique_name"}
        assert session.execute("SELECT * FROM high ORDER BY id").fetchall() == [(2, "ä"), (3, "z")]
        assert session.execute("TABLE ranges").fetchall() == [(3, "z")]
        assert session.execute("TABLE uses").fetchall() == [("ä",)]
        assert session.execute(OUTDATED).fetchone() != (0,)
        (warning,) = wait_until("status warns", lambda: [e for e in index_warnings(standby) if "duplicate key" in e])
        assert "`REINDEX INDEX public.unique_name`" in warning
        session.execute("DELETE FROM names WHERE id = 2; REINDEX INDEX public.unique_name")
        wait_until("the warning has ended", lambda: not index_warnings(standby), COPIES_S)
        assert session.execute(OUTDATED).fetchone() == (0,)
    printed(primary, "drop", "sorted", "--yes")


@pytest.mark.nightly
def test_only_the_database_that_is_being_rebuilt_holds_its_clients(mesh):
    primary, other, _ = wait_for_copies(mesh, 3)
    printed(primary, "create", "slow")
    with connect(primary, "slow") as session:
        session.execute(
            """
            CREATE TABLE t (name text COLLATE "en-x-icu"); INSERT INTO t VALUES ('a');
            CREATE FUNCTION key(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
            CREATE INDEX by_key ON t (key(name));
            CREATE OR REPLACE FUNCTION key(text) RETURNS text IMMUTABLE LANGUAGE plpgsql
                AS 'BEGIN PERFORM pg_sleep(3600); RETURN $1; END'
            """
        )
    age_collations(primary, "slow")
    printed(primary, "set", "max_locks_per_transaction=65")
    primary, other, _ = wait_for_copies(mesh, 3)  # the restart has moved the primary
    wait_until("status says why", lambda: "slow admits no clients" in "".join(index_warnings(other)))
    for node in (primary, other):
        connect(node).close()
        with pytest.raises(psycopg.errors.ConnectionTimeout):
            connect(node, "slow", connect_timeout=2)
    with superuser_on(primary, "slow") as session:
        session.execute("CREATE OR REPLACE FUNCTION key(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1'")
        session.execute("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'REINDEX%'")
    wait_until("the failure is shown", lambda: "the rebuild failed" in "".join(index_warnings(other)))
    connect(other, "slow").close()
    printed(primary, "drop", "slow", "--yes")
    wait_until("the warning has ended", lambda: not index_warnings(other))
    printed(primary, "set", "--reset", "max_locks_per_transaction")
