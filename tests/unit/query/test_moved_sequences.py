"""Nodes fetch values of a sequence ahead. When it is moved, through whichever node, they are void everywhere."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.query.clients import ask, refusal, say, sessions_at

INSERT = "INSERT INTO t (n) VALUES (0)"
MOVES = {
    "SELECT setval('t_id_seq', 100)": 101,
    "ALTER SEQUENCE t_id_seq RESTART 200": 200,
    "TRUNCATE t RESTART IDENTITY": 1,
}


@pytest.mark.parametrize("move", MOVES)
@pytest.mark.parametrize("begin", ["", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"])
async def test_another_node_goes_on_where_a_sequence_was_put(tmp_path: Path, move: str, begin: str) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    await say(here, "CREATE TABLE t (id serial PRIMARY KEY, n int)")
    prepared = await there.prepare(INSERT, ())
    for _ in range(3):
        await ask(there, prepared)
    await say(here, move)
    if begin:
        await say(there, begin)
    await ask(there, prepared)
    assert await say(there, "SELECT max(id) FROM t") == [(MOVES[move],)]


async def test_a_restart_is_nobody_elses_before_it_is_committed(tmp_path: Path) -> None:
    one, other = await sessions_at(tmp_path, 2)
    for text in ("CREATE SEQUENCE s", "BEGIN", "ALTER SEQUENCE s RESTART 100"):
        await say(one, text)
    assert [await say(each, "SELECT nextval('s')") for each in (one, other)] == [[(100,)], [(1,)]]
    await say(one, "COMMIT")
    assert await say(other, "SELECT nextval('s')") == [(101,)]


async def test_an_identity_gives_numbers_to_who_may_insert_and_only_then(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY, n int)")
    for text in ("CREATE ROLE eve", "GRANT INSERT ON t TO eve", "SET ROLE eve", INSERT):
        await say(session, text)
    assert await refusal(session, "SELECT nextval('t_id_seq')") == "42501"
    assert await refusal(session, "SELECT nextval_identity('t_id_seq'::regclass)") == "42883"
    assert await say(session, "SELECT last_value FROM pg_sequences") == [(None,)]


async def test_neither_a_snapshot_nor_a_rollback_hides_that_it_was_set(tmp_path: Path) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    for text in ("CREATE SEQUENCE s", "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT nextval('s')"):
        await say(there, text)
    for text in ("BEGIN", "GRANT USAGE ON SEQUENCE s TO PUBLIC", "SELECT setval('s', 1000)", "ROLLBACK"):
        await say(here, text)
    assert await say(there, "SELECT nextval('s')") == [(1001,)]


async def test_steps_that_are_not_committed_yet_are_refused_by_name(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    for text in ("CREATE SEQUENCE s", "BEGIN", "ALTER SEQUENCE s INCREMENT 100"):
        await say(session, text)
    assert await refusal(session, "SELECT nextval('s')") == "0A000"
