"""A transaction of many rows is applied bit by bit: the loop goes on, and nobody sees a part of it."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import apsw
import pytest
import trio
import trio.lowlevel

from consensus.ledger.ledger_entries import Done, Refused, Result
from consensus.ledger.ledger_facts import Context
from consensus.log.disk import NoSpace
from consensus.replica.group_effects import Unfinished
from mesh.names import NodeId
from query.catalog.definitions import CATALOG, ForeignKey, Key
from query.store.entries import SQL, Commit, ObjectChange, TableChanges
from query.types import INT4
from tests.unit.consensus.test_ledger import mesh_of, soon
from tests.unit.query.store.script import Script, packed, table_of
from tests.unit.query.store.test_in_the_ledger import commit, store_of, with_store

NUMBERS = table_of(20000, "numbers", ("n", INT4), keys=(Key(20001, "numbers_pkey", (1,), primary=True),))
MANY = 30_000


@pytest.fixture
def script(tmp_path: Path) -> Iterator[Script]:
    script = Script(tmp_path)
    script.put(NUMBERS)
    yield script
    script.reader.close()
    script.store.close()


def run(script: Script, entry: bytes, *, times: int = 1_000_000) -> tuple[Result | None, int]:
    """What came of it, if anything did in so many steps; and how many it took."""
    at = Context(50, 1, 0, NodeId("a"))
    for step in range(times):
        try:
            return script.store.part.run(entry, at), step
        except Unfinished:
            assert script.rows(NUMBERS) == [], "nobody sees a part of it"
    return None, times


def test_it_takes_many_steps_and_is_seen_whole(script: Script) -> None:
    entry = SQL.encode(Commit((), (script.insert(NUMBERS, *((number,) for number in range(MANY))),)))
    result, steps = run(script, entry)
    assert (result, len(script.rows(NUMBERS))) == (Done(""), MANY)
    assert steps >= MANY / 1000


def test_steps_follow_each_other_while_their_stint_lasts(script: Script, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(script.store.part, "_slice_s", 3600.0)
    entry = SQL.encode(Commit((), (script.insert(NUMBERS, *((number,) for number in range(MANY))),)))
    assert run(script, entry) == (Done(""), 0)


def test_one_that_is_refused_in_the_end_leaves_nothing(script: Script) -> None:
    rows = [*((number,) for number in range(MANY)), (7,)]
    result, _ = run(script, SQL.encode(Commit((), (script.insert(NUMBERS, *rows),))))
    assert isinstance(result, Refused)
    assert (result.code, result.why, script.rows(NUMBERS)) == ("sql.23505", "Key (n)=(7) already exists.", [])
    script.store.apply(SQL.encode(Commit((), (script.insert(NUMBERS, (1,)),))))
    assert script.rows(NUMBERS) == [(1,)]


def test_a_new_foreign_key_of_a_large_table_is_looked_at_bit_by_bit(script: Script) -> None:
    others = replace(NUMBERS, oid=20010, name="others", keys=(Key(20011, "others_pkey", (1,), primary=True),))
    script.put(others)
    for table in (NUMBERS, others):
        script.commit(script.insert(table, *((number,) for number in range(MANY))))
    referring = replace(NUMBERS, foreign_keys=(ForeignKey(20012, "other", (1,), 20010, (1,)),))
    change = ObjectChange(20000, script.entry_of(20000), CATALOG.encode(referring))
    at, steps = Context(50, 1, 0, NodeId("a")), 0
    while True:
        try:
            result = script.store.part.run(SQL.encode(Commit((change,), ())), at)
            break
        except Unfinished:
            steps += 1
    assert result == Done("")
    assert steps >= MANY / 1000


def test_a_node_that_ends_in_the_middle_begins_it_anew(script: Script) -> None:
    entry = SQL.encode(Commit((), (script.insert(NUMBERS, *((number,) for number in range(MANY))),)))
    assert run(script, entry, times=5)[0] is None
    script.store.part.close_file()
    assert run(script, entry)[0] == Done("")
    assert len(script.rows(NUMBERS)) == MANY


def until_its_commit(script: Script, entry: bytes, error: Exception | None = None) -> threading.Event:
    """Apply it, and have its COMMIT stand still until what is returned is set; it fails with this error then."""
    reached, may_end = threading.Event(), threading.Event()

    def stand_still() -> bool:
        assert threading.current_thread().name == "commit"
        if not reached.is_set():
            reached.set()
            assert may_end.wait(60)
            if error is not None:
                raise error
        return False

    script.store.part._slice_s = 0.001
    script.store.part._state.connection.set_commit_hook(stand_still)
    while not reached.is_set():
        assert run(script, entry, times=1)[0] is None
    assert run(script, entry, times=3)[0] is None, "the loop has its turns"
    script.store.part._slice_s = 3600.0
    return may_end


@pytest.mark.parametrize("meanwhile", ["nothing", "read", "rest", "restore"])
def test_its_commit_does_not_hold_the_loop_and_counts_once(script: Script, meanwhile: str) -> None:
    entry = SQL.encode(Commit((), (script.insert(NUMBERS, *((number,) for number in range(MANY))),)))
    part = script.store.part
    before = part.snapshot(49)
    until_its_commit(script, entry).set()
    if meanwhile == "read":
        assert part.snapshot(49) == before
    elif meanwhile == "rest":
        part.close_file()
    elif meanwhile == "restore":
        part.restore(before)
    assert run(script, entry) == (Done(""), 0)
    assert (part.applied, part.is_ahead(50), len(script.rows(NUMBERS))) == (50, False, MANY)


def test_filling_that_is_broken_off_leaves_the_connection_to_its_commit(script: Script) -> None:
    entry = SQL.encode(Commit((), (script.insert(NUMBERS, *((number,) for number in range(MANY))),)))
    with ExitStack() as last, script.store.part.reading() as tables, tables.filling.wide():
        last.callback(until_its_commit(script, entry).set)
    assert run(script, entry) == (Done(""), 0)


def test_one_whose_commit_finds_no_room_is_begun_anew(script: Script) -> None:
    entry = SQL.encode(Commit((), (script.insert(NUMBERS, *((number,) for number in range(MANY))),)))
    before = script.store.part.applied
    until_its_commit(script, entry, apsw.FullError("full")).set()
    with pytest.raises(NoSpace):
        run(script, entry)
    assert (script.store.part.applied, script.rows(NUMBERS)) == (before, [])
    assert (run(script, entry)[0], len(script.rows(NUMBERS))) == (Done(""), MANY)


async def test_what_comes_behind_it_waits_and_the_loop_does_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("query.store.tables.STINT_S", 0.0)  # how many steps fit into a stint is up to the machine
    async with mesh_of(tmp_path, 3, voters=3, state=with_store) as mesh:
        made = ObjectChange(20000, 0, CATALOG.encode(NUMBERS))
        await commit(mesh.members[0], objects=(made,))
        ((definition,),) = store_of(mesh.members[0])._state.rows("SELECT entry FROM objects WHERE oid = 20000")
        assert isinstance(definition, int)
        many = TableChanges(20000, definition, (1,), packed([(number,) for number in range(MANY)]))
        turns = 0

        async def count() -> None:
            nonlocal turns
            while True:
                await trio.lowlevel.checkpoint()
                turns += 1

        async with trio.open_nursery() as counting:
            counting.start_soon(count)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(commit, mesh.members[0], many)
                for number, member in enumerate(mesh.members, 1):
                    nursery.start_soon(commit, member, replace(many, inserted=packed([(-number,)])))
            counting.cancel_scope.cancel()
        for member in mesh.members:
            await member.ledger.read_barrier(deadline=soon(60))
            assert store_of(member)._state.row("SELECT count(*) FROM t20000") == (MANY + 3,)
        assert turns > MANY / 1000
