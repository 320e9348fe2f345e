"""Views that an older version stored keep working, even if a new statement may not use their text."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from query.catalog.catalog_reader import CatalogReader
from query.catalog.definitions import CATALOG, View
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.store.alone import Alone
from query.store.catalog import DATABASE, OWNER
from query.store.entries import SQL, Commit, ObjectChange


async def rows_of(session: SqlSession, text: str) -> list[object]:
    execution = await session.execute(await session.prepare(text, ()), ())
    rows = await execution.fetch(100) if execution.columns is not None else []
    await session.finish()
    return [row[0] for row in rows]


async def session_with_view(folder: Path, query: str) -> SqlSession:
    """Open a session on a store whose view `v` has this text, which no statement has checked."""
    store = Alone(folder)
    session = await Sessions(store).begin(OWNER.name, DATABASE.name, {})
    for text in ("create table t (s text)", "insert into t values ('a'), ('b')", "create view v as table t"):
        await rows_of(session, text)
    with closing(store.connect()) as connection:
        catalog = CatalogReader().read(connection)
    (view,) = (each for each in catalog.everything(DATABASE.oid) if isinstance(each, View))
    change = ObjectChange(view.oid, catalog.entry_of(view.oid), CATALOG.encode(replace(view, query=query)))
    store.apply(SQL.encode(Commit((change,), ())))
    return session


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("""SELECT (e).value FROM jsonb_array_elements_text('["a"]') AS e""", "a"),
        ("SELECT row_to_json(e)::text FROM jsonb_array_elements('[1]') AS e", '{"value":1}'),
        ("SELECT z.z FROM unnest(ARRAY[1], ARRAY['a']) AS z (n)", "a"),
        ("SELECT z FROM unnest(ARRAY[1], ARRAY['a']) AS z (n)", "a"),
        ("SELECT k FROM jsonb_each('{\"a\": 1}') AS e (k text, v jsonb)", "a"),
        ("SELECT unnest(ARRAY[s]) FROM public.t WHERE s = 'a' GROUP BY length(s)", "a"),
        ("SELECT to_jsonb(e)::text FROM jsonb_array_elements('[1]') AS e", "1"),  # valid text gets the right answer
    ],
)
async def test_a_stored_view_can_be_read_and_shown(tmp_path: Path, query: str, expected: str) -> None:
    session = await session_with_view(tmp_path, query)
    await rows_of(session, "create view above as table v")
    assert await rows_of(session, "table above") == [expected]
    assert "FROM" in str(await rows_of(session, "select pg_get_viewdef('v')"))
    await session.close()


async def test_a_stored_view_can_be_written_through(tmp_path: Path) -> None:
    allowed = """SELECT (e).value FROM jsonb_array_elements_text('["a"]') AS e"""
    session = await session_with_view(tmp_path, f"SELECT s FROM public.t WHERE s IN ({allowed})")
    await rows_of(session, "delete from v")
    assert await rows_of(session, "table t") == ["b"]
    await session.close()
