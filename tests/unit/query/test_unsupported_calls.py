"""CREATE FUNCTION warns of the unsupported features in a body, and of nothing that works."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import POSTGRES_HINT, SqlError
from query.session.session import SqlSession
from tests.unit.query.clients import say, sessions_at

UNSUPPORTED = {
    "SELECT pg_notify('a', $1); SELECT pg_catalog.pg_notify('b', $1)": ["function pg_notify"],
    "NOTIFY tasks; LISTEN tasks": ["NOTIFY", "LISTEN"],
    "SELECT to_tsvector('english', $1) @@ 'a'::tsquery": ["function to_tsvector", "type tsquery"],
    "SELECT 1 FROM plainto_tsquery($1)": ["function plainto_tsquery"],
    "SELECT pgp_sym_encrypt($1, 'key')": ["function pgp_sym_encrypt"],
    "CALL other()": ["CALL"],
    "BEGIN IF true THEN PERFORM pg_notify('a', $1); END IF; END": ["function pg_notify"],
    "BEGIN RAISE 'no'; EXCEPTION WHEN others THEN NOTIFY tasks, 'a'; END": ["NOTIFY"],
    "DECLARE words text := to_tsvector($1); BEGIN END": ["function to_tsvector"],
    "BEGIN CASE $1 WHEN ts_lexize('simple', $1)::text THEN END CASE; END": ["function ts_lexize"],
    "BEGIN EXECUTE 'SELECT pg_notify($1, $1)' USING $1; END": ["function pg_notify"],
    "BEGIN EXECUTE format('notify %I', $1); EXECUTE 'LISTEN ' || $1 || '_2'; END": ["NOTIFY", "LISTEN"],
}

SUPPORTED = (
    "SELECT 'pg_notify(1, 2)' AS notify, 1 AS to_tsvector /* NOTIFY a */; UNLISTEN *",
    "SELECT rank() OVER (), rank(1) WITHIN GROUP (ORDER BY 1), count(*), mode() WITHIN GROUP (ORDER BY 1)",
    "SELECT coalesce($1, user), length($1), text(1), json('1'), NULL::xml IS NULL, digest($1, 'md5'), 'a'::char",
    "SELECT '{}'::jsonb @@ '$.a == 1', $1 SIMILAR TO 'a', extract(day FROM now()), jsonb_extract_path('{}', 'a')",
    "SELECT to_tsquery(1), public.to_tsquery(1)",
    "DECLARE notify int; BEGIN notify := 1; EXECUTE 'SELECT ''NOTIFY a'''; END",
    "BEGIN IF false THEN PERFORM area(1), later(), own.pg_notify('a', 'b') FROM missing; EXECUTE 'a '''; END IF; END",
)


async def warnings_of(session: SqlSession, body: str) -> list[str]:
    language = "plpgsql" if body.endswith("END") else "sql"
    await say(session, f"CREATE OR REPLACE FUNCTION f(text) RETURNS void LANGUAGE {language} AS $${body}$$")
    notices = session.take_notices()
    assert all((each.severity, each.hint) == ("WARNING", POSTGRES_HINT) for each in notices)
    return [each.text for each in notices]


@pytest.mark.parametrize("check", ["on", "off"])
async def test_a_function_is_created_with_a_warning_for_each_unsupported_feature(tmp_path: Path, check: str) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE EXTENSION pgcrypto")
    await say(session, f"SET check_function_bodies = {check}")
    for body, features in UNSUPPORTED.items():
        start = "function f(text) can fail when it is called, because"
        assert await warnings_of(session, body) == [f"{start} {each} is not supported" for each in features], body
        with pytest.raises(SqlError, match="is not supported"):
            await say(session, "SELECT f('a')")


async def test_a_function_that_works_gets_no_warning(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE EXTENSION pgcrypto")
    await say(session, "CREATE FUNCTION to_tsquery(int) RETURNS int LANGUAGE sql AS 'SELECT 1'")
    for body in SUPPORTED:
        assert await warnings_of(session, body) == [], body
        await say(session, "SELECT f('a')")
