"""A few words can ask for more than a machine has: that is refused, and the session goes on."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.errors import SqlError
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore

LARGE = [
    ("54001", "SELECT " + "(" * 5_000 + "1" + ")" * 5_000),
    ("54001", "SELECT " + "- " * 5_000 + "1"),
    ("54001", "SELECT " + "NOT " * 5_000 + "true"),
    ("54001", "SELECT " + "CASE WHEN true THEN " * 2_000 + "1" + " END" * 2_000),
    ("54001", "SELECT * FROM " + "(SELECT * FROM " * 1_000 + "(SELECT 1) a" + ") b" * 1_000),
    ("54001", "SELECT ARRAY" + "[" * 5_000 + "]" * 5_000),
    ("54000", "SELECT '" + "{" * 5_000 + "}" * 5_000 + "'::int[]"),
    ("54001", "SELECT '" + "[" * 100_000 + "]" * 100_000 + "'::json"),
    ("54001", "SELECT '" + '{"a":' * 100_000 + "1" + "}" * 100_000 + "'::jsonb"),
    ("54011", "CREATE TABLE wide (" + ", ".join(f"c{number} int" for number in range(1_601)) + ")"),
    ("54000", "SELECT repeat('x', 2147483647)"),
    ("54000", "SELECT repeat(repeat('x', 1000000), 100000)"),
    ("54000", "SELECT lpad('x', 2147483647)"),
    ("54000", "SELECT format('%1000000000s', 'x')"),
    ("54000", "SELECT regexp_replace(repeat('a', 10000), 'a', repeat('b', 10000), 'g')"),
    ("54000", "SELECT array_fill(0, ARRAY[1000, 1000, 1000])"),
    ("22003", "SELECT 10::numeric ^ 1000000000"),
    ("22003", "SELECT factorial(1000000)"),
    ("22003", "SELECT '1e1000000000'::numeric"),
    ("2201B", "SELECT 'a' ~ '((a{1,200}){1,200}){1,200}'"),
    ("22021", r"SELECT E'\000'"),
    ("54000", "SELECT chr(0)"),
]


@pytest.mark.nightly
async def test_who_asks_for_too_much_is_told_so_and_goes_on(tmp_path: Path) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})

    async def run(text: str) -> object:
        execution = await session.execute(await session.prepare(text, ()), (), is_last=True)
        return await execution.fetch(1)

    told = []
    for _, text in LARGE:
        try:
            await run(text)
        except SqlError as error:
            told.append((error.sqlstate, text[:80]))
            session.fail()
        except RecursionError:  # the edge says the same (`pgwire.conversation`)
            told.append(("54001", text[:80]))
            session.fail()
        else:
            told.append(("", text[:80]))
    assert told == [(sqlstate, text[:80]) for sqlstate, text in LARGE]
    assert await run("SELECT 1") == [(1,)]
    await session.close()
