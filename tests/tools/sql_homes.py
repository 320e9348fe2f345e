"""The SQL objects of a stored home: an enum, extensions, a GIN index, a materialized view, functions and a trigger."""

from __future__ import annotations

import psycopg
import pytest

from tests.e2e.bank_clients import connect
from tests.e2e.cluster import Daemon

SQL_OBJECTS_LEVEL = 20
DEFAULT_PRIVILEGES_LEVEL = 28

STATEMENTS = (
    "CREATE EXTENSION citext",
    "CREATE EXTENSION pg_trgm",
    "CREATE TYPE rarity AS ENUM ('common', 'rare')",
    "ALTER TYPE rarity ADD VALUE 'scarce' BEFORE 'rare'",
    "CREATE FUNCTION pairs(birds int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT birds / 2'",
    "CREATE TABLE birds (name citext UNIQUE, rarity rarity NOT NULL DEFAULT 'scarce', earlier rarity[],"
    " seen int CHECK (pairs(seen) < 100), note text)",
    "CREATE INDEX birds_by_rarity ON birds (rarity)",
    "CREATE INDEX birds_by_note ON birds USING gin (note gin_trgm_ops)",
    "CREATE FUNCTION remember_rarity() RETURNS trigger LANGUAGE plpgsql AS"
    " $$ BEGIN NEW.earlier := OLD.earlier || OLD.rarity; RETURN NEW; END $$",
    "CREATE TRIGGER remembered BEFORE UPDATE OF rarity ON birds FOR EACH ROW"
    " WHEN (OLD.rarity <> NEW.rarity) EXECUTE FUNCTION remember_rarity()",
    "CREATE FUNCTION rarity_of(bird citext, OUT found_as rarity) LANGUAGE plpgsql STABLE AS"
    " $$ BEGIN SELECT rarity INTO STRICT found_as FROM birds WHERE name = bird; END $$",
    "INSERT INTO birds (name, rarity, seen) VALUES ('Heron', 'common', 9), ('Ibis', 'common', 1), ('Ä', DEFAULT, 4)",
    "UPDATE birds SET rarity = 'rare' WHERE name = 'ibis'",
    "CREATE MATERIALIZED VIEW census AS SELECT rarity, sum(pairs(seen)) AS pairs FROM birds"
    " WHERE rarity < 'rare' GROUP BY rarity",
    "UPDATE birds SET seen = 20 WHERE name = 'heron'",  # the view is stale from here on
)

CENSUS = "SELECT rarity::text, pairs FROM census ORDER BY census.rarity"

STORED = (
    ("SELECT enum_range(NULL::rarity)::text", [("{common,scarce,rare}",)]),
    ("SELECT name::text FROM birds ORDER BY rarity", [("Heron",), ("Ä",), ("Ibis",)]),
    ("SELECT earlier::text FROM birds WHERE rarity = 'rare'", [("{common}",)]),
    ("SELECT seen FROM birds WHERE name = 'ä'", [(4,)]),
    ("SELECT pairs(7), rarity_of('IBIS')::text", [(3, "rare")]),
    (
        "SELECT pg_get_indexdef('birds_by_note'::regclass)",
        [("CREATE INDEX birds_by_note ON public.birds USING gin (note gin_trgm_ops)",)],
    ),
)
"""Queries and their results. Those on a key fail if a later version computes another key for a stored value."""

CHANGES = (
    "ALTER TYPE rarity ADD VALUE 'local' AFTER 'common'",
    "INSERT INTO birds (name, seen) VALUES ('Stork', 2)",
    "UPDATE birds SET rarity = 'local' WHERE name = 'IBIS'",
    "REFRESH MATERIALIZED VIEW census",
)

CHANGED = (
    ("SELECT earlier::text FROM birds WHERE name = 'ibis'", [("{common,rare}",)]),
    (CENSUS, [("common", 10), ("local", 0), ("scarce", 3)]),
)

REFUSED = (
    ("INSERT INTO birds (name) VALUES ('HERON')", psycopg.errors.UniqueViolation),
    ("INSERT INTO birds (seen) VALUES (200)", psycopg.errors.CheckViolation),
    ("DROP FUNCTION remember_rarity", psycopg.errors.DependentObjectsStillExist),
    ("DROP EXTENSION pg_trgm", psycopg.errors.DependentObjectsStillExist),
)


def use_sql_objects(node: Daemon) -> None:
    with connect(node) as session:
        for statement in STATEMENTS:
            session.execute(statement)


def check_sql_objects(node: Daemon, *, is_refreshed: bool = False) -> None:
    """Read the stored objects, then check that their keys, checks, dependencies and trigger still apply."""
    with connect(node) as session:
        for query, rows in STORED:
            assert session.execute(query).fetchall() == rows, query
        assert session.execute(CENSUS).fetchall() == [("common", 10 if is_refreshed else 4), ("scarce", 2)]
        for statement, error in REFUSED:
            with pytest.raises(error):
                session.execute(statement)
        for statement in CHANGES:
            session.execute(statement)
        for query, rows in CHANGED:
            assert session.execute(query).fetchall() == rows, query


def use_default_privileges(node: Daemon) -> None:
    with connect(node) as session:
        session.execute("CREATE ROLE birder; CREATE ROLE visitor; CREATE SCHEMA hide AUTHORIZATION birder")
        session.execute("ALTER DEFAULT PRIVILEGES FOR ROLE birder IN SCHEMA hide GRANT SELECT ON TABLES TO visitor")
        session.execute("ALTER DEFAULT PRIVILEGES FOR ROLE birder REVOKE USAGE ON TYPES FROM PUBLIC")


def check_default_privileges(node: Daemon) -> None:
    with connect(node) as session:
        session.execute("SET ROLE birder; CREATE TABLE hide.log (); CREATE TYPE hide.song AS ENUM ()")
        query = "SELECT relacl::text, typacl::text FROM pg_class, pg_type WHERE relname = 'log' AND typname = 'song'"
        assert session.execute(query).fetchall() == [("{birder=arwdDxt/birder,visitor=r/birder}", "{birder=U/birder}")]
