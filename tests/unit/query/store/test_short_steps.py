"""An entry that changes the indexes of a large table reads a few of its pages, and so does a step of upkeep."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import closing, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path

import apsw
import pytest
import trio
import trio.testing

from query.catalog.definitions import Index, IndexPart, Key, Object, Table
from query.errors import SqlError
from query.store import deferred_drops, duplicates, maintenance
from query.store.index_backfill import FIRST
from query.store.maintenance import StoreMaintenance
from query.store.references import ALL, References
from query.store.tables import StoreTables
from query.types import INT4, NUMERIC, TEXT
from tests.standalone_store import StandaloneStore
from tests.unit.query.store.script import Script, table_of
from tests.unit.query.store.test_maintenance import check_whole, fill, tables

PEOPLE = table_of(20000, "people", ("id", INT4), ("name", TEXT), ("sum", NUMERIC))
KEYED = replace(PEOPLE, keys=(Key(20001, "k", (2,), primary=False),))
AHEAD = Index(20020, 2200, "people_name_building", 20000, (IndexPart(2),))
UNIQUE = replace(AHEAD, oid=20021, name="only", unique=True)
ROWS = 4000
FEW_PAGES = 100
"""An index on the names has some 200."""


def name_of(number: int) -> str | None:
    return f"{number:0200}" if number % 7 else None


def stored(script: Script) -> StoreTables:
    with script.store.part.reading() as found:
        return found


@pytest.fixture
def script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Script]:
    monkeypatch.setattr(deferred_drops, "LARGE_ROWS", 10)
    script = Script(tmp_path / "store")
    stored(script).filling.large_rows = 10
    script.put(PEOPLE)
    script.commit(script.insert(PEOPLE, *[(number, name_of(number), "1") for number in range(1, ROWS + 1)]))
    yield script
    script.reader.close()
    script.store.close()


def pages_read(script: Script, act: Callable[[], object]) -> int:
    connection = script.store.part._state.connection
    connection.execute("PRAGMA shrink_memory")
    connection.status(apsw.SQLITE_DBSTATUS_CACHE_MISS, True)
    act()
    return connection.status(apsw.SQLITE_DBSTATUS_CACHE_MISS)[0]


async def keep(script: Script) -> None:
    """Do all that is to be done for now."""
    keeper = StoreMaintenance(script.store.part)
    while await keeper._do_next(stored(script)):
        pass


def refusal(script: Script, wanted: Object) -> str:
    """Why it does not take the place of the index made ahead; "": it has."""
    try:
        script.drop(AHEAD.oid, made=[wanted])
    except SqlError as error:
        return error.detail
    return ""


def remove_all(script: Script) -> None:
    gone = stored(script).leaving
    for _ in range(ROWS):
        if (name := gone.first()) is None:
            break
        with script.store.part.batch():
            assert pages_read(script, partial(gone.remove_some, name)) < FEW_PAGES
    assert gone.first() is None
    check_whole(script)


def take_copy(script: Script, folder: Path) -> None:
    part = script.store.part
    with closing(part.copier()()) as copy, closing(part.receive()) as received:
        received.write(copy.read(0, copy.size_bytes))
        part._state.prepare(received)
    part._state.install_prepared()
    script.reader.close()
    script.store.close()
    script.store = StandaloneStore(folder / "store")
    script.reader = script.store.connect()


# --- indexes that go ----------------------------------------------------------------------------------------------

ODD_PARTS = (IndexPart(3), IndexPart(2, descending=True), IndexPart(0, expression="x", stored="c1 / 2.0"), IndexPart(2))


@pytest.mark.parametrize("index", [UNIQUE, replace(UNIQUE, parts=ODD_PARTS, where="x", stored_where="c1 > 5")])
def test_an_index_goes_bit_by_bit_also_in_a_copy_and_no_digest_tells(
    script: Script, index: Index, tmp_path: Path
) -> None:
    script.put(index)
    assert pages_read(script, partial(script.drop, index.oid)) < FEW_PAGES
    script.put(index)
    script.drop(index.oid)
    script.commit(script.delete(PEOPLE, 3), script.insert(PEOPLE, (8, name_of(8), "1")))
    with script.store.part._state.view() as view:
        during = view.digest()
    take_copy(script, tmp_path)
    remove_all(script)
    with script.store.part._state.view() as view:
        assert view.digest() == during


@pytest.mark.parametrize("how", ["key", "table", "rows"])
def test_an_index_goes_bit_by_bit_with_what_it_is_of(script: Script, how: str) -> None:
    script.put(KEYED)
    acts = {
        "key": partial(script.put, PEOPLE),
        "table": partial(script.drop, PEOPLE.oid),
        "rows": partial(script.commit, replace(script.insert(KEYED, (1, "a")), emptied=True)),
    }
    assert pages_read(script, acts[how]) < FEW_PAGES
    remove_all(script)


@pytest.mark.parametrize("index", [UNIQUE, AHEAD], ids=["whole", "unfilled"])
async def test_an_index_stays_if_the_entry_that_drops_it_is_refused(script: Script, index: Index) -> None:
    script.commit(script.insert(PEOPLE, (1, "again")))
    script.put(index)
    with pytest.raises(SqlError, match="is duplicated"):
        script.drop(index.oid, made=[replace(UNIQUE, oid=20030, name="ids", parts=(IndexPart(1),))])
    assert tables(script) == ["t20000"]
    script.commit(script.delete(PEOPLE, 3), script.insert(PEOPLE, (0, "new")))
    await keep(script)
    check_whole(script, f"i{index.oid}")


def test_tables_that_go_have_names_of_their_own_though_a_copy_has_other_pages(script: Script, tmp_path: Path) -> None:
    script.drop(PEOPLE.oid)
    remove_all(script)
    take_copy(script, tmp_path)
    small, *large = made = [replace(PEOPLE, oid=20100 + number, name=f"t{number}") for number in range(3)]
    script.put(*made)
    script.commit(*[script.insert(table, *[(1,)] * 20) for table in large])
    script.drop(small.oid, large[0].oid)
    take_copy(script, tmp_path)
    script.drop(large[1].oid)
    remove_all(script)


# --- unique ones --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("wanted", [UNIQUE, KEYED], ids=["index", "key"])
@pytest.mark.parametrize("equal", ["never", "before", "meanwhile", "last"])
async def test_equal_rows_are_known_when_the_entry_comes(script: Script, wanted: Object, equal: str) -> None:
    def write(when: str) -> None:
        script.commit(script.insert(PEOPLE, (0, name_of(ROWS) if when == equal else when), (0, None)))

    script.put(AHEAD)
    write("before")
    await keep(script)
    write("meanwhile")
    await keep(script)
    write("last")
    told: list[str] = []
    assert pages_read(script, lambda: told.append(refusal(script, wanted))) < FEW_PAGES
    assert told == ["" if equal == "never" else f"Key (name)=({name_of(ROWS)}) is duplicated."]
    await keep(script)
    assert stored(script).duplicates.is_watching == (equal != "never")


async def test_many_rows_at_once_have_an_index_searched_anew(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(duplicates, "NOTED_MAX", 5)
    parts = (IndexPart(3), IndexPart(2, descending=True))
    script.put(replace(AHEAD, parts=parts))
    await keep(script)
    script.commit(script.insert(PEOPLE, *[(0, str(number), "1") for number in range(20)]))
    await keep(script)
    script.commit(script.insert(PEOPLE, (0, "last", "1")))
    assert pages_read(script, partial(script.drop, AHEAD.oid, made=[replace(UNIQUE, parts=parts)])) < FEW_PAGES


def write_anything(script: Script, table: Table, chance: random.Random) -> None:
    rows = [row for (row,) in script.reader.execute(f"SELECT _id FROM t{table.oid} ORDER BY _id")]
    values = chance.randrange(3), chance.choice([None, *"abcdefgh"])
    changes = [script.insert(table, values)]
    if len(rows) > 3:
        row = chance.choice(rows)
        changes += [script.update(table, (1, 2), (row, *values)), script.delete(table, row)]
    refused = [script.delete(table, -1)] if chance.random() < 0.2 else []
    with pytest.raises(SqlError) if refused else nullcontext():
        script.commit(chance.choice(changes), *refused)


async def test_who_has_watched_says_what_all_rows_say(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(duplicates, "NOTED_MAX", 4)
    monkeypatch.setattr(duplicates, "ROWS_AT_ONCE", 2)
    table, where = replace(PEOPLE, oid=20100, name="few"), "c1 = 0 OR c1 = 1"
    ahead, unique = (replace(index, table=20100, where="x", stored_where=where) for index in (AHEAD, UNIQUE))
    lowest = f"SELECT c2 FROM t20100 WHERE ({where}) GROUP BY c2 HAVING count(c2) > 1 ORDER BY c2 LIMIT 1"
    for seed in range(150):
        chance = random.Random(seed)
        script.put(table, ahead)
        for step in range(20):
            write_anything(script, table, chance)
            if step == 10:
                stored(script).duplicates.watch(table.oid, f"i{ahead.oid}")
            if chance.random() < 0.3:
                await keep(script)
        expected = "".join(f"Key (name)=({name}) is duplicated." for (name,) in script.reader.execute(lowest))
        assert refusal(script, unique) == expected, seed
        script.drop(ahead.oid if expected else unique.oid, table.oid)


async def test_an_index_that_nobody_takes_over_is_not_watched_for_ever(
    script: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance, "WATCH_S_MAX", 0)
    script.put(AHEAD)
    await keep(script)
    assert stored(script).duplicates.is_watching
    keeper = StoreMaintenance(script.store.part)
    keeper._wanted = trio.Event()
    await keeper._watch(stored(script).duplicates)
    assert not stored(script).duplicates.is_watching


# --- filling ------------------------------------------------------------------------------------------------------


def test_filling_does_not_run_after_a_writer(script: Script) -> None:
    script.put(AHEAD)
    index = stored(script).filling.first()
    assert index is not None
    script.commit(script.insert(PEOPLE, (0, "new")))
    assert len(stored(script).filling.sort(index, FIRST)()) == ROWS


async def test_filling_beside_a_writer_does_not_wait_for_the_disk_at_each_step(
    script: Script, monkeypatch: pytest.MonkeyPatch
) -> None:
    for _ in range(5):
        script.commit(script.insert(PEOPLE, (0, None, "1" * 1_000_000)))
    settled: list[None] = []
    monkeypatch.setattr(script.store.part, "checkpoint", lambda: settled.append(None))  # as beside a writer
    script.put(AHEAD)
    await fill(script)
    assert len(settled) == 1


async def test_upkeep_does_not_go_by_an_entry_that_is_half_applied(script: Script) -> None:
    table = replace(PEOPLE, oid=20100, name="new")
    async with trio.open_nursery() as nursery:
        with script.store.part.batch():
            script.put(table, replace(AHEAD, table=table.oid), tables=[script.insert(table, *[(1, "a")] * 20)])
            nursery.start_soon(fill, script)
            await trio.testing.wait_all_tasks_blocked()
    check_whole(script, "i20020")


def test_a_new_foreign_key_finds_its_first_rows_without_reading_all(script: Script) -> None:
    steps = References(script.store.part._state, stored(script)._catalog)._in_steps(PEOPLE, [ALL])
    assert pages_read(script, partial(next, steps)) < FEW_PAGES


async def test_a_row_that_an_index_on_expressions_lacks_is_not_looked_for_in_all_of_it(script: Script) -> None:
    script.put(replace(AHEAD, parts=ODD_PARTS))
    script.commit(script.insert(PEOPLE, *[(number, name_of(number), "2") for number in range(ROWS)]))
    assert pages_read(script, partial(script.commit, script.delete(PEOPLE, 3))) < FEW_PAGES
    connection = script.store.part._state.connection
    connection.status(apsw.SQLITE_DBSTATUS_CACHE_HIT, True)
    await keep(script)
    assert connection.status(apsw.SQLITE_DBSTATUS_CACHE_HIT)[0] < FEW_PAGES * ROWS
    check_whole(script, "i20020")


@pytest.mark.parametrize("is_emptied", [False, True])
async def test_indexes_on_expressions_get_what_is_written_meanwhile_and_leave_the_rows_as_they_were(
    script: Script, tmp_path: Path, *, is_emptied: bool
) -> None:
    odd = replace(AHEAD, oid=20010, name="odd", parts=ODD_PARTS)
    script.put(odd, replace(odd, oid=20011, name="some", where="x", stored_where="c1 = 1 OR c1 > 5"), AHEAD)
    index = stored(script).filling.first()
    assert index is not None
    with script.store.part.batch():
        stored(script).filling.narrow_gap(index, 100)
    script.commit(script.delete(PEOPLE, 3, 300, ROWS), script.update(PEOPLE, (2,), (100, "a"), (101, "b")))
    script.commit(replace(script.insert(PEOPLE, *[(9, "new", "1")] * 200), emptied=is_emptied))
    take_copy(script, tmp_path)
    with script.store.part._state.view() as view:
        before = view.digest()
    await keep(script)
    check_whole(script, "i20010", "i20011", "i20020")
    with script.store.part._state.view() as view:
        assert view.digest() == before
