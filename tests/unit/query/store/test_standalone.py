"""A store that sessions can read and write without a mesh."""

from __future__ import annotations

from pathlib import Path

import msgpack
import pytest

from query.catalog.definitions import CATALOG, Column, Key, Table
from query.errors import SqlError
from query.store.entries import SQL, Commit, ObjectChange, Reserve, TableChanges
from query.types import INT4, TEXT
from tests.standalone_store import StandaloneStore


async def test_what_was_proposed_is_read_by_the_next_statement(tmp_path: Path) -> None:
    store = StandaloneStore(tmp_path / "sql")
    reader = store.connect()
    oid, _ = map(int, (await store.propose(SQL.encode(Reserve(0, 2)), deadline=0)).split())
    key = Key(oid + 1, "people_pkey", (1,), primary=True)
    table = Table(oid, 2200, "people", 10, (Column(1, "id", INT4), Column(2, "name", TEXT)), (key,))
    rows = TableChanges(oid, 0, (1, 2), msgpack.packb([[1, "Ada"], [2, "Grace"]]))
    entry = SQL.encode(Commit((ObjectChange(oid, 0, CATALOG.encode(table)),), (rows,)))
    await store.propose(entry, deadline=0)
    assert reader.execute(f"SELECT c1, c2 FROM t{oid} ORDER BY _id").fetchall() == [(1, "Ada"), (2, "Grace")]

    ((stamp,),) = reader.execute("SELECT entry FROM objects WHERE oid = ?", (oid,))
    again = TableChanges(oid, stamp, (1, 2), msgpack.packb([[2, "Barbara"]]))
    with pytest.raises(SqlError, match="people_pkey") as refused:
        await store.propose(SQL.encode(Commit((), (again,))), deadline=0)
    assert (refused.value.sqlstate, refused.value.detail) == ("23505", "Key (id)=(2) already exists.")
    reader.close()
    store.close()
