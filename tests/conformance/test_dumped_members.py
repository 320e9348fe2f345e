"""Enums, functions, triggers, extensions and materialized views survive `db backup` and `pg_dump`."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest
import trio

from tests.conformance import test_backup_between_engines as backups
from tests.conformance import test_pg_dump as dumps
from tests.conformance.served_sessions import serving_sessions
from tests.conformance.test_backup_between_engines import Connect, back_up, restore, run

ours, theirs, server = backups.ours, backups.theirs, dumps.theirs

DEFINITIONS = Path(__file__).with_name("dumped_members.sql").read_text()

GRANTS = """
ALTER SCHEMA public OWNER TO dump_reader;
COMMENT ON SCHEMA public IS 'The same in both';
REVOKE ALL ON FUNCTION twice(a text) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION twice(text), entries TO dump_reader;
REVOKE USAGE ON TYPE nothing FROM PUBLIC;
GRANT ALL ON TYPE nothing TO dump_reader;
GRANT SELECT ON totals TO dump_reader;
ALTER FUNCTION count_edit OWNER TO dump_reader;
ALTER TYPE "Other"."Mood" OWNER TO dump_reader;
ALTER MATERIALIZED VIEW empty OWNER TO dump_reader;
"""

PROBES = (
    "SELECT * FROM diary ORDER BY id",
    "INSERT INTO diary (id) VALUES (3) RETURNING *",
    "SELECT * FROM totals, a_copy, all_copies()",
    "SELECT matviewname, ispopulated, hasindexes FROM pg_matviews ORDER BY 1",
    "SELECT enumlabel FROM pg_enum ORDER BY enumsortorder",
    "SELECT tgname, tgenabled FROM pg_trigger ORDER BY 1",
    "SELECT description FROM pg_description WHERE objoid >= 16384 AND description ~ '^[A-Z]' ORDER BY 1",
)


def probe(connect: Connect) -> list[object]:
    return [run(connect, text) for text in PROBES]


def test_a_backup_moves_to_postgres_and_back(ours: tuple[Connect, Connect], theirs: Connect, tmp_path: Path) -> None:
    run(ours[0], DEFINITIONS)
    restore(theirs, back_up(ours[0], tmp_path / "ours.sql"))
    restore(ours[1], back_up(theirs, tmp_path / "theirs.sql"))
    assert probe(ours[0]) == probe(theirs) == probe(ours[1])


@pytest.mark.nightly
def test_an_app_owns_its_types_and_functions_after_a_restore(ours: tuple[Connect, Connect], tmp_path: Path) -> None:
    run(ours[0], "CREATE ROLE app_x; CREATE SCHEMA AUTHORIZATION app_x")
    own = """SET ROLE app_x; SET search_path = app_x; CREATE TYPE mood AS ENUM ('ok');
        CREATE FUNCTION f(m mood) RETURNS int LANGUAGE sql AS 'SELECT 1'; CREATE MATERIALIZED VIEW v AS SELECT 1 AS a"""
    run(ours[0], own)
    restore(ours[1], back_up(ours[0], tmp_path / "ours.sql"))
    changes = "DROP FUNCTION app_x.f; ALTER TYPE app_x.mood ADD VALUE 'glad'; REFRESH MATERIALIZED VIEW app_x.v"
    assert run(ours[1], f"SET ROLE app_x; {changes}; SELECT a FROM app_x.v") == [("1",)]


@pytest.mark.nightly
async def test_pg_dump_makes_the_same_database_in_both(server: dumps.Server) -> None:
    def there_and_back(conninfo: str) -> None:
        here, original = dumps.Server(conninfo), server.new(DEFINITIONS + GRANTS)
        expected = dumps.dump_of(server.copy_of(original, "plain"))
        assert dumps.dump_of(server.copy_of(here.copy_of(original, "custom"), "plain")) == expected
        own = here.new(DEFINITIONS + GRANTS)
        assert dumps.dump_of(server.copy_of(here.copy_of(own, "plain"), "custom")) == expected

    with tempfile.TemporaryDirectory(prefix="dumped-") as folder:
        async with serving_sessions(Path(folder)) as conninfo:
            await trio.to_thread.run_sync(there_and_back, conninfo)
