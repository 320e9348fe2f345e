"""Where the file's transactions end is each node's own affair: no answer goes by it, and no reader sees two of them."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path

import pytest

from query.catalog.catalog_reader import CatalogReader
from query.errors import SqlError
from query.store.entries import TableRead
from query.types import INT4
from tests.unit.query.store.script import Script, table_of

READ, WRITTEN = table_of(20_000, "read", ("n", INT4)), table_of(20_001, "written", ("n", INT4))


@pytest.mark.parametrize("is_one_batch", [False, True])
def test_who_has_read_a_table_that_was_dropped_since_is_refused(tmp_path: Path, is_one_batch: bool) -> None:
    script = Script(tmp_path)
    script.put(READ, WRITTEN)
    with script.store.part.batch() if is_one_batch else nullcontext():
        script.commit(script.insert(READ, [1]))
        read = TableRead(READ.oid, script.store.part.applied)
        script.drop(READ.oid)
        with pytest.raises(SqlError, match="could not serialize"):
            script.commit(script.insert(WRITTEN, [1]), reads=[read])


@pytest.mark.parametrize("before", ["SELECT oid", "SELECT definition"])
def test_a_catalog_is_of_one_moment_whatever_is_applied_while_it_is_read(tmp_path: Path, before: str) -> None:
    script = Script(tmp_path)
    script.put(READ)
    connection, reader = script.store.connect(), CatalogReader()

    def drop(cursor: object, text: str, bindings: object) -> bool:
        if text.startswith(before) and script.entry_of(READ.oid):
            script.drop(READ.oid)
        return True

    connection.exec_trace = drop
    assert reader.read(connection).find(READ.oid) == READ
    assert reader.read(connection).find(READ.oid) is None
