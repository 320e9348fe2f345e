"""DDL that commits while a statement runs restarts the statement only if it concerns the statement's tables."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path

import pytest

from query.errors import SqlError
from query.execution.runner import Runner
from tests.unit.query.clients import ask, refusal, say, sessions_at

TABLES = (
    "CREATE TABLE parents (id int PRIMARY KEY)",
    "CREATE TABLE orders (id serial PRIMARY KEY, parent int REFERENCES parents ON DELETE CASCADE, n int)",
    "INSERT INTO parents VALUES (1)",
    "INSERT INTO orders (parent, n) VALUES (1, 1), (1, 1)",
)


def after_each_job(monkeypatch: pytest.MonkeyPatch, runner: Runner, act: Callable[[], Awaitable[object]]) -> None:
    run = runner.run

    async def run_then_act(job: Callable[[], object], **how: object) -> object:
        result = await run(job, **how)
        await act()
        return result

    monkeypatch.setattr(runner, "run", run_then_act)


@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN"])
@pytest.mark.parametrize(
    "text",
    [
        "INSERT INTO orders (parent) VALUES (1), (1)",
        "UPDATE orders SET n = n + 1",
        "DELETE FROM parents",
        "SELECT n FROM orders",
        "SELECT n, now() FROM orders FOR UPDATE",
        "CREATE TABLE copied AS SELECT * FROM orders",
    ],
)
async def test_ddl_on_other_tables_fails_no_statement(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, begin: str, text: str
) -> None:
    writer, migrator = await sessions_at(tmp_path, 1, 1)
    for each in (*TABLES, begin):
        await say(writer, each)
    numbers = count()

    async def migrate() -> None:
        name = f"other{next(numbers)}"
        await say(migrator, f"CREATE TABLE {name} (id serial PRIMARY KEY, a int)")
        await say(migrator, f"CREATE INDEX ON {name} (a)")

    after_each_job(monkeypatch, writer.state.tools.runner, migrate)
    assert [await refusal(writer, text), await refusal(writer, "COMMIT")] == ["", ""]
    assert next(numbers) > 0


@pytest.mark.parametrize(
    ("ddl", "text", "sqlstate"),
    [
        ("ALTER TABLE orders ADD CHECK (n < 2)", "UPDATE orders SET n = 2", "23514"),
        ("CREATE UNIQUE INDEX ON orders (n) WHERE n > 1", "UPDATE orders SET n = 2", "23505"),
        ("ALTER TABLE orders ADD FOREIGN KEY (n) REFERENCES parents", "UPDATE orders SET n = 2", "23503"),
        ("DROP TABLE orders", "SELECT n, now() FROM orders", "42P01"),
    ],
)
async def test_ddl_on_its_own_table_restarts_a_statement(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ddl: str, text: str, sqlstate: str
) -> None:
    writer, migrator = await sessions_at(tmp_path, 1, 1)
    for each in (*TABLES, "BEGIN"):
        await say(writer, each)
    prepared, pending = await writer.prepare(text, ()), [ddl]

    async def migrate() -> None:
        if pending:
            await say(migrator, pending.pop())

    after_each_job(monkeypatch, writer.state.tools.runner, migrate)
    with pytest.raises(SqlError) as raised:
        await writer.execute(prepared, ())
    assert raised.value.sqlstate == sqlstate


async def test_a_statement_finds_a_table_that_another_node_created_before_it_began(tmp_path: Path) -> None:
    reader, migrator = await sessions_at(tmp_path, 1, 1)
    for each in (*TABLES, "CREATE SCHEMA early", "SET search_path = early, public", "BEGIN"):
        await say(reader, each)
    prepared = await reader.prepare("SELECT count(*) FROM orders", ())
    assert await ask(reader, prepared) == [(2,)]
    await say(migrator, "CREATE TABLE early.orders (id int)")
    assert await ask(reader, prepared) == [(0,)]
