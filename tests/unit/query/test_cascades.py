"""What a single session of PostgreSQL cannot judge of cascades: their locks, and what is refused here."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.query.clients import refusal, say, sessions_at


@pytest.mark.parametrize("change", ["UPDATE p SET i = 2", "DELETE FROM p"])
async def test_rows_that_a_cascade_changes_are_locked(tmp_path: Path, change: str) -> None:
    one, other = await sessions_at(tmp_path, 2)
    await say(one, "CREATE TABLE p (i int PRIMARY KEY)")
    await say(one, "CREATE TABLE c (i int REFERENCES p ON UPDATE CASCADE ON DELETE CASCADE)")
    for text in ("INSERT INTO p VALUES (1)", "INSERT INTO c VALUES (1)", "BEGIN", change):
        await say(one, text)
    assert await refusal(other, "SELECT i FROM c FOR UPDATE NOWAIT") == "55P03"


async def test_two_parts_of_a_statement_do_not_change_the_same_row(tmp_path: Path) -> None:
    (one,) = await sessions_at(tmp_path, 1)
    await say(one, "CREATE TABLE p (i int PRIMARY KEY)")
    await say(one, "INSERT INTO p VALUES (1), (2)")
    both = "WITH a AS (UPDATE p SET i = 5 WHERE i = 1) DELETE FROM p WHERE i = {}"
    assert [await refusal(one, both.format(row)) for row in (1, 2)] == ["0A000", ""]
    assert await say(one, "SELECT i FROM p") == [(5,)]


async def test_keys_that_cascade_in_a_circle_are_not_exchanged_for_ever(tmp_path: Path) -> None:
    (one,) = await sessions_at(tmp_path, 1)
    await say(one, "CREATE TABLE p (i int PRIMARY KEY REFERENCES p ON UPDATE CASCADE)")
    await say(one, "INSERT INTO p VALUES (1), (2)")
    assert await refusal(one, "UPDATE p SET i = 3 - i") == "0A000"


async def test_numerics_that_are_stored_differently_do_not_refer_to_each_other(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await say(session, "CREATE TABLE p (n numeric(5, 1) PRIMARY KEY)")
    assert await refusal(session, "CREATE TABLE c (n numeric(5, 2) REFERENCES p)") == "0A000"
    await say(session, "CREATE TABLE c (n numeric(7, 1) REFERENCES p)")
    assert await refusal(session, "ALTER TABLE p ALTER n TYPE numeric") == "0A000"
