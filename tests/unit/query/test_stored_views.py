"""Uses of set-returning functions that PostgreSQL rejects work in statements, stored views and view definitions."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from query.catalog.catalog_reader import CatalogReader
from query.catalog.definitions import CATALOG, View
from query.errors import SqlError
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.store.catalog import DATABASE, OWNER
from query.store.entries import SQL, Commit, ObjectChange
from tests.standalone_store import StandaloneStore


async def rows_of(session: SqlSession, text: str) -> list[object]:
    execution = await session.execute(await session.prepare(text, ()), ())
    rows = await execution.fetch(100) if execution.columns is not None else []
    await session.finish()
    return [row[0] for row in rows]


async def session_with_view(folder: Path, query: str) -> SqlSession:
    """Open a session on a store whose view `v` has this text, which no statement has checked."""
    store = StandaloneStore(folder)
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


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("select row_to_json(g) r from generate_series(1, 2) g (n)", ['{"n":1}', '{"n":2}']),
        ("select row_to_json(g.*) from t left join generate_series(1, 1) g on s = 'a' order by s", ['{"g":1}', None]),
        ("select (e).value from jsonb_array_elements('[1]') e", ["1"]),
        ("select (e).* from jsonb_array_elements('[1]') e", ["1"]),
        ("select (q.e).value from (select e from jsonb_array_elements('[1]') e) q", ["1"]),
        ("select n from generate_series(1, 2) g (n) where g = row(2)", [2]),
        ("select * from unnest(array[1], array['a']) z (n) where z.z = 'a'", [1]),
        ("select n from generate_series(1, 2) g (n int)", [1, 2]),
        ("select n from generate_series(1, 2) g (n bigint)", [1, 2]),
        ("select k from jsonb_each('{\"a\": 1}') x (k text, v jsonb)", ["a"]),
        ("select 1 from jsonb_to_record('{}') x (a int, a text)", [1]),
        ("select * from lower('A') with ordinality x (s text, n)", ["a"]),
        ("select r::text from unnest(array[row(1, 2)]) x (r record)", ["(1,2)"]),
        ("select * from information_schema.generate_series(1, 1)", [1]),
        ("select * from public.generate_series(1, 1)", [1]),
        ("select unnest(array[s]) from t where s = 'a' group by upper(s)", ["a"]),
        ("select distinct on (s) upper(s) from t where s = 'a' group by upper(s)", ["A"]),
        ("select count(unnest(array[s])) from t group by unnest(array[s])", [1, 1]),
        # The other uses of the alias still mean its value.
        ("select jsonb_agg(e) from jsonb_array_elements('[1, 2]') e where (e).value <> '1'", ["[2]"]),
        ("select to_jsonb(e) from jsonb_array_elements('[1]') e where row_to_json(e) is not null", ["1"]),
        ("select to_jsonb(e) from jsonb_array_elements('[1]') e, generate_series(1, 1) g (n int)", ["1"]),
    ],
)
async def test_a_form_that_postgresql_rejects_runs_and_its_view_restores(
    tmp_path: Path, query: str, expected: list[object]
) -> None:
    session = await session_with_view(tmp_path, "TABLE public.t")
    assert await rows_of(session, query) == expected
    await rows_of(session, f"create view original as {query}")
    assert await rows_of(session, "table original") == expected
    for pretty in ("false", "true"):
        (dumped,) = await rows_of(session, f"select pg_get_viewdef('original'::regclass, {pretty})")
        await rows_of(session, f"create view restored_{pretty} as {dumped}")
        assert await rows_of(session, f"table restored_{pretty}") == expected
    await session.close()


async def test_a_write_can_use_an_alias_as_a_record(tmp_path: Path) -> None:
    session = await session_with_view(tmp_path, "TABLE public.t")
    await rows_of(session, "delete from t using unnest(array['a']) u (x) where u = row(s)")
    assert await rows_of(session, "table t") == ["b"]
    await session.close()


async def test_a_view_with_contradicting_column_types_restores(tmp_path: Path) -> None:
    session = await session_with_view(tmp_path, "TABLE public.t")
    query = "select count(*) from generate_series(1, 2) g (n text)"
    await rows_of(session, f"create view counted as {query}")
    assert await rows_of(session, "table counted") == [2]
    with pytest.raises(SqlError, match="column definition list"):
        await rows_of(session, query)
    await session.close()


async def test_a_view_of_a_wide_row_gives_all_its_fields(tmp_path: Path) -> None:
    fields = ", ".join(f"{number} AS c{number}" for number in range(200))
    session = await session_with_view(tmp_path, f"SELECT wide::text FROM (SELECT {fields}) wide")
    assert await rows_of(session, "table v") == [f"({','.join(map(str, range(200)))})"]
