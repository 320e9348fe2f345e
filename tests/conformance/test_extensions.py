"""Extensions and recorded indexes: dumps, client drivers, notices, and what is refused or limited."""

from __future__ import annotations

import random
import tempfile
from collections.abc import Callable
from pathlib import Path

import psycopg
import pytest
import trio

from query.errors import SqlError
from query.functions import trigrams
from tests.conformance.served_sessions import serving_sessions
from tests.conformance.test_pg_dump import Server, contents, dump_of, theirs
from tests.postgres import Postgres

__all__ = ["theirs"]

SCHEMA = """
CREATE SCHEMA kit; ALTER SCHEMA public OWNER TO CURRENT_USER; COMMENT ON SCHEMA public IS 'shared';
CREATE EXTENSION "uuid-ossp" SCHEMA kit; CREATE EXTENSION pgcrypto; CREATE EXTENSION pg_trgm;
CREATE EXTENSION citext; CREATE EXTENSION btree_gin;
COMMENT ON EXTENSION pg_trgm IS 'for the search box';
CREATE TABLE members (
    id uuid PRIMARY KEY DEFAULT kit.uuid_generate_v4(),
    token text DEFAULT encode(gen_random_bytes(8), 'hex'),
    email citext UNIQUE CHECK (email <> 'root' AND email LIKE '%@%'),
    aliases citext[] DEFAULT '{}',
    name text,
    meta jsonb
);
CREATE TABLE notes (author citext REFERENCES members (email), made timestamptz);
CREATE INDEX ON members USING gin (id, name gin_trgm_ops) WITH (fastupdate = off);
CREATE INDEX ON members USING gist (lower(name) gist_trgm_ops (siglen = 32)) WHERE name <-> 'a' < 1;
CREATE INDEX ON members USING gin (meta jsonb_path_ops);
CREATE INDEX ON notes USING brin (made) WITH (pages_per_range = 16);
CREATE UNIQUE INDEX ON members (digest(name, 'sha256'));
CREATE VIEW found AS
SELECT max(email)::text AS last, min(name <-> 'Anne') AS distance, bool_or(strpos(email, 'X') > 0) AS has_x
FROM members WHERE email IN ('ANN@x', 'bob@x') AND name % 'Anne';
INSERT INTO members VALUES (kit.uuid_nil(), 't', 'Ann@x', '{Annie}', 'Anna', '{}');
INSERT INTO notes VALUES ('ann@X', NULL);
"""


async def with_database(use: Callable[[str], None]) -> None:
    with tempfile.TemporaryDirectory(prefix="extensions-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            await trio.to_thread.run_sync(use, conninfo)


async def test_a_dump_keeps_extensions_and_what_uses_them(theirs: Server) -> None:
    def there_and_back(conninfo: str) -> None:
        ours, original = Server(conninfo), theirs.new(SCHEMA)
        moved = theirs.copy_of(ours.copy_of(ours.new(SCHEMA), "plain"), "custom")
        back = theirs.copy_of(ours.copy_of(original, "custom"), "plain")
        assert dump_of(moved) == dump_of(back) == dump_of(theirs.copy_of(original, "plain"))
        assert contents(moved) == contents(original)

    await with_database(there_and_back)


async def test_a_driver_gets_notices_and_named_refusals() -> None:
    refused = {
        "CREATE EXTENSION postgis": ("0A000", "db attach"),
        "SELECT pgp_sym_encrypt('a', 'b')": ("0A000", "pgp_sym_encrypt"),
        "SELECT gen_salt('md5')": ("0A000", "gen_salt('bf')"),
        "SELECT crypt('a', '$1$salt')": ("0A000", "gen_salt('bf')"),
        "SELECT crypt('a', gen_salt('bf', 31))": ("54000", "limit of 14"),
        "SELECT similarity(repeat('a', 1000001), 'a')": ("54000", "limit of 1000000"),
        "CREATE INDEX ON members USING spgist (name)": ("0A000", "spgist"),
        "INSERT INTO doors VALUES ('k1 ')": ("0A000", "trailing spaces"),
        "ALTER TABLE padded ADD FOREIGN KEY (k) REFERENCES keys NOT VALID": ("0A000", "trailing spaces"),
    }

    def use(conninfo: str) -> None:
        with psycopg.connect(conninfo, autocommit=True) as connection:
            notices: list[str | None] = []
            connection.add_notice_handler(lambda notice: notices.append(notice.message_primary))
            connection.execute(SCHEMA)
            assert 'brin index "notes_made_idx" is recorded, but queries will not use it' in notices
            found = connection.execute("SELECT email FROM members WHERE email = %s", ["ANN@X"], prepare=True)
            assert found.fetchall() == [("Ann@x",)]
            connection.execute(
                "CREATE TABLE keys (k char(4) PRIMARY KEY); INSERT INTO keys VALUES ('k1');"
                "CREATE TABLE doors (k text REFERENCES keys); CREATE TABLE padded AS SELECT 'k1 ' AS k"
            )
            for statement, (sqlstate, words) in refused.items():
                with pytest.raises(psycopg.Error) as raised:
                    connection.execute(statement.encode())
                assert raised.value.sqlstate == sqlstate and words in str(raised.value), statement
            connection.execute("SET statement_timeout = 200")
            with pytest.raises(psycopg.errors.QueryCanceled):
                connection.execute("SELECT max(crypt(g::text, gen_salt('bf', 10))) FROM generate_series(1, 99999) g")

    await with_database(use)


def test_similarities_of_generated_texts_are_those_of_postgresql(postgres: Postgres) -> None:
    chance = random.Random(1)
    firsts, seconds = (
        ["".join(chance.choices("aabBä1  -", k=chance.randrange(n))) for _ in range(500)] for n in (9, 40)
    )
    with psycopg.connect(postgres.conninfo()) as connection, connection.transaction(force_rollback=True):
        connection.execute("CREATE EXTENSION pg_trgm")
        rows = connection.execute(
            "SELECT a, b, similarity(a, b)::float8, word_similarity(a, b)::float8, strict_word_similarity(a, b)::float8"
            " FROM unnest(%s::text[], %s::text[]) t (a, b)",
            (firsts, seconds),
        )
        for a, b, *expected in rows:
            ours = (
                trigrams.similarity(a, b),
                trigrams.word_similarity(a, b),
                trigrams.word_similarity(a, b, is_strict=True),
            )
            assert list(ours) == expected, (a, b)


def test_word_similarity_gives_up_at_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trigrams, "STEPS_MAX", 1000)
    with pytest.raises(SqlError, match="more than 1000 comparisons"):
        trigrams.word_similarity("ab", "ab " * 1000)
