"""The same scripts in a session of ours and in one of PostgreSQL's: each statement has the same tag, rows or error."""

from __future__ import annotations

import re
from pathlib import Path

import psycopg
import pytest
import trio

from query.errors import SqlError
from query.parse.statement import split
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.store.catalog import DATABASE, OWNER
from query.values.codecs import codec_of
from tests.postgres import Postgres
from tests.standalone_store import StandaloneStore
from tests.tiers import sized
from tests.unit.query.draining import STRATEGIES, shard_all

SCRIPTS = sorted((Path(__file__).parent / "session_scripts").glob("*.sql"))
KEYED = [script for script in SCRIPTS if "primary key" in script.read_text().lower()]

REFUSED_IF_SHARDED = re.compile(r"""\('0A000', 'cannot (alter type of column "\w+" of sharded table|drop shard key)""")

ROWS_AT_ONCE = 1000


def asked(connection: psycopg.Connection, text: str) -> object:
    try:
        cursor = connection.execute(text, prepare=False)
        found = cursor.pgresult
        assert found is not None, "there is an answer"
        cells = [[found.get_value(row, column) for column in range(found.nfields)] for row in range(found.ntuples)]
        return cursor.statusmessage, [tuple(None if cell is None else cell.decode() for cell in row) for row in cells]
    except psycopg.Error as error:
        return error.sqlstate, error.diag.message_primary, error.diag.message_detail or ""


async def executed(session: SqlSession, text: str) -> object:
    try:
        execution = await session.execute(await session.prepare(text, ()), ())
        rows = list(found := await execution.fetch(ROWS_AT_ONCE)) if execution.columns is not None else []
        while execution.columns is not None and len(found) == ROWS_AT_ONCE:
            rows += (found := await execution.fetch(ROWS_AT_ONCE))
        await session.finish()
    except SqlError as error:
        session.fail()
        return error.sqlstate, error.what, error.detail
    codecs = [(codec_of(column.type), column.typmod) for column in execution.columns or ()]
    texts = [
        tuple(
            None if value is None else codec.write_text(value, typmod, session.settings)
            for value, (codec, typmod) in zip(row, codecs, strict=True)
        )
        for row in rows
    ]
    return execution.tag, texts


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.stem)
def test_a_session_does_what_postgresql_does(postgres: Postgres, tmp_path: Path, script: Path) -> None:
    async def compare(connection: psycopg.Connection) -> None:
        session = await Sessions(StandaloneStore(tmp_path)).begin(OWNER.name, DATABASE.name, {})
        for text in split(script.read_text()):
            ours = await executed(session, text)
            if REFUSED_IF_SHARDED.match(str(ours)):
                asked(connection, "select 1 / 0")  # its transaction fails as well
            else:
                assert ours == asked(connection, text), text
        await session.close()

    with psycopg.connect(postgres.conninfo(), autocommit=True) as server:
        server.execute("create database scripts")
        try:
            with psycopg.connect(postgres.conninfo("scripts"), autocommit=True) as connection:
                trio.run(compare, connection)
        finally:
            server.execute("drop database scripts")


@pytest.mark.nightly_except("cascades-hash")
@pytest.mark.parametrize("strategy", STRATEGIES)
@pytest.mark.parametrize("script", KEYED, ids=lambda script: script.stem)
def test_sharded_tables_do_the_same(
    postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: Path, strategy: str
) -> None:
    shard_all(monkeypatch, strategy, chance=sized(0.3, full=1))
    test_a_session_does_what_postgresql_does(postgres, tmp_path, script)
