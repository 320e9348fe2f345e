"""Maintenance of a large table blocks no client, and is complete in the end despite concurrent writes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from query.catalog.definitions import Index, IndexPart, Key, Object, Table
from query.errors import SqlError
from query.store.index_backfill import LARGE_ROWS
from query.store.maintenance import StoreMaintenance
from query.types import INT4, TEXT
from tests.standalone_store import StandaloneStore
from tests.unit.query.store.script import Script, table_of, words

PEOPLE = table_of(20000, "people", ("id", INT4), ("name", TEXT), keys=(Key(20001, "k", (1,), primary=True),))
BY_NAME = Index(20020, 2200, "by_name", 20000, (IndexPart(2), IndexPart(1, descending=True)))
SOME = replace(BY_NAME, oid=20021, name="some", where="x", stored_where="c1 = 1 OR c1 > 10")
MANY = LARGE_ROWS + 5


@pytest.fixture
def script(tmp_path: Path) -> Iterator[Script]:
    script = Script(tmp_path)
    script.put(PEOPLE)
    rows = [(number, None if number % 7 == 0 else f"p{number * 7919 % 100_003}") for number in range(1, MANY + 1)]
    script.commit(script.insert(PEOPLE, *rows))
    yield script
    script.reader.close()
    script.store.close()


def plan(script: Script, query: str) -> str:
    """What SQLite goes by; a new text each time, for it keeps the plans of those that it knows."""
    ((_, _, _, said),) = script.store.connect().execute(f"EXPLAIN QUERY PLAN {query}")
    return str(said)


def check_whole(script: Script, *names: str) -> None:
    """All rows are in these, in their places, and nothing else."""
    connection = script.store.connect()
    assert connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    for name in names:
        ((text,),) = connection.execute("SELECT sql FROM store.sqlite_schema WHERE name = ?", (name,))
        assert "_stamp" not in text


async def fill(script: Script) -> None:
    """Until nothing is left to be done."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(StoreMaintenance(script.store.part).run)
        with script.store.part.reading() as tables:
            while tables.filling.first() or tables.leaving.first():  # noqa: ASYNC110 (it tells nobody, for nobody waits for it)
                await trio.sleep(0.001)
        nursery.cancel_scope.cancel()


async def test_queries_go_by_an_index_as_soon_as_it_has_all_rows(script: Script) -> None:
    script.put(BY_NAME, SOME)
    query = "SELECT c1 FROM t20000 WHERE c2 = 'p5'"
    assert "SCAN" in plan(script, query)
    await fill(script)
    assert "USING COVERING INDEX i20020" in plan(script, query)
    assert "i20021" in plan(script, "SELECT c1 FROM t20000 INDEXED BY i20021 WHERE c1 = 1 OR c1 > 10")
    check_whole(script, "i20020", "i20021")


async def test_what_is_written_while_an_index_is_filled_is_in_it(script: Script) -> None:
    script.put(BY_NAME)
    script.commit(script.delete(PEOPLE, 3, MANY), script.update(PEOPLE, (2,), (4, "new"), (5, None)))
    with script.store.part.reading() as tables:
        index = tables.filling.first()
        assert index is not None
        rows = tables.filling.sort(index, 0)()
        script.commit(script.delete(PEOPLE, 6, rows[0]), script.update(PEOPLE, (2,), (rows[1], "newer")))
        with script.store.part.batch():
            tables.filling.fill(index, rows[:2000])
        script.commit(script.delete(PEOPLE, rows[2]), script.update(PEOPLE, (2,), (rows[3], "a"), (rows[-1], "b")))
        script.commit(script.insert(PEOPLE, (0, "last")))
    await fill(script)
    check_whole(script, "i20020")


async def test_an_index_goes_on_being_filled_after_a_restart(script: Script, tmp_path: Path) -> None:
    script.put(BY_NAME)
    script.store.part.close_file()
    script.commit(script.delete(PEOPLE, 3))
    await fill(script)
    check_whole(script, "i20020")


async def test_a_copy_of_an_index_that_lacks_rows_gets_them_elsewhere(script: Script, tmp_path: Path) -> None:
    script.put(BY_NAME)
    copy, other = script.store.part.copier()(), Script(tmp_path / "other")
    with closing(other.store.part.receive()) as received:
        received.write(copy.read(0, copy.size_bytes))
        other.store.part._state.prepare(received)
    copy.close()
    other.store.part._state.install_prepared()
    other.store = StandaloneStore(tmp_path / "other")
    other.commit(script.delete(PEOPLE, 3, 7))
    await fill(other)
    check_whole(other, "i20020")
    other.store.close()


UNIQUE = replace(BY_NAME, oid=20022, name="only", parts=(IndexPart(2),), unique=True)
ON_NAME = replace(UNIQUE, oid=20023, name="before", unique=False)
KEYED = replace(PEOPLE, keys=(*PEOPLE.keys, Key(20024, "names", (2,), primary=False)))


