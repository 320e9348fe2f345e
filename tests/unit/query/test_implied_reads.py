"""What cascades and broken rules have looked at is read, too."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.query.clients import refusal, say, sessions_at
from tests.unit.query.test_racing_definitions import run

SETUP = """CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (1), (2); CREATE TABLE notes (n int);
    CREATE TABLE c (p int REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE)"""


@pytest.mark.parametrize("change", ["DELETE FROM p", "UPDATE p SET id = id + 10"])
async def test_a_cascade_passes_over_no_row_that_came_behind_the_snapshot(tmp_path: Path, change: str) -> None:
    one, other = await sessions_at(tmp_path, 2)
    await run(one, f"{SETUP}; INSERT INTO c VALUES (2); BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE p")
    await say(other, "INSERT INTO c VALUES (1)")
    await say(one, f"{change} WHERE id = 2")
    assert await refusal(one, f"{change} WHERE id = 1") == "40001"


async def test_nor_at_serializable_one_that_did_not_wait_for_it(tmp_path: Path) -> None:
    one, other = await sessions_at(tmp_path, 1, 1)
    await run(one, f"{SETUP}; BEGIN ISOLATION LEVEL SERIALIZABLE; DELETE FROM p; INSERT INTO p VALUES (1)")
    await say(other, "INSERT INTO c SELECT min(id) FROM p")
    assert await refusal(one, "COMMIT") == "40001"


async def test_write_skew_is_refused_if_an_error_has_told_what_is_there(tmp_path: Path) -> None:
    one, other = await sessions_at(tmp_path, 2)
    await run(one, f"{SETUP}; BEGIN ISOLATION LEVEL SERIALIZABLE; SAVEPOINT s")
    assert await refusal(one, "INSERT INTO c VALUES (5)") == "23503"
    await run(other, "BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE notes; INSERT INTO p VALUES (5); COMMIT")
    await run(one, "ROLLBACK TO s; INSERT INTO notes VALUES (5)")
    assert await refusal(one, "COMMIT") == "40001"
