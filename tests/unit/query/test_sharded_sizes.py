"""The size functions count one copy of the rows that holders store."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import say

ROWS, ROW_BYTES = 500, 1000


async def test_the_size_of_a_drained_table_is_that_of_its_rows(tmp_path: Path) -> None:
    with closing(StandaloneStore(tmp_path, holders=4)) as store:
        session = await Sessions(store).begin("freecloud", "freecloud", {})
        rows = f"select i, repeat('x', {ROW_BYTES}) from generate_series(1, {ROWS}) i"
        await say(session, f"create table t with (shard_key = i) as {rows}")
        store.drain()
        session = await Sessions(store).begin("freecloud", "freecloud", {})
        sizes = "select pg_table_size(oid), pg_database_size('freecloud') from pg_class where relname = 't'"
        ((table, database),) = await say(session, sizes)
        assert isinstance(table, int) and isinstance(database, int)
        assert ROWS * ROW_BYTES < table < 1.2 * ROWS * ROW_BYTES
        assert database > table
