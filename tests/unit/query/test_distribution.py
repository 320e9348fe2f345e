"""Each table has a strategy and a slot map, and plans go by them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import msgpack

from cli.db.statements import TABLES_IN_DETAIL
from query.catalog.catalog_reader import CatalogReader
from query.catalog.definitions import AT_HOME, CATALOG, Distribution, Table
from query.session.sessions import Sessions
from query.store.entries import SQL, Commit, ObjectChange
from query.values.array_form import listed
from tests.standalone_store import StandaloneStore
from tests.unit.query.clients import refusal, say


def test_a_table_of_an_older_program_is_at_home() -> None:
    older = msgpack.packb(["catalog.table", 1, [16384, 2200, "t", 10, [], [], [], [], [], ""]])
    table = CATALOG.decode(older, Table)
    assert table.distribution == AT_HOME


async def test_a_plan_knows_its_groups_and_refuses_those_that_are_not_served(tmp_path: Path) -> None:
    store = StandaloneStore(tmp_path)
    session = await Sessions(store).begin("freecloud", "freecloud", {})
    for text in ("create table here (a int)", "create table t (a int)", "create view v as table t"):
        await say(session, text)
    assert (await say(session, "explain verbose table v"))[-1] == ("Groups: 0",)
    assert not await refusal(session, "table t")

    entry, table = next(each for each in CatalogReader().read(store.connect()).objects.values() if each[1].name == "t")
    assert isinstance(table, Table)
    moved = replace(table, distribution=Distribution("whole", (3,)))
    store.apply(SQL.encode(Commit((ObjectChange(table.oid, entry, CATALOG.encode(moved)),), ())))

    reads = ("table t", "table v", "copy t to stdout", "delete from here where exists (select from t)")
    for text in (*reads, "insert into t values (1)", "update v set a = 1", "with d as (delete from t) select"):
        assert await refusal(session, text) == "0A000", text
    await say(session, "alter table t rename to there")
    assert await say(session, TABLES_IN_DETAIL) == [
        ("public", "here", "base table", "whole", listed([0]), None),
        ("public", "there", "base table", "whole", listed([3]), None),
        ("public", "v", "view", None, None, None),
    ]


async def test_a_table_named_db_instances_comes_before_the_system_view(tmp_path: Path) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    assert await say(session, "select count(*) from db_instances") == [(0,)]
    for text in ("create table db_instances (a int)", "insert into db_instances values (7)"):
        await say(session, text)
    await say(session, "alter table db_instances add b int")
    assert await say(session, "table db_instances") == [(7, None)]
    assert await say(session, "select count(*) from pg_catalog.db_instances") == [(0,)]
    await say(session, "drop table db_instances")
    assert await say(session, "table db_instances") == []
