"""FOR UPDATE and its like: who has to wait for whom, and what he sees then."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.testing

from query.errors import SqlError
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore


async def ask(session: SqlSession, text: str) -> list[tuple[object, ...]]:
    try:
        execution = await session.execute(await session.prepare(text, ()), (), is_last=True)
        rows = await execution.fetch(100)
        await session.finish()
    except SqlError:
        session.fail()
        raise
    return [tuple(row) for row in rows]


async def refused(session: SqlSession, text: str) -> str:
    with pytest.raises(SqlError) as caught:
        await ask(session, text)
    return caught.value.sqlstate


async def jobs(folder: Path) -> StandaloneStore:
    """A store with a table of them."""
    store = StandaloneStore(folder)
    session = await Sessions(store).begin("freecloud", "freecloud", {})
    await ask(session, "create table jobs (id int primary key, who text)")
    await ask(session, "insert into jobs select generate_series(1, 5), 'nobody'")
    await session.close()
    return store


async def two_sessions(folder: Path) -> tuple[SqlSession, SqlSession]:
    """Of one process."""
    sessions = Sessions(await jobs(folder))
    return await sessions.begin("freecloud", "freecloud", {}), await sessions.begin("freecloud", "freecloud", {})


async def test_workers_take_different_jobs_off_a_queue(tmp_path: Path) -> None:
    taking = """update jobs set who = 'worker' where id in
                (select id from jobs where who = 'nobody' order by id desc limit 2 for update skip locked)
                returning id"""
    taken = []
    for worker in await two_sessions(tmp_path):
        await ask(worker, "begin")
        taken.append(sorted(await ask(worker, taking)))
    assert taken == [[(4,), (5,)], [(2,), (3,)]]


async def test_who_waited_sees_the_row_as_it_is_by_then(tmp_path: Path) -> None:
    first, second = await two_sessions(tmp_path)
    await ask(first, "begin")
    await ask(first, "select * from jobs where id = 1 for update")
    found = []

    async def wait() -> None:
        found.extend(await ask(second, "select who from jobs where id = 1 for update"))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait)
        await trio.testing.wait_all_tasks_blocked()
        assert not found
        await ask(first, "update jobs set who = 'first' where id = 1")
        await ask(first, "commit")
    assert found == [("first",)]


async def test_who_does_not_want_to_wait_is_refused(tmp_path: Path) -> None:
    first, second = await two_sessions(tmp_path)
    await ask(first, "begin")
    await ask(first, "select * from jobs where id = 1 for update")
    assert await refused(second, "select * from jobs for update nowait") == "55P03"
    await ask(second, "set lock_timeout = 1")
    assert await refused(second, "select * from jobs for update") == "55P03"
    assert await refused(second, "delete from jobs") == "55P03"


@pytest.mark.parametrize(
    ("held", "wanted", "fits"),
    [
        ("share", "share", True),
        ("share", "no key update", False),
        ("key share", "no key update", True),
        ("key share", "update", False),
        ("no key update", "no key update", False),
    ],
)
async def test_locks_exclude_each_other_as_far_as_they_are_strong(
    tmp_path: Path, held: str, wanted: str, *, fits: bool
) -> None:
    first, second = await two_sessions(tmp_path)
    await ask(first, "begin")
    await ask(first, f"select * from jobs for {held}")
    assert len(await ask(second, f"select * from jobs for {wanted} skip locked")) == (5 if fits else 0)


async def test_going_back_to_a_savepoint_lets_go_of_what_was_locked_since(tmp_path: Path) -> None:
    first, second = await two_sessions(tmp_path)
    for text in ("begin", "select * from jobs where id = 1 for update", "savepoint s", "select * from jobs for update"):
        await ask(first, text)
    assert await ask(second, "select id from jobs for update skip locked") == []
    await ask(first, "rollback to s")
    assert len(await ask(second, "select id from jobs for update skip locked")) == 4
    for text in ("savepoint s2", "select * from jobs where id = 2 for update", "release s2"):
        await ask(first, text)
    assert len(await ask(second, "select id from jobs for update skip locked")) == 3
    await ask(first, "rollback to s")
    assert len(await ask(second, "select id from jobs for update skip locked")) == 4


async def test_a_failed_transaction_keeps_nobody_waiting(tmp_path: Path) -> None:
    first, second = await two_sessions(tmp_path)
    await ask(first, "begin")
    await ask(first, "select * from jobs for update")
    assert await refused(first, "select 1 / 0") == "22012"
    assert len(await ask(second, "select id from jobs for update nowait")) == 5


async def test_a_wait_can_be_cancelled(tmp_path: Path) -> None:
    first, second = await two_sessions(tmp_path)
    await ask(first, "begin")
    await ask(first, "update jobs set who = 'first'")
    async with trio.open_nursery() as nursery:

        async def wait() -> None:
            assert await refused(second, "update jobs set who = 'second'") == "57014"

        nursery.start_soon(wait)
        await trio.testing.wait_all_tasks_blocked()
        second.cancel()


async def test_a_row_that_was_locked_at_one_node_and_changed_at_another_refuses_the_commit(tmp_path: Path) -> None:
    store = await jobs(tmp_path)
    here = await Sessions(store).begin("freecloud", "freecloud", {})
    there = await Sessions(store).begin("freecloud", "freecloud", {})
    await ask(here, "begin")
    await ask(here, "select * from jobs where id = 1 for update")
    await ask(there, "update jobs set who = 'there' where id = 1")
    await ask(here, "update jobs set who = 'here' where id = 2")
    assert await refused(here, "commit") == "40001"
    assert await ask(here, "select who from jobs where id < 3 order by id") == [("there",), ("nobody",)]


async def test_rows_of_an_outer_join_that_may_be_missing_cannot_be_locked(tmp_path: Path) -> None:
    first, _ = await two_sessions(tmp_path)
    joined = "select a.id from jobs a left join jobs b on a.id = b.id + 1 order by 1 for update"
    assert await refused(first, joined) == "0A000"
    assert len(await ask(first, f"{joined} of a")) == 5


async def test_new_rows_are_returned_behind_with(tmp_path: Path) -> None:
    first, _ = await two_sessions(tmp_path)
    picked = "with picked as (select id from jobs order by id limit 2 for update)"
    update = "update jobs set who = 'me' from picked where picked.id = jobs.id returning jobs.id, who"
    assert sorted(await ask(first, f"{picked} {update}")) == [(1, "me"), (2, "me")]
