"""Definitions beside others' rows and definitions: one of the two waits or is refused, and nothing is left broken."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from query.session.ddl.new_rows import fill
from query.session.session import SqlSession
from tests.unit.query.clients import refusal, say, sessions_at

BY_THE_ROWS = (
    "ALTER TABLE t ALTER j TYPE text",
    "ALTER TABLE t ADD d int NOT NULL DEFAULT 5",
    "ALTER TABLE t ADD s serial",
    "ALTER TABLE t ADD g int GENERATED ALWAYS AS (2 * i) STORED",
    "ALTER TABLE t ADD CHECK (i < 5)",
    "ALTER TABLE t ALTER j SET NOT NULL",
    "CREATE UNIQUE INDEX ON t ((i % 5))",
)
SETUP = "CREATE TABLE t (i int, j int); INSERT INTO t VALUES (1, 1); CREATE ROLE q; CREATE ROLE r"


async def run(session: SqlSession, script: str) -> None:
    for text in script.split(";"):
        await say(session, text)


async def waits(session: SqlSession) -> None:
    with trio.fail_after(20):
        while session.state.tools.runner.waits_for != "transactionid":
            await trio.lowlevel.checkpoint()


@pytest.mark.parametrize(
    "definition", [*BY_THE_ROWS, "ALTER TABLE t RENAME TO old", "ALTER TABLE t ADD k int; UPDATE t SET k = j"]
)
async def test_a_row_from_another_node_has_a_definition_refused(tmp_path: Path, definition: str) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    await run(here, f"{SETUP}; BEGIN; {definition}")
    await say(there, "INSERT INTO t VALUES (6, 9)")
    assert await refusal(here, "COMMIT") == "40001"
    assert await say(here, "TABLE t") == [(1, 1), (6, 9)]


@pytest.mark.parametrize("definition", ["ALTER TABLE t VALIDATE CONSTRAINT c", "CREATE UNIQUE INDEX ON t (i)"])
async def test_what_new_rows_cannot_break_lets_them_come(tmp_path: Path, definition: str) -> None:
    one, other = await sessions_at(tmp_path, 2)
    await run(one, f"{SETUP}; ALTER TABLE t ADD CONSTRAINT c CHECK (i > 0) NOT VALID; BEGIN; {definition}")
    await run(other, "INSERT INTO t VALUES (6, 9); CREATE TABLE unrelated ()")
    await say(one, "COMMIT")


@pytest.mark.parametrize(
    ("definition", "rows"), [(BY_THE_ROWS[0], [("1",), ("2",), ("3",), ("4",)]), ("TRUNCATE t", [(4,)])]
)
async def test_it_waits_for_earlier_writers_and_later_ones_for_it(
    tmp_path: Path, definition: str, rows: list[tuple[object]]
) -> None:
    early, defining, late = await sessions_at(tmp_path, 3)
    await run(early, f"{SETUP}; BEGIN; INSERT INTO t VALUES (2, 2)")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, defining, f"BEGIN; {definition}; COMMIT")
        await waits(defining)
        nursery.start_soon(run, late, "BEGIN; INSERT INTO t VALUES (4, 4); COMMIT")
        await waits(late)
        await run(early, "INSERT INTO t VALUES (3, 3); COMMIT")
    assert await say(early, "SELECT j FROM t ORDER BY i") == rows


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(
    "both",
    [
        ("CREATE INDEX ON t (j)", "ALTER TABLE t DROP j"),
        ("CREATE VIEW v AS SELECT j FROM t", "ALTER TABLE t RENAME j TO k"),
        ("GRANT r TO q", "GRANT q TO r"),
    ],
)
async def test_of_two_that_do_not_fit_the_later_is_refused(tmp_path: Path, both: tuple[str, str], order: int) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    slow, quick = both[::order]
    await run(here, f"{SETUP}; BEGIN; {slow}")
    await say(there, quick)
    assert await refusal(here, "COMMIT") == "40001"


async def test_a_session_does_not_become_the_next_role_of_its_name(tmp_path: Path) -> None:
    (owner,) = await sessions_at(tmp_path, 1)
    await run(owner, f"{SETUP}; CREATE ROLE eve LOGIN")
    eve = await owner.state.shared.begin("eve", "freecloud", {})
    await run(owner, "DROP ROLE eve; CREATE ROLE eve SUPERUSER")
    assert await refusal(eve, "TABLE t") == "28000"


async def test_a_cascade_waits_for_a_locked_table(tmp_path: Path) -> None:
    locking, deleting = await sessions_at(tmp_path, 2)
    await run(locking, "CREATE TABLE p (i int PRIMARY KEY); CREATE TABLE c (i int REFERENCES p ON DELETE CASCADE)")
    await run(locking, "INSERT INTO p VALUES (1); INSERT INTO c VALUES (1); BEGIN; ALTER TABLE c ADD CHECK (i > 0)")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, deleting, "DELETE FROM p")
        await waits(deleting)
        await say(locking, "COMMIT")
    assert await say(locking, "TABLE c") == []


async def test_who_has_locked_a_row_before_may_change_it_meanwhile(tmp_path: Path) -> None:
    early, defining, late = await sessions_at(tmp_path, 3)
    await run(early, f"{SETUP}; BEGIN; INSERT INTO t VALUES (2, 2)")
    await run(late, "BEGIN; SELECT * FROM t FOR UPDATE")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, defining, BY_THE_ROWS[0])
        await waits(defining)
        await say(early, "COMMIT")
        await run(late, "UPDATE t SET j = 7 WHERE i = 1; COMMIT")
    assert await say(early, "SELECT j FROM t ORDER BY i") == [("7",), ("2",)]


async def test_it_waits_for_a_failed_writer_who_has_a_savepoint(tmp_path: Path) -> None:
    early, defining = await sessions_at(tmp_path, 2)
    await run(early, f"{SETUP}; BEGIN; INSERT INTO t VALUES (2, 2); SAVEPOINT s")
    assert await refusal(early, "SELECT 1 / 0") == "22012"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, defining, BY_THE_ROWS[0])
        await waits(defining)
        await say(early, "ROLLBACK TO s")
        await trio.testing.wait_all_tasks_blocked()
        await waits(defining)
        await say(early, "COMMIT")
    assert await say(early, "SELECT j FROM t ORDER BY i") == [("1",), ("2",)]


async def test_the_lock_of_a_table_goes_with_its_savepoint(tmp_path: Path) -> None:
    one, other = await sessions_at(tmp_path, 2)
    await run(one, f"{SETUP}; BEGIN; SAVEPOINT a; SAVEPOINT b; {BY_THE_ROWS[1]}; RELEASE b; SAVEPOINT c; ROLLBACK TO c")
    with trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run, other, "INSERT INTO t VALUES (2, 2)")
            await waits(other)
            await say(one, "ROLLBACK TO a")
    await run(one, "INSERT INTO t VALUES (3, 3); COMMIT")


async def test_a_column_is_filled_though_others_define_something_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    await run(here, f"{SETUP}; BEGIN")

    async def overtaken(*arguments: Any) -> int:
        await say(there, "CREATE TABLE unrelated ()")
        return await fill(*arguments)

    monkeypatch.setattr("query.session.ddl.definitions.fill", overtaken)
    await run(here, "ALTER TABLE t ADD d int DEFAULT 5; COMMIT")
    assert await say(there, "TABLE t") == [(1, 1, 5)]


async def test_a_key_that_is_not_valid_holds_against_another_node(tmp_path: Path) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    await run(here, f"{SETUP}; CREATE TABLE p (i int PRIMARY KEY); INSERT INTO p VALUES (2)")
    await run(here, "ALTER TABLE t ADD FOREIGN KEY (j) REFERENCES p NOT VALID; BEGIN; UPDATE t SET j = 2")
    await say(there, "DELETE FROM p")
    assert await refusal(here, "COMMIT") == "23503"


async def test_a_database_in_use_is_only_dropped_by_force(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("query.session.ddl.definitions.LEAVING_S", 0)
    (owner,), ended = await sessions_at(tmp_path, 1), trio.Event()
    await say(owner, "CREATE DATABASE d")
    guest = await owner.state.shared.begin("freecloud", "d", {})
    guest.end_by(lambda why: ended.set())
    assert await refusal(owner, "DROP DATABASE d") == "55006"
    await say(owner, "DROP DATABASE d WITH (FORCE)")
    assert ended.is_set()


async def test_a_table_is_altered_within_a_snapshot_whose_catalog_is_not_the_newest(tmp_path: Path) -> None:
    one, other = await sessions_at(tmp_path, 2)
    for text in ("CREATE TABLE t AS SELECT 1 AS n", "BEGIN ISOLATION LEVEL REPEATABLE READ", "TABLE t"):
        await say(one, text)
    await say(other, "CREATE TABLE u ()")
    await say(one, "ALTER TABLE t ADD m int DEFAULT 2")
    await say(one, "COMMIT")
    assert await say(other, "TABLE t") == [(1, 2)]