@pytest.mark.parametrize(("wanted", "index"), [(UNIQUE, "i20022"), (KEYED, "k20024")], ids=["index", "key"])
async def test_a_unique_index_is_the_one_that_was_filled_before(script: Script, wanted: Object, index: str) -> None:
    script.put(ON_NAME)
    await fill(script)
    page = "SELECT rootpage FROM store.sqlite_schema WHERE name = ?"
    before = script.reader.execute(page, ("i20023",)).fetchall()
    script.drop(20023, made=[wanted])
    assert script.reader.execute(page, (index,)).fetchall() == before
    assert not script.reader.execute(page, ("i20023",)).fetchall()
    check_whole(script, index)
    now = wanted if isinstance(wanted, Table) else PEOPLE
    with pytest.raises(SqlError, match="duplicate key value violates unique constraint"):
        script.commit(script.insert(now, (0, "p7919")))
    script.commit(script.insert(now, (0, None)))


@pytest.mark.parametrize("is_filled", [True, False])
async def test_equal_rows_refuse_a_unique_index_however_it_is_made(script: Script, *, is_filled: bool) -> None:
    script.put(ON_NAME)
    if is_filled:
        await fill(script)
    script.commit(script.update(PEOPLE, (2,), (MANY, "p7919")))
    with pytest.raises(SqlError) as refused:
        script.drop(20023, made=[UNIQUE])
    assert words(refused.value) == (
        "23505",
        'could not create unique index "only"',
        "Key (name)=(p7919) is duplicated.",
    )
    await fill(script)
    check_whole(script, "i20023")


async def test_an_index_that_goes_and_comes_while_it_is_filled_is_filled_anew(script: Script) -> None:
    script.put(BY_NAME)
    with script.store.part.reading() as tables:
        index = tables.filling.first()
        assert index is not None
        script.drop(20020)
        assert not tables.filling.is_there(index)
        script.put(BY_NAME)
        assert not tables.filling.is_there(index)
    await fill(script)
    check_whole(script, "i20020")


def test_a_change_that_is_refused_leaves_no_index_behind(script: Script) -> None:
    with pytest.raises(Exception, match="is duplicated"):
        script.put(
            BY_NAME,
            replace(SOME, parts=(IndexPart(2),), stored_where="c2 IS NOT NULL", unique=True),
            tables=[script.insert(PEOPLE, (-1, "p5"), (-2, "p5"))],
        )
    assert script.reader.execute("SELECT name FROM store.sqlite_schema WHERE name GLOB 'i*'").fetchall() == []
    script.commit(script.delete(PEOPLE, 3))
    check_whole(script)


def tables(script: Script) -> list[str]:
    rows = script.store.connect().execute(
        "SELECT name FROM store.sqlite_schema WHERE name GLOB 't[0-9]*' OR name GLOB 'g*'"
    )
    return [str(name) for (name,) in rows]


async def test_a_table_that_is_dropped_is_gone_at_once_and_its_pages_later(script: Script) -> None:
    with script.store.part.reading() as stored, script.store.part._state.view() as view:
        before = view.digest()
        script.put(replace(PEOPLE, oid=20100, name="others", keys=()))
        script.drop(20000)
        left, _its_index = [name for name in tables(script) if name != "t20100"]
        assert left == stored.leaving.first()
        script.put(PEOPLE)
        script.commit(script.insert(PEOPLE, (1, "ada")))
    with script.store.part._state.view() as view:
        during = view.digest()
    await fill(script)
    assert sorted(tables(script)) == ["t20000", "t20100"]
    with script.store.part._state.view() as view:
        assert view.digest() == during != before
    check_whole(script)


async def test_a_table_is_emptied_at_once_and_keeps_its_indexes(script: Script) -> None:
    script.put(BY_NAME)
    script.commit(replace(script.insert(PEOPLE, (1, "ada"), (2, "p5")), emptied=True))
    assert script.rows(PEOPLE) == [(1, "ada"), (2, "p5")]
    with pytest.raises(SqlError, match="duplicate key"):
        script.commit(script.insert(PEOPLE, (1, "again")))
    await fill(script)
    assert tables(script) == ["t20000"]
    check_whole(script, "i20020", "k20001")


async def test_a_table_is_written_anew_with_other_types_and_has_its_indexes(script: Script) -> None:
    script.put(BY_NAME)
    as_text = replace(PEOPLE, columns=(PEOPLE.columns[0], replace(PEOPLE.columns[1], type=INT4)))
    script.put(as_text)
    assert script.rows(as_text)[:2] == [(1, None), (2, None)]
    assert len(script.rows(as_text)) == MANY
    await fill(script)
    assert tables(script) == ["t20000"]
    check_whole(script, "i20020", "k20001")
